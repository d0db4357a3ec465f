#!/usr/bin/env bash
# Builds the artifacts of a release. It publishes nothing.
set -euo pipefail

usage() {
    cat << 'END'
Usage: deploy/release.sh [--binary FILE] [--add-binary FILE]... [--repository URL] [--tag TAG]
                         [--check]

Builds the binary's archive, the Debian package, the Helm chart, the wheels and npm packages of
the server and the clients, and the crates from the files that git tracks. Writes them with
SHA256SUMS to target/artifacts, which it replaces, and prints that path. Fails if their versions
differ.

  --binary FILE     package this binary instead of building one with deploy/build-dist.sh
  --add-binary FILE also build the archive, wheel and npm package of this binary for another
                    platform: x86-64 Linux, arm64 Linux or arm64 macOS. It is not run or checked
  --repository URL  the repository's https address, for the packages' metadata. Without it, they
                    name none. An address on GitHub also selects the chart's image
  --tag TAG         build for publication: TAG must be vVERSION, CHANGELOG.md must not call the
                    version unreleased, all changes must be committed, and the binary optimized
  --check           only run these checks, and print the version

An added binary gets no Debian package or image.

--repository is the only setting of the repository's address, and the workflow passes its own. The
script writes the address into the packages, not into the checkout. For https://github.com/OWNER/NAME,
the image is ghcr.io/owner/name:VERSION, and the packaged chart uses it by default.

Needs git, cargo and jq. A build also needs cargo-deb, dpkg-dev, file, helm, npm and Python with
venv, and downloads build tools with npm and pip. Get cargo-deb with
`cargo install --locked cargo-deb`.
END
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

need() {
    local program
    for program in "$@"; do
        command -v "$program" > /dev/null || fail "$program is missing; see --help"
    done
}

# Prints `VERSION PLACE` for each version in the source tree.
list_versions() {
    local chart=deploy/helm/polyarch/Chart.yaml python=clients/python/pyproject.toml
    jq -r '.[] | "\(.version) the crate \(.name)"' <<< "$crates"
    echo "$(sed -n 's/^version: //p' $chart) $chart (version)"
    echo "$(sed -n 's/^appVersion: //p' $chart) $chart (appVersion)"
    echo "$(sed -n 's/^version = "\(.*\)"$/\1/p' $python) $python"
    jq -r '"\(.version) \(input_filename)"' clients/js/package{,-lock}.json
    echo "$(awk '/^## / { print $2; exit }' CHANGELOG.md) CHANGELOG.md"
}

check_versions() {
    local different
    [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "the version $version is not MAJOR.MINOR.PATCH"
    different=$(list_versions | awk -v version="$version" '$1 != version { print "  " $0 }')
    [ -z "$different" ] || fail "Cargo.toml has the version $version, but these differ:"$'\n'"$different"
}

check_tag() {
    [ "$tag" = "v$version" ] || fail "Cargo.toml has the version $version, but the tag is $tag instead of v$version"
    if grep -qix "## $version - unreleased" CHANGELOG.md; then
        fail "CHANGELOG.md calls $version unreleased; remove that word from the heading"
    fi
    git diff --quiet HEAD || fail 'the checkout has uncommitted changes; commit or discard them'
}

check_binary() {
    local reported name found warning
    reported=$("$binary" --version) || fail "$binary does not run on this machine"
    read -r name found warning <<< "$reported"
    if [ "$name $found" != "polyarch $version" ]; then
        fail "Cargo.toml has the version $version, but $binary reports: $reported"
    fi
    if [ -n "$warning" ]; then
        [ -z "$tag" ] || fail "$binary must not be published: $reported"
        echo "warning: do not publish these artifacts: $reported" >&2
    fi
}

# Changes only the copy of the source tree.
set_repository() {
    local chart=deploy/helm/polyarch package
    sed -i "/^\[workspace\.package\]$/a repository = \"$repository\"" Cargo.toml
    sed -i '/^\[package\]$/a repository.workspace = true' Cargo.toml crates/*/Cargo.toml
    for package in clients/python deploy/server/python; do
        printf '\n[project.urls]\nRepository = "%s"\n' "$repository" >> $package/pyproject.toml
    done
    for package in clients/js deploy/server/npm; do
        (cd $package && npm pkg set repository.{type=git,"url=git+$repository.git",directory=$package})
    done
    echo "home: $repository" >> $chart/Chart.yaml
    if [[ $repository == https://github.com/* ]]; then
        # An image's name has no capitals. deploy/publish.sh reads the name from the chart.
        local path=${repository#https://github.com/}
        sed -i "s|^  repository: \"\"$|  repository: ghcr.io/${path,,}|" $chart/values.yaml
    fi
}

package_server() {
    deploy/build-server.sh "$staged" "$version" "$binary" "${added_binaries[@]}"
}

package_debian() {
    local package
    package=$(deploy/build-deb.sh "$binary")
    mv "$package" "$staged"
}

# Helm and npm would give their packages the same name.
package_chart() {
    helm package deploy/helm/polyarch --destination "$work" > /dev/null
    mv "$work/polyarch-$version.tgz" "$staged/polyarch-chart-$version.tgz"
}

package_python() {
    python3 -m venv "$work/python"
    "$work/python/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$staged" ./clients/python
}

package_javascript() (
    cd clients/js
    npm ci --include=dev --ignore-scripts --no-audit --no-fund
    # The configuration of npm can disable the script `prepack`.
    npm run build
    npm pack --ignore-scripts --loglevel warn --pack-destination "$staged"
)

# Cargo's verification would build each crate separately. tests/deployment/artifacts.sh compiles them together.
package_crates() {
    local selection
    mapfile -t selection < <(jq -r '.[] | "--package=\(.name)"' <<< "$crates")
    cargo package --quiet --locked --no-verify --allow-dirty "${selection[@]}"
    mv target/package/*.crate "$staged"
}

binary=
added_binaries=()
repository=
tag=
only_check=false
while [ $# -gt 0 ]; do
    case $1 in
        --binary | --repository | --tag)
            [ -n "${2-}" ] || fail "$1 takes a value; see --help"
            declare "${1#--}=$2"
            shift
            ;;
        --add-binary)
            [ -f "${2-}" ] || fail "$1 takes an existing file; see --help"
            added_binaries+=("$(realpath -- "$2")")
            shift
            ;;
        --check) only_check=true ;;
        -h | --help)
            usage
            exit
            ;;
        *) fail "unknown option $1; see --help" ;;
    esac
    shift
done
if [ -n "$binary" ]; then
    [[ -f $binary && -x $binary ]] || fail "$binary is not an executable file"
    binary=$(realpath -- "$binary")
fi
if [ -n "$repository" ]; then
    repository=${repository%/}
    repository=${repository%.git}
    # The address is not printed, because it could contain a password.
    if [[ ! $repository =~ ^https://[A-Za-z0-9.-]+(:[0-9]+)?(/[A-Za-z0-9._~-]+)+$ ]]; then
        fail '--repository takes an address of the form https://HOST/PATH, without credentials'
    fi
fi

[ -z "${CARGO_TARGET_DIR-}" ] || CARGO_TARGET_DIR=$(realpath --canonicalize-missing "$CARGO_TARGET_DIR")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=${CARGO_TARGET_DIR:-$PWD/target}
need git cargo jq
crates=$(cargo metadata --no-deps --offline --format-version 1 | jq '[.packages[] | select(.publish != [])]')
version=$(jq -r '.[] | select(.name == "polyarch") | .version' <<< "$crates")

check_versions
[ -z "$tag" ] || check_tag
[ -z "$binary" ] || check_binary
if $only_check; then
    echo "$version"
    exit
fi

need cargo-deb dpkg-shlibdeps file helm npm python3 readelf
[ -e .git ] || fail 'this is not a git checkout, and a release contains the files that git tracks'
if [ -z "$binary" ]; then
    binary=$(deploy/build-dist.sh)
    check_binary
fi

# The copy stays, because `cargo publish` takes sources instead of packages.
source=$target/artifacts-source
work=$source/target/work
staged=$work/artifacts
rm -rf "$target/artifacts" "$source"
mkdir -p "$staged"
git ls-files -z | tar --create --null --files-from - | tar --extract --no-same-owner --directory "$source"
cd "$source"
export CARGO_TARGET_DIR=$source/target
[ -z "$repository" ] || set_repository
for kind in server debian chart python javascript crates; do
    echo "Packaging: $kind" >&2
    "package_$kind" >&2
done

cd "$staged"
sha256sum -- * > "$work/SHA256SUMS"
mv "$work/SHA256SUMS" .
mv "$staged" "$target/artifacts"
rm -r "$source/target"
echo "$target/artifacts"
