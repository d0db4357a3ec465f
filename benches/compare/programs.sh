# Finding and installing the programs of each system. Sourced by compare.sh.
# shellcheck shell=bash

# Programs that Debian does not have.
tools=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/../target}/tools/compare")
export PATH="$PATH:$tools/valkey/bin:$tools/kvrocks/bin" NODE_PATH=$tools/node_modules
couchdb_home=$tools/couchdb/lib/couchdb
mongodb_home=$tools/mongodb
postgresql_home=$tools/postgresql
js_client=$(realpath "$here/../clients/js")

declare -A packages=(
    [redis]='redis-server redis-tools jq'
    [galera]='mariadb-server sysbench'
    [etcd]='etcd-server etcd-client nghttp2-client'
    [valkey]='valkey-server'
    [kvrocks]='kvrocks'
    [couchdb]='couchdb'
    [mongodb]='mongodb'
    [postgresql]='postgresql'
    [orders]='nodejs npm'
    [jobs]='nodejs npm'
    [documents]='curl'
)

# is_installed SYSTEM|OPERATION
is_installed() {
    case $1 in
        redis) have redis-server redis-cli redis-benchmark jq ;;
        valkey) have valkey-server ;;
        kvrocks) have kvrocks ;;
        couchdb) [ -x "$couchdb_home/bin/couchdb" ] ;;
        mongodb) [ -x "$mongodb_home/bin/mongod" ] ;;
        postgresql) [ -x "$postgresql_home/bin/postgres" ] ;;
        orders) have node && [[ -d $tools/orders/node_modules/pg && -d $js_client/node_modules ]] && is_installed mongodb ;;
        documents) have curl && is_installed couchdb ;;
        galera) have mariadbd sysbench && [ -e /usr/lib/galera/libgalera_smm.so ] ;;
        etcd) have etcd etcdctl h2load ;;
        jobs) have node && [ -d "$NODE_PATH/bullmq" ] ;;
    esac
}

# version_of SYSTEM|OPERATION: the name and version of its program, or nothing if that is Polyarch.
version_of() {
    case $1 in
        redis) redis-server --version | sed 's/.* v=\([^ ]*\).*/Redis \1/' ;;
        valkey) valkey-server --version | sed 's/.* v=\([^ ]*\).*/Valkey \1/' ;;
        kvrocks) kvrocks --version | sed 's/.*version \([^ ]*\).*/Kvrocks \1/' ;;
        couchdb) sed 's/.* /CouchDB /' "$couchdb_home/releases/start_erl.data" ;;
        mongodb) "$mongodb_home/bin/mongod" --version | sed -n 's/^db version v/MongoDB /p' ;;
        postgresql) "$postgresql_home/bin/postgres" --version | sed 's/.*) \([0-9.]*\).*/PostgreSQL \1/' ;;
        orders)
            node --version | sed 's/^v/Node.js /'
            jq --raw-output '"the npm package \(.name) \(.version)"' "$tools"/orders/node_modules/{mongodb,pg}/package.json
            ;;
        galera) mariadbd --version | sed 's/.* Ver \([0-9.]*\).*/MariaDB \1/' ;;
        etcd) etcd --version | sed -n 's/^etcd Version:/etcd/p' ;;
        jobs) jq --raw-output '"BullMQ " + .version' "$NODE_PATH/bullmq/package.json" ;;
    esac
}

is_from_conda() {
    case $1 in
        kvrocks | couchdb | mongodb | postgresql) true ;;
        valkey) ! apt-cache show valkey-server > /dev/null 2>&1 ;;
        *) false ;;
    esac
}

# install_missing SYSTEM|OPERATION...: needs root on Debian. All output goes to stderr.
install_missing() {
    local name names
    for name in "$@"; do
        ! is_installed "$name" || continue
        apt-get update -qq
        read -ra names <<< "${packages[$name]}"
        if is_from_conda "$name"; then
            have micromamba || fail "this Debian has no $name; install micromamba, which fetches it from conda-forge"
            micromamba create --yes --prefix "$tools/$name" --override-channels --channel conda-forge "${names[@]}"
        elif [ "${names[*]}" != 'nodejs npm' ] || ! have node npm; then
            DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${names[@]}"
        fi
        case $name in
            jobs) install_modules "$here/../tests/redis-apps" "$tools" ;;
            orders)
                install_modules "$here/compare/orders" "$tools/orders"
                [ -d "$js_client/node_modules" ] \
                    || (cd "$js_client" && npm ci --include=dev --ignore-scripts --no-audit --no-fund)
                ;;
        esac
    done >&2
}

# install_modules SOURCE DIRECTORY: the Node.js modules that the lock file in SOURCE lists.
install_modules() {
    mkdir -p "$2"
    cp "$1"/package{,-lock}.json "$2"
    (cd "$2" && npm ci --ignore-scripts --no-audit --no-fund)
}
