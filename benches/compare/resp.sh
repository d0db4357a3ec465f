# Redis, Valkey, Kvrocks and Polyarch under redis-benchmark or BullMQ. Sourced by compare.sh.
# shellcheck shell=bash

# A rate limiter with a fixed window.
limiter='local n = redis.call("INCR", KEYS[1]) if n == 1 then redis.call("EXPIRE", KEYS[1], 600) end return n'

# start_redis NODES [PROGRAM]: a primary on `port`, and its replicas.
start_redis() {
    local node primary=() fsync=always
    # The threshold includes the data that the last rewrite stored, whose size is known only without compression.
    local rewrite_bytes=$(((checkpoint_mib << 20) + keys * (value_bytes + 20)))
    [ "$durability" = sync ] || fsync=everysec
    for ((node = 0; node < $1; node++)); do
        mkdir "$data/$node"
        serve "$node" "${2:-redis-server}" --port "$((port + node))" --bind 127.0.0.1 --dir "$data/$node" --save '' \
            --appendonly yes --appendfsync "$fsync" --auto-aof-rewrite-min-size "$rewrite_bytes" \
            --rdbcompression no --repl-diskless-sync-delay 0 "${primary[@]}"
        wait_for redis-cli -p "$((port + node))" ping
        primary=(--replicaof 127.0.0.1 "$port")
    done
    fill_resp
}

start_valkey() { start_redis "$1" valkey-server; }

start_kvrocks() {
    local sync=yes
    [ "$durability" = sync ] || sync=no
    serve 0 kvrocks --port "$port" --bind 127.0.0.1 --dir "$data/0" --log-dir stdout --rocksdb.write_options.sync "$sync"
    wait_for redis-cli -p "$port" ping
    set_keys 0 "$keys"
}

start_polyarch() {
    start_nodes "$1"
    "$polyarch" keyspace create jobs --kind doc --profile "$data/client.toml" --node "127.0.0.1:$port" > /dev/null
    fill_resp
}

# Node 1 is the first leader, as the primary is for Redis.
start_certified() {
    local profile=(--profile "$data/client.toml" --node "127.0.0.1:$port")
    start_nodes "$1"
    wait_for "$polyarch" certify voters "$(seq -s , "$1")" "${profile[@]}"
    wait_for "$polyarch" keyspace certify redis-0 "${profile[@]}"
    fill_resp
}

# start_nodes NODES: node 1 serves Redis on `port`, and HTTP on the next port.
start_nodes() {
    local node
    "$polyarch" certs dev --quiet --nodes "$1" --base-port "$port" --dir "$data"
    printf '\n[redis]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$port" >> "$data/node-1.toml"
    printf '\n[http]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$((port + 1))" >> "$data/node-1.toml"
    for ((node = 1; node <= $1; node++)); do
        printf '\n[storage]\ndurability = "%s"\ncheckpoint_log_mib = %d\n' "$durability" "$checkpoint_mib" \
            >> "$data/node-$node.toml"
        serve "$node" "$polyarch" start --config "$data/node-$node.toml"
    done
    for ((node = 1; node <= $1; node++)); do
        wait_for grep 'listening on' "$data/$node.log"
    done
}

# Writes every key that redis-benchmark uses.
fill_resp() {
    wait_for is_replicated
    set_keys 0 "$keys"
}

# set_keys FIRST COUNT: in commands of 100 keys, because Kvrocks syncs each command. COUNT is a multiple of 100.
set_keys() {
    seq -f "key:%012g $(value)" "$1" "$(($1 + $2 - 1))" \
        | awk '{ printf "%s %s%s", NR % 100 == 1 ? "MSET" : "", $0, NR % 100 == 0 ? "\n" : "" }' \
        | redis-cli -p "$port" --pipe > /dev/null
}

is_replicated() {
    local others=$((${#servers[@]} - 1))
    [ "$(printf 'SET last 1\nWAIT %d 1000\n' "$others" | redis-cli -p "$port")" = $'OK\n'"$others" ]
}

# redis-benchmark fails on an error reply.
load_redis() {
    local command=(-t "$1")
    case $1 in
        zadd) command=(ZADD scores __rand_int__ member:__rand_int__) ;;
        script) command=(EVALSHA "$(redis-cli -p "$port" script load "$limiter")" 1 rate:__rand_int__) ;;
        jobs)
            run node "$here/compare/jobs.cjs" "$port" "$2" "$4" > "$data/result"
            read -r per_s p99_ms < "$data/result"
            return
            ;;
        documents)
            put_documents "http://127.0.0.1:$((port + 1))/v1/keyspaces/jobs/keys" "$2" "$4"
            return
            ;;
    esac
    run redis-benchmark -h 127.0.0.1 -p "$port" -c "$2" -P "$3" -n "$4" -r "$keys" -d "$value_bytes" --csv "${command[@]}" \
        > "$data/result"
    IFS=, read -r _ per_s _ _ _ _ p99_ms _ < <(tail -n 1 "$data/result" | tr -d '"')
}

load_valkey() { load_redis "$@"; }
load_kvrocks() { load_redis "$@"; }
load_polyarch() { load_redis "$@"; }
load_certified() { load_redis "$@"; }
settle_redis() { wait_for is_replicated; }
settle_valkey() { wait_for is_replicated; }
settle_kvrocks() { :; }
settle_polyarch() { wait_for is_replicated; }
settle_certified() { wait_for is_replicated; }
checkpoints_valkey() { checkpoints_redis; }
checkpoints_certified() { checkpoints_polyarch; }
is_idle_valkey() { is_idle_redis; }
is_idle_certified() { is_idle_polyarch; }

checkpoints_redis() {
    redis-cli -p "$port" info persistence | sed -n 's/^aof_rewrites:\([0-9]*\).*/\1/p'
}

checkpoints_polyarch() {
    "$polyarch" status --profile "$data/client.toml" --node "127.0.0.1:$port" --json | jq .counters.checkpoints
}

# Whether no node is rewriting its log.
is_idle_redis() {
    local node
    for node in "${!servers[@]}"; do
        [[ $(redis-cli -p "$((port + node))" info persistence) == *aof_rewrite_in_progress:0* ]] || return
    done
}

# Whether no node has a checkpoint thread.
is_idle_polyarch() {
    local server
    for server in "${servers[@]}"; do
        ! grep -qx checkpoint "/proc/$server"/task/*/comm || return
    done
}
