#!/usr/bin/env bash
# Usage: deploy/build-server.sh DIRECTORY VERSION BINARY...
# Writes an archive, a wheel and an npm package for each binary, and the npm package that selects one of them. It runs
# no binary, so one Linux machine packages all platforms. Needs file, readelf, jq, npm and Python with venv.
#
# It reads the platform and the glibc version from each binary, and takes the launchers from deploy/server. The wheel
# for macOS declares version 11, which is Rust's default.
set -euo pipefail
export LC_ALL=C

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

# Sets `system` and `machine`, npm's names `os` and `cpu` for them, and `wheel_platform`.
detect_platform() {
    local glibc
    case $(file --brief --dereference -- "$binary") in
        'ELF 64-bit LSB'*x86-64*) system=linux machine=x86_64 os=linux cpu=x64 ;;
        'ELF 64-bit LSB'*aarch64*) system=linux machine=aarch64 os=linux cpu=arm64 ;;
        'Mach-O 64-bit arm64 executable'*) system=macos machine=aarch64 os=darwin cpu=arm64 ;;
        *) fail "$binary is not a binary for x86-64 Linux, arm64 Linux or arm64 macOS" ;;
    esac
    if [ $system = macos ]; then
        # Rust's default deployment target.
        wheel_platform=macosx_11_0_arm64
        return
    fi
    glibc=$(readelf --version-info "$binary" | sed -n 's/.*Name: GLIBC_2\.\([0-9]*\).*/\1/p' | sort -n | tail -n 1)
    [ -n "$glibc" ] || fail "$binary does not use glibc; build it for $machine-unknown-linux-gnu"
    wheel_platform=manylinux_2_${glibc}_$machine
}

package_archive() {
    local name=polyarch-$version-$machine-$system
    [ ! -e "$work/$name" ] || fail "$binary is the second binary for $machine $system; give one for each platform"
    install -D "$binary" "$work/$name/polyarch"
    cp "$root"/{LICENSE,README.md,CHANGELOG.md} "$work/$name"
    tar --create --gzip --owner 0 --group 0 --numeric-owner --file "$output/$name.tar.gz" --directory "$work" "$name"
}

package_wheel() {
    [ -d "$work/venv" ] || python3 -m venv "$work/venv"
    install "$binary" "$work/python/polyarch_server/polyarch"
    cp "${documents[@]}" "$work/python"
    WHEEL_VERSION=$version WHEEL_PLATFORM=$wheel_platform \
        "$work/venv/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$output" "$work/python"
}

# pack DIRECTORY
pack() {
    cp "${documents[@]}" "$1"
    (cd "$1" && npm pack --loglevel warn --pack-destination "$output")
}

package_npm() {
    local name=polyarch-server-$os-$cpu
    install -D "$binary" "$work/$name/polyarch"
    jq --arg name $name --arg os $os --arg cpu $cpu '
        del(.main, .bin, .optionalDependencies) + {$name, os: [$os], cpu: [$cpu], preferUnplugged: true}
        | if $os == "linux" then .libc = ["glibc"] else . end' <<< "$manifest" > "$work/$name/package.json"
    pack "$work/$name"
    manifest=$(jq --arg name $name '.optionalDependencies[$name] = .version' <<< "$manifest")
}

[[ $# -ge 3 && -d $1 ]] || fail 'usage: deploy/build-server.sh DIRECTORY VERSION BINARY...'
output=$(realpath -- "$1")
version=$2
root=$(dirname "${BASH_SOURCE[0]}")/..
documents=("$root/LICENSE" "$root/deploy/server/README.md")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$root"/deploy/server/{npm,python} "$work"
manifest=$(jq --arg version "$version" '. + {$version}' "$work/npm/package.json")
for binary in "${@:3}"; do
    detect_platform
    package_archive
    package_wheel
    package_npm
done
echo "$manifest" > "$work/npm/package.json"
pack "$work/npm"
