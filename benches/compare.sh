#!/usr/bin/env bash
# Three encrypted and durable nodes of Polyarch beside one plain Redis, in turn on this machine, and what comes of it as
# ratios: a machine that is slow for a while is slow for both. MariaDB Galera and etcd have their turn where they are
# installed, three nodes of each, without encryption.
set -euo pipefail
export LC_ALL=C PATH="$PATH:/usr/sbin"

usage() {
    cat << 'END'
Usage: benches/compare.sh [--rounds N] [--seconds S] [--sustained] [--load LOAD] [--polyarch FILE]

  --rounds N       so often each load is measured [default: 3]
  --seconds S      so long each time [default: 10]
  --sustained      60 s each time, and on until every node has finished two checkpoints
  --load LOAD      measure only this load, such as 'set 64 1': operation, clients, pipeline
  --polyarch FILE  the program [default: target/release/polyarch]

Needs `cargo build --release` and the Debian packages redis-server, redis-tools and jq; for Galera
mariadb-server besides, for etcd etcd-server, etcd-client and nghttp2-client. Takes about
rounds × (28 × seconds + 120) s, and a third as much again for each of the two, in which nothing
else should run. Progress goes to stderr, the tables to stdout. All data is below TMPDIR for the
time of the run: have that on a disk.
END
}

# Operation, clients, and pipelined requests per client.
loads=(
    'set 1 1'
    'set 16 1'
    'set 64 1'
    'set 16 16'
    'get 1 1'
    'get 16 1'
    'get 64 1'
    'get 16 16'
)
keys=100000
value_bytes=100

rounds=3
seconds=10
sustained=
polyarch=$(dirname "${BASH_SOURCE[0]}")/../target/release/polyarch

# Processes of ours that run now: servers, and a load.
servers=()
job=

# All files are below the first; those of the servers that run now are below the second.
directory=
data=

# The first of 40 ports that nobody listens at.
port=

# What was measured last: the rate, and CPU seconds for 100,000.
per_s=
cpu=

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

cleanup() {
    # A second Ctrl-C is not to keep this from its end.
    trap '' HUP INT TERM
    [ -z "$job" ] || kill "$job" 2> /dev/null || true
    stop
    [ -z "$directory" ] || rm -rf "$directory"
}

# run COMMAND...: in the background, for while a command runs in front bash does not hear a signal.
run() {
    local status=0
    "$@" &
    job=$!
    wait "$job" || status=$?
    job=
    return "$status"
}

# prepare: an empty directory and free ports, for the servers that are to start.
prepare() {
    local at
    rm -rf "$data"
    mkdir "$data"
    while :; do
        # The kernel gives those from 32768 on to whoever connects.
        port=$((20000 + RANDOM % 12000))
        for ((at = port; at < port + 40; at++)); do
            ! (: < "/dev/tcp/127.0.0.1/$at") 2> /dev/null || continue 2
        done
        return
    done
}

# serve LOG COMMAND...: a server, until `stop`.
serve() {
    "${@:2}" > "$data/$1.log" 2>&1 &
    servers+=("$!")
}

# wait_for COMMAND...: until it succeeds, as long as all servers live.
wait_for() {
    local server begun=$SECONDS
    until "$@" > /dev/null 2>&1; do
        for server in "${servers[@]}"; do
            kill -0 "$server" 2> /dev/null || fail "a server has ended: $(tail -n 2 "$data"/*.log)"
        done
        [ $((SECONDS - begun)) -lt 60 ] || fail "after a minute this still fails: $*"
        sleep 0.05
    done
}

