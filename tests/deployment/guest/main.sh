#!/usr/bin/env bash
# Usage: main.sh TEST
# The guest's systemd runs this after the boot. It reports to .ci/guest on the serial ports.
cd /mnt/clone || exit
stty --file /dev/ttyS1 115200 raw
HOME=/root bash "tests/deployment/guest/$1.sh" 2>&1 | cat > /dev/ttyS1
printf %d "${PIPESTATUS[0]}" > /dev/ttyS2
systemctl poweroff --force --force
