# Three nodes of MariaDB Galera under sysbench. Sourced by compare.sh.
# shellcheck shell=bash

start_galera() {
    local node account members=gcomm://
    local -x TMPDIR=$data
    # A new node gets its data from rsync, which does not run as root.
    account=$(id -un)
    [ "$account" != root ] || account=mysql
    install -d -o "$account" "$data" "$data"/{1,2,3}
    run mariadb-install-db --no-defaults --user="$account" --datadir="$data/1" --skip-test-db \
        --auth-root-authentication-method=normal > "$data/install.log" 2>&1 \
        || fail "cannot initialize MariaDB: $(head -n 20 "$data/install.log")"
    for node in 1 2 3; do
        # Each node has ports for the group, for incremental transfers and for full transfers. Flow control at the
        # default of 16 queued write sets would pause many clients.
        serve "$node" mariadbd --no-defaults --user="$account" --datadir="$data/$node" --socket="$data/$node.socket" \
            --bind-address=127.0.0.1 --port="$((port + node))" --skip-name-resolve --wsrep-slave-threads=4 \
            --binlog-format=row --innodb-autoinc-lock-mode=2 --innodb-flush-log-at-trx-commit=1 \
            --max-connections=500 --wsrep-on=on --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
            --wsrep-cluster-address="$members" --wsrep-node-address=127.0.0.1 --wsrep-sst-method=rsync \
            --wsrep-sst-receive-address="127.0.0.1:$((port + 4 * node + 2))" \
            --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:$((port + 4 * node));gcs.fc_limit=512"
        members="gcomm://127.0.0.1:$((port + 4))"
        wait_for is_synced "$node"
    done
    sql 1 "create database bench; use bench; create table records (k char(16) primary key, v varbinary(1000));
        insert into records select lpad(seq, 16, '0'), repeat('x', $value_bytes) from seq_0_to_$((keys - 1))"
}

# sql NODE STATEMENTS
sql() {
    mariadb --no-defaults --user=root --socket="$data/$1.socket" --batch --skip-column-names --execute="$2"
}

is_synced() {
    [[ $(sql "$1" "show status like 'wsrep_ready'") == *ON ]]
}

load_galera() {
    run sysbench "$here/compare/galera.lua" --mysql-host=127.0.0.1 --mysql-port="$((port + 1))" --mysql-user=root \
        --mysql-db=bench --keys="$keys" --value-bytes="$value_bytes" --threads="$2" --events="$4" --time=0 \
        --percentile=99 run > "$data/result" || fail "sysbench failed: $(tail -n 3 "$data/result")"
    per_s=$(sed -n 's/^ *transactions:.*(\(.*\) per sec.*/\1/p' "$data/result")
    p99_ms=$(sed -n 's/^ *99th percentile: *//p' "$data/result")
}

settle_galera() {
    sql 2 'set wsrep_sync_wait = 1; select 1' > /dev/null
    sql 3 'set wsrep_sync_wait = 1; select 1' > /dev/null
}
