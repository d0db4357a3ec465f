# Finding and installing the programs of each system. Sourced by compare.sh.
# shellcheck shell=bash

# Programs that Debian does not have.
tools=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$here/../target}/tools/compare")
export PATH="$tools/../nodejs-26/bin:$PATH:$tools/valkey/bin:$tools/kvrocks/bin" NODE_PATH=$tools/node_modules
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

# install_missing SYSTEM|OPERATION...: needs root on Debian. All output goes to stderr.
install_missing() (
    cd "$here/.." || exit
    # shellcheck source=/dev/null
    . .ci/install.sh
    need python3:python3
    for name in "$@"; do
        ! is_installed "$name" || continue
        read -ra names <<< "${packages[$name]-}"
        case $name in
            valkey | kvrocks | couchdb | mongodb | postgresql) install_conda "$tools/$name" "${names[@]}" ;;
            jobs) need_modules_in "$tools" tests/redis-apps ;;
            orders)
                need_modules_in "$tools/orders" benches/compare/orders
                need_modules clients/js
                ;;
            *) install_packages "${names[@]}" ;;
        esac
    done
) >&2
