#!/usr/bin/env bash
# Usage: build-image.sh DEBIAN.tar BINARY
# Builds deploy/Dockerfile without a registry. DEBIAN.tar replaces both base images, and their `cargo` copies BINARY.
# Writes a copy of the repository to /run/clone, the image to /run/image, and the binary to /run/bin.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
mkdir -p /run/clone /run/image /run/bin /run/build /run/home
git ls-files -z --cached --others --exclude-standard | tar --null --files-from - -c | tar -x -C /run/clone
cp "$2" /run/bin/polyarch

export BUILDAH_ISOLATION=chroot TMPDIR=/run/build
buildah() {
    command buildah --root /run/build/storage --runroot /run/build/run --storage-driver vfs "$@"
}

mapfile -t bases < <(awk '$1 == "FROM" { print $2 }' deploy/Dockerfile)
rust_version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
[[ ${bases[0]} == */rust:$rust_version-bookworm ]] || { echo "the Dockerfile needs Rust $rust_version" >&2; exit 1; }
if grep -o 'type=cache[^ ]*' deploy/Dockerfile | grep -v 'id=[^,]*TARGETARCH'; then
    echo 'these cache mounts of the Dockerfile are shared between architectures' >&2
    exit 1
fi

base=$(buildah from scratch)
root=$(buildah mount "$base")
tar -xf "$1" -C "$root"
buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$base"
buildah commit --quiet "$base" "${bases[1]}"
cp "$2" "$root/built"
install -D -m 644 /dev/null "$root/etc/ssl/certs/ca-certificates.crt"
printf '#!/bin/sh\ntest "$*" = "build --locked --profile dist" && install -D /built target/dist/polyarch\n' \
    > "$root/usr/local/bin/cargo"
chmod +x "$root/usr/local/bin/cargo"
# Nothing is installed, so deploy/build-dist.sh falls back to that command.
for program in apt-get rustc rustup; do
    ln -s /bin/true "$root/usr/local/bin/$program"
done
buildah commit --quiet "$base" "${bases[0]}"

# The real cargo must accept what .dockerignore leaves of the workspace, and no key may be in it.
mkdir /run/clone/certs/test
touch /run/clone/certs/test/ca.key
printf 'FROM scratch\nCOPY . /\n' > /run/build/Contextfile
buildah build --quiet --file /run/build/Contextfile --tag context /run/clone
context=$(buildah mount "$(buildah from --pull-never context)")
test ! -e "$context/certs"
cargo tree --locked --offline --manifest-path "$context/Cargo.toml" > /dev/null

buildah build --pull-never --file /run/clone/deploy/Dockerfile --tag polyarch /run/clone
buildah inspect --type image polyarch > /run/image/inspect.json
mv "$(buildah mount "$(buildah from --pull-never polyarch)")" /run/image/files
umount --quiet --recursive /run/build/storage/* || true
rm -r /run/build
