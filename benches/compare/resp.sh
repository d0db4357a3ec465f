# Redis and Polyarch under redis-benchmark. Sourced by compare.sh.
# shellcheck shell=bash

# start_redis NODES: a primary on `port`, and its replicas.
start_redis() {
    local node primary=() fsync=always
    # The threshold includes the data that the last rewrite stored.
    local rewrite_bytes=$(((checkpoint_mib << 20) + keys * (value_bytes + 20)))
    [ "$durability" = sync ] || fsync=everysec
    for ((node = 0; node < $1; node++)); do
        mkdir "$data/$node"
        serve "$node" redis-server --port "$((port + node))" --bind 127.0.0.1 --dir "$data/$node" --save '' \
            --appendonly yes --appendfsync "$fsync" --auto-aof-rewrite-min-size "$rewrite_bytes" \
            --repl-diskless-sync-delay 0 "${primary[@]}"
        wait_for redis-cli -p "$((port + node))" ping
        primary=(--replicaof 127.0.0.1 "$port")
    done
    fill_resp
}

# start_polyarch NODES: node 1 has its gateway on `port`.
start_polyarch() {
    local node
    "$polyarch" certs dev --quiet --nodes "$1" --base-port "$port" --dir "$data"
    printf '\n[redis]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$port" >> "$data/node-1.toml"
    "$polyarch" init --config "$data/node-1.toml" > "$data/init.log" 2>&1
    for ((node = 1; node <= $1; node++)); do
        printf '\n[storage]\ndurability = "%s"\ncheckpoint_log_mib = %d\n' "$durability" "$checkpoint_mib" \
            >> "$data/node-$node.toml"
        [ "$node" -eq 1 ] || "$polyarch" join --config "$data/node-$node.toml" > "$data/join.log" 2>&1
        serve "$node" "$polyarch" serve --config "$data/node-$node.toml"
        wait_for grep 'listening on' "$data/$node.log"
    done
    fill_resp
}

# Writes every key that redis-benchmark uses.
fill_resp() {
    wait_for is_replicated
    seq -f "SET key:%012g $(value)" 0 "$((keys - 1))" | redis-cli -p "$port" --pipe > /dev/null
}

is_replicated() {
    local others=$((${#servers[@]} - 1))
    [ "$(printf 'SET last 1\nWAIT %d 1000\n' "$others" | redis-cli -p "$port")" = $'OK\n'"$others" ]
}

# redis-benchmark fails on an error reply.
load_redis() {
    run redis-benchmark -h 127.0.0.1 -p "$port" -t "$1" -c "$2" -P "$3" -n "$4" -r "$keys" -d "$value_bytes" --csv \
        > "$data/result"
    IFS=, read -r _ per_s _ _ _ _ p99_ms _ < <(tail -n 1 "$data/result" | tr -d '"')
}

load_polyarch() { load_redis "$@"; }
settle_redis() { wait_for is_replicated; }
settle_polyarch() { wait_for is_replicated; }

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
