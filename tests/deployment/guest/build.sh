#!/usr/bin/env bash
# Usage: build.sh DIRECTORY
# Writes the guest's kernel and disk, and the base of the container image, from the host's Debian mirror. Needs root.
set -euo pipefail
mkdir -p "$1"
cd "$1"

# shellcheck disable=SC2016
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
[ -n "$mirror" ] || { echo 'apt has no Debian mirror: run apt-get update' >&2; exit 1; }
# The kernel needs no initrd for NVMe and ext4, but its package depends on a generator.
packages=(
    linux-image-cloud-amd64 tiny-initramfs systemd-sysv systemd-container udev dbus kmod apparmor iproute2 iptables
    docker.io docker-cli docker-compose docker-buildx
    curl jq openssh-server procps prometheus promtool python3 redis-tools sudo zsh
)

mmdebstrap --quiet --variant=minbase --include="${packages[*]}" trixie root "$mirror"
# Each test starts the services that it needs.
rm -r root/etc/systemd/system/{multi-user,sockets,timers}.target.wants
echo guest > root/etc/hostname
echo '127.0.0.1 localhost guest' > root/etc/hosts
: > root/etc/resolv.conf
cp root/boot/vmlinuz-* kernel
mke2fs -q -t ext4 -d root disk 16G
rm -r --one-file-system root

mmdebstrap --quiet --variant=essential --include=passwd \
    --dpkgopt=path-exclude=/usr/share/{doc,info,locale,man}/'*' bookworm bookworm.tar "$mirror"