stop() {
    [ ${#servers[@]} -eq 0 ] || kill "${servers[@]}" 2> /dev/null || true
    wait
    servers=()
}

# The CPU time that the servers have used, in the kernel's ticks.
ticks() {
    local server stat fields sum=0
    for server in "${servers[@]}"; do
        stat=$(< "/proc/$server/stat")
        # Behind its name, which may hold anything.
        read -ra fields <<< "${stat##*) }"
        sum=$((sum + fields[11] + fields[12]))
    done
    printf '%d\n' "$sum"
}

# start_redis APPENDFSYNC
start_redis() {
    prepare
    serve redis redis-server --port "$port" --bind 127.0.0.1 --dir "$data" --save '' --appendonly yes --appendfsync "$1"
    wait_for redis-cli -p "$port" ping
}

# ask_redis WHAT CLIENTS PIPELINE REQUESTS: sets `per_s`, as all of these do.
ask_redis() {
    run redis-benchmark -h 127.0.0.1 -p "$port" -t "$1" -c "$2" -P "$3" -n "$4" -r "$keys" -d "$value_bytes" --csv \
        > "$data/answer"
    per_s=$(tail -n 1 "$data/answer" | cut -d , -f 2 | tr -d '"')
}

start_galera() {
    local node account members=gcomm://
    prepare
    # A new node gets its data from rsync, which serves root as nobody.
    account=$(id -un)
    [ "$account" != root ] || account=mysql
    install -d -o "$account" "$data" "$data"/{1,2,3}
    run mariadb-install-db --no-defaults --user="$account" --datadir="$data/1" --skip-test-db \
        --auth-root-authentication-method=normal > "$data/install.log"
    for node in 1 2 3; do
        # Each has four ports: for its group, what it missed, and all data.
        serve "$node" mariadbd --no-defaults --user="$account" --datadir="$data/$node" --socket="$data/$node.socket" \
            --skip-networking --binlog-format=row --innodb-autoinc-lock-mode=2 --innodb-flush-log-at-trx-commit=1 \
            --max-connections=500 --wsrep-on=on --wsrep-provider=/usr/lib/galera/libgalera_smm.so \
            --wsrep-cluster-address="$members" --wsrep-node-address=127.0.0.1 --wsrep-sst-method=rsync \
            --wsrep-sst-receive-address="127.0.0.1:$((port + 4 * node + 2))" \
            --wsrep-provider-options="gmcast.listen_addr=tcp://127.0.0.1:$((port + 4 * node))"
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

# ask_galera WHAT CLIENTS 1 REQUESTS
ask_galera() {
    local key="lpad(floor(rand() * $keys), 16, '0')" statement node
    case $1 in
        # Each time another value: a record that stays as it is would not be written.
        set) statement="replace into records values ($key, rpad(rand(), $value_bytes, 'x'))" ;;
        # A condition would draw anew for each record.
        get) statement="select v from (select $key as k) as drawn join records using (k)" ;;
    esac
    run mariadb-slap --no-defaults --user=root --socket="$data/1.socket" --create-schema=bench --no-drop \
        --concurrency="$2" --number-of-queries="$4" --query="$statement" --csv > "$data/answer"
    per_s=$(calculate '%.1f' "$4 / $(tail -n 1 "$data/answer" | cut -d , -f 3)")
    for node in 2 3; do
        sql "$node" 'set wsrep_sync_wait = 1; select 1' > /dev/null
    done
}

start_etcd() {
    local node members=
    prepare
    for node in 1 2 3; do
        members+="$node=http://127.0.0.1:$((port + node)),"
    done
    for node in 1 2 3; do
        serve "$node" etcd --name "$node" --data-dir "$data/$node" --initial-cluster "${members%,}" --log-level error \
            --listen-peer-urls "http://127.0.0.1:$((port + node))" \
            --initial-advertise-peer-urls "http://127.0.0.1:$((port + node))" \
            --listen-client-urls "http://127.0.0.1:$((port + 10 + node))" \
            --advertise-client-urls "http://127.0.0.1:$((port + 10 + node))"
    done
    for node in 1 2 3; do
        wait_for has_all "$node"
    done
    etcdctl --endpoints "$(etcd_leader)" put key "$(value)" > /dev/null
}

# has_all NODE: whether a node of etcd has applied what there was when it was asked.
has_all() {
    etcdctl --endpoints "http://127.0.0.1:$((port + 10 + $1))" get key
}

# The leader, which need not ask another one.
etcd_leader() {
    etcdctl --endpoints "http://127.0.0.1:$((port + 11))" endpoint status --cluster --write-out json \
        | jq --raw-output '.[] | select(.Status.leader == .Status.header.member_id).Endpoint'
}

# ask_etcd WHAT CLIENTS PIPELINE REQUESTS: always for the same key, since h2load sends one body again and again.
ask_etcd() {
    local call node
    case $1 in
        set)
            call=Put
            message "\x0a\x03key\x12\x$(printf %x "$value_bytes")$(value)"
            ;;
        # A read that this node answers by itself.
        get)
            call=Range
            message '\x0a\x03key\x38\x01'
            ;;
    esac > "$data/question"
    run h2load --clients "$2" --max-concurrent-streams "$3" --requests "$4" --data "$data/question" \
        --header 'content-type: application/grpc' --header 'te: trailers' "$(etcd_leader)/etcdserverpb.KV/$call" \
        > "$data/answer"
    grep -q " $4 succeeded, 0 failed" "$data/answer" || fail "etcd: $(grep '^requests' "$data/answer")"
    per_s=$(sed -n 's|^finished in .*, \(.*\) req/s.*|\1|p' "$data/answer")
    for node in 1 2 3; do
        has_all "$node" > /dev/null
    done
}

