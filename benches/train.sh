#!/usr/bin/env bash
# The loads that train the profile-guided build: Redis, certified, native and HTTP, on three nodes and both backends.
# Needs redis-benchmark, redis-cli and curl. deploy/build-dist.sh runs it.
#
# Usage: benches/train.sh BINARY [PERCENT]    PERCENT scales the number of requests [default: 100]
set -euo pipefail
export LC_ALL=C
# A node would take these as settings.
unset "${!POLYARCH_@}"

here=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source-path=SCRIPTDIR
source "$here/compare/servers.sh"

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

[[ $# -le 2 && -x ${1-} && ${2-100} =~ ^[1-9][0-9]{0,3}$ ]] || fail 'usage: benches/train.sh BINARY [PERCENT]'
polyarch=$(realpath "$1")
percent=${2-100}

# Loads count requests instead of seconds, so that their weights do not depend on the machine.
scaled() {
    echo "$((($1 * percent + 99) / 100))"
}

# client NODE ARGUMENT...
client() {
    "$polyarch" "${@:2}" --profile "$data/client.toml" --node "127.0.0.1:$((port + $1 - 1))"
}

# start_node NODE BACKEND: it serves Redis on `port` + NODE, and HTTP on `port` + 10 + NODE.
start_node() {
    local config=$data/node-$1.toml verb=join
    [ "$1" -ne 1 ] || verb=init
    {
        printf '\n[redis]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$((port + $1))"
        printf '\n[http]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$((port + 10 + $1))"
        printf '\n[storage]\nstate_backend = "%s"\ncheckpoint_log_mib = 16\n' "$2"
    } >> "$config"
    run "$polyarch" "$verb" --config "$config" > "$data/$1.log" 2>&1 || fail "$verb failed: $(tail -n 3 "$data/$1.log")"
    serve "$1" "$polyarch" serve --config "$config"
    wait_for grep 'listening on' "$data/$1.log"
}

start_cluster() {
    prepare
    "$polyarch" certs dev --quiet --nodes 3 --base-port "$port" --dir "$data"
    start_node 1 sled
    start_node 2 sled
    start_node 3 fjall
    wait_for client 1 certify voters 1,2,3
    wait_for client 1 keyspace create redis-1 --kind redis --certified --if-not-exists
    client 1 keyspace create jobs --kind doc --write-concern all > /dev/null
}

# resp NODE DATABASE REQUESTS ARGUMENT...: redis-benchmark fails on an error reply.
resp() {
    run redis-benchmark -h 127.0.0.1 -p "$((port + $1))" --dbnum "$2" -n "$(scaled "$3")" -c 16 -r 100000 -d 100 -q \
        "${@:4}" > /dev/null
}

# train_jobs NODE DATABASE JOBS: each node has its own queue, because one that lags would repeat the ids of another.
train_jobs() {
    local hash
    hash=$(redis-cli -p "$((port + $1))" -x script load < "$here/train-job.lua")
    resp "$@" EVALSHA "$hash" 1 "queue:$1:" add '{"number": __rand_int__}'
    resp "$@" EVALSHA "$hash" 1 "queue:$1:" work ''
}

train_redis() {
    resp 1 0 5000 -c 1 -t set,get
    resp 1 0 60000 -c 64 -t set,get
    resp 1 0 150000 -P 16 -t set,get
    resp 1 0 20000 -t incr,lpush,rpop,sadd,hset
    resp 1 0 20000 SET session:__rand_int__ user EX 600
    resp 1 0 20000 ZADD scores __rand_int__ member:__rand_int__
    resp 1 0 2000 ZRANGE scores 0 9 WITHSCORES
    resp 1 0 2000 BZPOPMIN scores 1
    resp 3 0 30000 -P 16 -t set,get
    train_jobs 1 0 10000
    train_jobs 3 0 2000
}

# Node 1 is the leader, and node 2 forwards to it.
train_certified() {
    local node
    for node in 1 2; do
        resp "$node" 1 10000 -c 64 -t set,get
        train_jobs "$node" 1 1500
    done
}

# native WORKLOAD REQUESTS OPTION...
native() {
    run "$polyarch" bench load "$1" --requests "$(scaled "$2")" "${@:3}" --keys "$(scaled 20000)" --warm-up 0 \
        --running --profile "$data/client.toml" > /dev/null
}

train_native() {
    native put 50000 --pipeline 4
    native mixed 50000 --at all
    native mv 5000 --at all
    native certified 10000
}

# http NODE CURL-OPTION...
http() {
    run curl --disable --noproxy '*' --no-progress-meter --fail --fail-early --parallel --parallel-immediate \
        --parallel-max 16 --output /dev/null "${@:2}" \
        "http://127.0.0.1:$((port + 10 + $1))/v1/keyspaces/jobs/keys/job-$1-[1-$(scaled 5000)]"
}

train_http() {
    local node
    for node in 1 3; do
        http "$node" --request PUT --data '{"item": "bike", "stage": "new", "customer": {"phone": "555-0100"}}'
        http "$node" --request PATCH --data '{"stage": "repaired", "price": 40}'
        http "$node"
    done
}

# A process writes its profile when it exits, so a node that is killed would contribute nothing.
stop_cleanly() {
    local server
    kill "${servers[@]}"
    for server in "${servers[@]}"; do
        wait "$server" || fail "a node did not stop cleanly: $(tail -n 2 "$data"/*.log)"
    done
    servers=()
}

directory=$(mktemp -d -t polyarch-train-XXXXXX)
data=$directory/data
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

start_cluster
for load in redis certified native http; do
    echo "training: $load" >&2
    "train_$load"
done
stop_cleanly
