# shellcheck shell=sh
# Starts a node, which listens on IPv6 too if that is the pod's address family.
# `[::]` cannot be the default, because a kernel without IPv6 rejects it.
set -eu
case $POD_IP in *:*)
    for name in $(env | sed -n 's/^\(POLYARCH_[A-Z_]*LISTEN\)=0\.0\.0\.0:.*/\1/p'); do
        address=$(printenv "$name")
        export "$name=[::]:${address#*:}"
    done
    ;;
esac
exec polyarch start