value() {
    printf "%${value_bytes}s" '' | tr ' ' x
}

# message BYTES: as gRPC frames it.
message() {
    local bytes
    bytes=$(printf '%b' "$1" | wc -c)
    printf '%b' "\x00\x00\x00\x00\x$(printf %x "$bytes")$1"
}

# measure SYSTEM WHAT CLIENTS PIPELINE: a system that runs.
measure() {
    local requests before after
    # A short run warms up, and tells how many requests fill the time.
    "ask_$1" "$2" "$3" "$4" "$((500 * $3 * $4))"
    # As many for each client.
    requests=$(calculate '%d' "int($per_s * $seconds / $3 / $4 + 1) * $3 * $4")
    before=$(ticks)
    "ask_$1" "$2" "$3" "$4" "$requests"
    after=$(ticks)
    cpu=$(calculate '%.4f' "($after - $before) / $(getconf CLK_TCK) / $requests * 100000")
}

# measure_polyarch DURABILITY WHAT CLIENTS PIPELINE: clock and CPU time run on until all nodes are equal.
measure_polyarch() {
    local workload=$2 length=(--seconds "$seconds")
    [ "$2" != set ] || workload='put'
    # Reads make no checkpoints that one could wait for.
    [ -z "$sustained" ] || [ "$2" = get ] || length=(--sustained)
    run "$polyarch" bench load "$workload" --clients "$3" --pipeline "$4" "${length[@]}" --keys "$keys" \
        --value-bytes "$value_bytes" --durability "$1" --dir "$directory" --json > "$directory/polyarch.json"
    per_s=$(jq '.runs[0].sustained_per_s' "$directory/polyarch.json")
    cpu=$(jq '.runs[0].cpu_s_per_100k.sum' "$directory/polyarch.json")
}

# calculate FORMAT EXPRESSION
calculate() {
    awk "BEGIN { printf \"$1\", $2 }"
}

# note SYSTEM APPENDFSYNC WHAT CLIENTS PIPELINE: what was measured last, beside what Redis did in this round.
note() {
    local redis="$directory/redis $2 ${*:3}"
    [ "$1" != redis ] || printf '%s\n' "$per_s" > "$redis"
    printf '%s %s × %s, %s: %s %.0f/s\n' "${@:3}" "$2" "$1" "$per_s" >&2
    printf '%s\n' "$(calculate '%.4f' "$per_s / $(< "$redis")") $cpu" >> "$directory/$1, $2, ${*:3}"
}

# compare APPENDFSYNC DURABILITY WHAT CLIENTS PIPELINE: Redis and Polyarch, one after the other.
compare() {
    start_redis "$1"
    # There must be something to get.
    [ "$3" = set ] || ask_redis set 16 16 "$((4 * keys))"
    measure redis "${@:3}"
    stop
    note redis "$1" "${@:3}"
    measure_polyarch "$2" "${@:3}"
    note polyarch "$1" "${@:3}"
    # Certified keyspaces commit on a quorum, like Galera and etcd.
    if [ "$1 $3" = 'always set' ]; then
        measure_polyarch "$2" certified "${@:4}"
        note certified "$1" "${@:3}"
    fi
}

