# shellcheck shell=sh
# Keeps the files of this pod's node, and no others, in the volume that the node mounts.
# A `subPath` mount would select them too, but Kubernetes never updates one.
set -eu
umask 077
trap 'exit 0' TERM
pod=$(uname -n | cut -d . -f 1)
cd /etc/polyarch/certs
while true; do
    for file in "/etc/polyarch/issued/$pod"/*; do
        if ! cmp -s "$file" "${file##*/}"; then
            cat "$file" > .partial
            mv -f .partial "${file##*/}"
        fi
    done
    for file in *; do
        [ -e "/etc/polyarch/issued/$pod/$file" ] || rm -f "$file"
    done
    touch .complete
    sleep 5 &
    wait
done
