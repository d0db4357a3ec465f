# Finding and installing the programs of each system. Sourced by compare.sh.
# shellcheck shell=bash

# Programs that Debian does not have.
tools=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/../target}/tools/compare")
export PATH="$PATH:$tools/valkey/bin" NODE_PATH=$tools/node_modules

declare -A packages=(
    [redis]='redis-server redis-tools jq'
    [galera]='mariadb-server sysbench'
    [etcd]='etcd-server etcd-client nghttp2-client'
    [valkey]='valkey-server'
    [jobs]='nodejs npm'
)

# is_installed SYSTEM|OPERATION
is_installed() {
    case $1 in
        redis) have redis-server redis-cli redis-benchmark jq ;;
        valkey) have valkey-server ;;
        galera) have mariadbd sysbench && [ -e /usr/lib/galera/libgalera_smm.so ] ;;
        etcd) have etcd etcdctl h2load ;;
        jobs) have node && [ -d "$NODE_PATH/bullmq" ] ;;
    esac
}

# install_missing SYSTEM|OPERATION...: needs root on Debian. All output goes to stderr.
install_missing() {
    local name names
    for name in "$@"; do
        ! is_installed "$name" || continue
        apt-get update -qq
        read -ra names <<< "${packages[$name]}"
        if [ "$name" = valkey ] && ! apt-cache show valkey-server > /dev/null 2>&1; then
            have micromamba || fail 'this Debian has no Valkey; install micromamba, which fetches it from conda-forge'
            micromamba create --quiet --yes --prefix "$tools/valkey" --channel conda-forge valkey-server
        elif [ "$name" != jobs ] || ! have node npm; then
            DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${names[@]}"
        fi
        if [ "$name" = jobs ]; then
            mkdir -p "$tools"
            cp "$here"/../tests/redis-apps/package{,-lock}.json "$tools"
            (cd "$tools" && npm ci --ignore-scripts --no-audit --no-fund)
        fi
    done >&2
}