# spread FILE COLUMN: the least, the median and the greatest figure of all rounds.
spread() {
    cut -d ' ' -f "$2" "$1" | sort -g | awk '
        { figure[NR] = $1 }
        END {
            median = (figure[int((NR + 1) / 2)] + figure[int(NR / 2) + 1]) / 2
            printf "%.2f / %.2f / %.2f", figure[1], median, figure[NR]
        }'
}

# table APPENDFSYNC DURABILITY
table() {
    local load what clients pipeline system file
    printf '\nRedis with appendfsync %s, Polyarch with durability %s; least / median / greatest of %d rounds:\n\n' \
        "$1" "$2" "$rounds"
    printf '| clients × pipeline | system | throughput relative to Redis | CPU s per 100,000, all nodes |\n'
    printf '|---|---|---|---|\n'
    for load in "${loads[@]}"; do
        read -r what clients pipeline <<< "$load"
        for system in polyarch certified redis "${peers[@]}"; do
            file="$directory/$system, $1, $what $clients $pipeline"
            [ -e "$file" ] || continue
            printf '| %s %s × %s | %s | %s | %s |\n' "$what" "$clients" "$pipeline" "$system" \
                "$(spread "$file" 1)" "$(spread "$file" 2)"
        done
    done
}

while [ $# -gt 0 ]; do
    case $1 in
        --rounds | --seconds)
            [[ ${2-} =~ ^[1-9][0-9]{0,3}$ ]] || fail "$1 takes a number from 1 to 9999"
            if [ "$1" = --rounds ]; then rounds=$2; else seconds=$2; fi
            shift
            ;;
        --sustained)
            sustained=yes
            seconds=60
            ;;
        --load)
            [[ ${2-} =~ ^(set|get)( [1-9][0-9]{0,3}){2}$ ]] || fail "--load takes a load such as 'set 64 1'"
            loads=("$2")
            shift
            ;;
        --polyarch)
            polyarch=${2:?--polyarch takes a file}
            shift
            ;;
        -h | --help)
            usage
            exit
            ;;
        *) fail "$1 is not known; --help says what is" ;;
    esac
    shift
done

# have PROGRAM...
have() {
    [ "$(command -v "$@" | wc -l)" -eq $# ]
}

have redis-server redis-cli redis-benchmark jq || fail 'apt-get install redis-server redis-tools jq'
[ -x "$polyarch" ] || fail "no program at '$polyarch': cargo build --release"
peers=()
if have mariadbd mariadb-slap && [ -e /usr/lib/galera/libgalera_smm.so ]; then peers+=(galera); fi
if have etcd etcdctl h2load; then peers+=(etcd); fi

trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
directory=$(mktemp -d -t polyarch-compare-XXXXXX)
data=$directory/data
# Servers may have an account of their own.
chmod 711 "$directory"

for ((round = 1; round <= rounds; round++)); do
    printf 'round %d of %d\n' "$round" "$rounds" >&2
    for load in "${loads[@]}"; do
        read -r what clients pipeline <<< "$load"
        compare always sync "$what" "$clients" "$pipeline"
        # Reads know no durability.
        [ "$what" = get ] || compare everysec interval "$what" "$clients" "$pipeline"
    done
    for peer in "${peers[@]}"; do
        "start_$peer"
        for load in "${loads[@]}"; do
            read -r what clients pipeline <<< "$load"
            # Its clients wait for each answer.
            [ "$peer" != galera ] || [ "$pipeline" -eq 1 ] || continue
            measure "$peer" "$what" "$clients" "$pipeline"
            note "$peer" always "$what" "$clients" "$pipeline"
        done
        stop
    done
done

table always sync
table everysec interval
printf '\n"certified" is Polyarch with a certified keyspace. Polyarch has 16 clients per connection; the others have one.\n'
