#!/usr/bin/env bash
# Compares Polyarch with Redis, Valkey, Kvrocks, CouchDB, MongoDB, PostgreSQL, MariaDB Galera and etcd on this machine.
# All systems get the same number of connections and the same durability. They take turns for each load, so that a slow
# period affects all.
set -euo pipefail
export LC_ALL=C PATH="$PATH:/usr/sbin"

usage() {
    cat << 'END'
Usage: benches/compare.sh [OPTIONS]

  --rounds N         measurements of each load; the table has the medians, and the range of
                     each ratio [default: 3]
  --seconds S        approximate duration of each measurement [default: 10]
  --checkpoints N    continue writes to Polyarch, Redis and Valkey until they include N
                     checkpoints, for at most N × 3 minutes [default: 1]
  --checkpoint-mib N the log between two checkpoints [default: 32]
  --sustained        the same as --seconds 60 --checkpoints 2
  --load LOAD        operation, clients and pipeline, such as 'set 64 1', each number at
                     most 256; can be repeated
                     [default: set and get, each with '1 1', '16 1', '64 1' and '16 16';
                     lpush, zadd and script with '64 1'; 'jobs 16 1'; 'documents 64 1';
                     'orders 32 1']
  --orders N         the documents of the operation orders, in whole thousands [default: 100000]
  --system NAME      compare the baseline only with this system; can be repeated
  --durability MODE  sync (appendfsync always) or interval (everysec) [default: sync]
  --polyarch FILE    the binary [default: target/dist/polyarch]
  --before FILE      an earlier binary, which repeats each measurement of Polyarch
  --results FILE     also append each measurement to this file, as a line of JSON
  --install          first install the missing programs, and build the default binary with
                     deploy/build-dist.sh; needs root on Debian, and micromamba for Kvrocks,
                     CouchDB, MongoDB, PostgreSQL and Valkey
  --install-only     install the missing programs, and exit

Operations:

  set, get     strings
  lpush        one list
  zadd         one sorted set
  script       a rate limiter in Lua
  jobs         BullMQ, with as many producers and concurrent jobs as clients; no pipeline
  documents    new JSON documents over HTTP; no pipeline. CouchDB takes the place of Redis, and
               only polyarch and polyarch-3 are compared with it
  orders       eleven loads of JSON documents, under each system's Node.js client: inserts in
               batches and alone, gets, changes of one field, reading all, and a query without
               and with an index; then with a schema: inserts, gets, a count and a report.
               No pipeline, and only with sync. MongoDB takes the place of
               Redis, and only postgresql and polyarch are compared with it, all with their
               default checkpoints

Systems:

  postgresql   one PostgreSQL; runs only orders
  valkey       one Valkey
  kvrocks      one Kvrocks; runs no jobs
  polyarch     one node, under redis-benchmark
  redis-3      Redis with two replicas
  polyarch-3   three nodes, under redis-benchmark
  certified-3  the same with a certified database
  native       three nodes, under `polyarch bench`
  multiplexed  the same with 16 clients per connection; needs more than one client
  certified    three nodes and a certified keyspace
  galera       three nodes of MariaDB Galera
  etcd         three nodes of etcd

The last five run only set and get. The last three run only set with a pipeline of 1, and only
with sync. Without --install, a default system or load whose programs are missing is skipped.

A round of all loads can take an hour, during which nothing else should run. Progress goes to
stderr, and the table to stdout. CPU time is per operation, summed over all servers. The data is
stored in TMPDIR, which must be on a disk.

A quick trial: benches/compare.sh --install --rounds 1 --seconds 1 --checkpoints 0 --load 'set 64 1'
END
}

here=$(dirname "${BASH_SOURCE[0]}")
keys=100000
value_bytes=100
# Polyarch writes a checkpoint, and Redis rewrites its log, after this much log. It is less than either default, so that a
# measurement includes that work.
checkpoint_mib=32
checkpoint_seconds_max=180

rounds=3
seconds=10
checkpoints_min=1
durability=sync
polyarch_default=${CARGO_TARGET_DIR:-$here/../target}/dist/polyarch
polyarch=$polyarch_default
polyarch_before=
orders=100000
installs=
results=
loads=()
systems=()

declare -A labels=(
    [redis]='Redis'
    [valkey]='Valkey'
    [kvrocks]='Kvrocks'
    [couchdb]='CouchDB with 2 replicas'
    [mongodb]='MongoDB'
    [postgresql]='PostgreSQL'
    [polyarch]='Polyarch, 1 node'
    [redis-3]='Redis with 2 replicas'
    [polyarch-3]='Polyarch, 3 nodes'
    [certified-3]='Polyarch, 3 nodes, certified database'
    [native]='Polyarch, 3 nodes, native client'
    [multiplexed]='Polyarch, 3 nodes, native, 16 clients per connection'
    [certified]='Polyarch, 3 nodes, native, certified'
    [galera]='Galera, 3 nodes'
    [etcd]='etcd, 3 nodes'
)

# Each system has `start_NAME NODES`, `load_NAME OPERATION CLIENTS PIPELINE REQUESTS`, which sets `per_s` and `p99_ms`, and
# `settle_NAME`, which waits until all nodes have applied all writes.
# shellcheck source-path=SCRIPTDIR
{
    source "$here/compare/programs.sh"
    source "$here/compare/servers.sh"
    source "$here/compare/resp.sh"
    source "$here/compare/documents.sh"
    source "$here/compare/orders.sh"
    source "$here/compare/galera.sh"
    source "$here/compare/etcd.sh"
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

value() {
    printf "%${value_bytes}s" '' | tr ' ' x
}

# calculate FORMAT EXPRESSION
calculate() {
    awk "BEGIN { printf \"$1\", $2 }"
}

# have PROGRAM...
have() {
    [ "$(command -v "$@" | wc -l)" -eq $# ]
}

# count_checkpoints NAME: -1 if the system does not report them.
count_checkpoints() {
    if have "checkpoints_$1"; then "checkpoints_$1"; else echo -1; fi
}

# await_checkpoint NAME: the CPU time of a running checkpoint belongs to the writes before it.
await_checkpoint() {
    if have "is_idle_$1"; then wait_for "is_idle_$1"; fi
}

# count_requests CLIENTS PIPELINE SECONDS: the requests that fill this time at the rate `per_s`.
count_requests() {
    echo "$(((${per_s%.*} * $3 / ($1 * $2) + 1) * $1 * $2))"
}

# needs_checkpoints NAME OPERATION
needs_checkpoints() {
    [[ $checkpoints_min -gt 0 && $2 != get ]] && have "checkpoints_$1"
}

# warm_up NAME OPERATION CLIENTS PIPELINE: also sets `per_s`.
warm_up() {
    local requests=$((2000 + 50 * $3 * $4))
    [[ $2 != jobs && $2 != documents ]] || requests=$((10 * $3))
    "load_$1" "${@:2}" "$requests"
    "load_$1" "${@:2}" "$(count_requests "$3" "$4" 1)"
}

# start_log_cycle NAME: writes until a checkpoint, so that a measurement pays only for the log that it has written.
start_log_cycle() {
    local before first=0 step=5000 begun=$SECONDS
    before=$(count_checkpoints "$1")
    while [ "$(count_checkpoints "$1")" -eq "$before" ]; do
        [ $((SECONDS - begun)) -lt "$checkpoint_seconds_max" ] || fail "$1 wrote no checkpoint"
        set_keys "$first" "$step"
        first=$(((first + step) % keys))
        await_checkpoint "$1"
    done
}

# repeat_load NAME OPERATION CLIENTS PIPELINE CHECKPOINTS: runs the load once, and again until the system has counted
# CHECKPOINTS. Sets the totals `requests` and `load_seconds`, and the highest `p99_ms`.
repeat_load() {
    local step p99_ms_max=0 deadline=$((SECONDS + checkpoints_min * checkpoint_seconds_max))
    step=$(count_requests "$3" "$4" "$seconds")
    requests=0
    load_seconds=0
    while :; do
        "load_$1" "$2" "$3" "$4" "$step"
        requests=$((requests + step))
        load_seconds=$(calculate '%.4f' "$load_seconds + $step / $per_s")
        p99_ms_max=$(calculate '%.3f' "($p99_ms > $p99_ms_max ? $p99_ms : $p99_ms_max)")
        needs_checkpoints "$1" "$2" || break
        [[ $(count_checkpoints "$1") -lt $5 && $SECONDS -lt $deadline ]] || break
    done
    p99_ms=$p99_ms_max
}

# measure_servers NAME NODES OPERATION CLIENTS PIPELINE: time and CPU time run until all nodes have all writes.
measure_servers() {
    local requests load_seconds before loaded
    prepare
    documents=0
    "start_$1" "$2"
    warm_up "$1" "${@:3}"
    if needs_checkpoints "$1" "$3"; then start_log_cycle "$1"; fi
    "settle_$1"
    await_checkpoint "$1"
    checkpoints=$(count_checkpoints "$1")
    before=$(ticks)
    repeat_load "$1" "${@:3}" "$((checkpoints + checkpoints_min))"
    loaded=$EPOCHREALTIME
    "settle_$1"
    per_s=$(calculate '%.1f' "$requests / ($load_seconds + $EPOCHREALTIME - $loaded)")
    await_checkpoint "$1"
    cpu_us=$(calculate '%.2f' "($(ticks) - $before) / $(getconf CLK_TCK) / $requests * 1e6")
    [ "$checkpoints" -lt 0 ] || checkpoints=$(($(count_checkpoints "$1") - checkpoints))
    stop
}

# measure_native WORKLOAD CLIENTS PIPELINE CONNECTIONS: `polyarch bench` starts its own nodes, and measures in the same way.
measure_native() {
    local requests least=0 limit
    load_native "$@" --seconds 1 --warm-up 0
    requests=$(count_requests "$2" "$3" "$seconds")
    if [ "$1" != get ]; then
        # A write adds its value and at least 40 more bytes to the log.
        least=$(((checkpoint_mib << 20) / (value_bytes + 40)))
        limit=$(count_requests "$2" "$3" "$checkpoint_seconds_max")
        least=$((checkpoints_min * (least < limit ? least : limit)))
    fi
    load_native "$@" --requests "$((requests > least ? requests : least))" --warm-up 1
}

# load_native WORKLOAD CLIENTS PIPELINE CONNECTIONS OPTION...
load_native() {
    run "$polyarch" bench load "$1" --clients "$2" --pipeline "$3" --connections "$4" "${@:5}" \
        --keys "$keys" --value-bytes "$value_bytes" --durability "$durability" --checkpoint-log-mib "$checkpoint_mib" \
        --set "limits.client_connections_max=$((2 * $4 + 64))" --dir "$directory" --json > "$directory/result"
    read -r per_s p99_ms cpu_us checkpoints < <(jq --raw-output \
        '.runs[0] | [.sustained_per_s, .latency_ms.p99, .cpu_s_per_100k.sum * 10, .nodes[0].checkpoints] | @tsv' \
        "$directory/result")
}

# applies SYSTEM OPERATION CLIENTS PIPELINE
applies() {
    if [ "$2" = orders ]; then
        [[ $durability == sync && ($1 == mongodb || $1 == postgresql || $1 == polyarch) ]]
        return
    fi
    if [ "$2" = documents ]; then
        [[ $1 == couchdb || $1 == polyarch || $1 == polyarch-3 ]]
        return
    fi
    case $1 in
        couchdb | mongodb | postgresql) false ;;
        kvrocks) [ "$2" != jobs ] ;;
        certified-3) [ "$durability" = sync ] ;;
        native) [[ $2 == [gs]et ]] ;;
        multiplexed) [[ $2 == [gs]et && $3 -gt 1 ]] ;;
        # These always sync, and SQL has no pipelines.
        certified | galera | etcd) [ "$2 $4 $durability" = 'set 1 sync' ] ;;
    esac
}

# has_load SYSTEM
has_load() {
    local load words
    for load in "${loads[@]}"; do
        read -ra words <<< "$load"
        ! applies "$1" "${words[@]}" || return 0
    done
    return 1
}

# Keeps the systems that run a load. With --before, each system of Polyarch is followed by SYSTEM-before.
select_systems() {
    local system selected=()
    for system in "${systems[@]}"; do
        has_load "$system" || continue
        selected+=("$system")
        if [[ -n $polyarch_before && ${labels[$system]} == Polyarch* ]]; then
            selected+=("$system-before")
            labels[$system-before]="${labels[$system]}, before"
        fi
    done
    systems=("${selected[@]}")
}

# check_binary FILE REMEDY
check_binary() {
    [ -e "$1" ] || fail "'$1' does not exist; $2"
    [[ $("$1" --version 2> /dev/null) == 'polyarch '* ]] || fail "'$1' is not a Polyarch binary; $2"
}

# measure SYSTEM OPERATION CLIENTS PIPELINE: the baseline, Redis, CouchDB or MongoDB, must come first.
measure() {
    local ratio name=${1%-before} polyarch=$polyarch
    [ "$name" = "$1" ] || polyarch=$polyarch_before
    if [ "$2" = orders ]; then
        measure_orders "$1" "$3"
        return
    fi
    case $name in
        redis | valkey | kvrocks | polyarch) measure_servers "$name" 1 "${@:2}" ;;
        redis-3 | polyarch-3 | certified-3 | couchdb | galera | etcd) measure_servers "${name%-3}" 3 "${@:2}" ;;
        native) measure_native "${2/set/put}" "$3" "$4" "$3" ;;
        multiplexed) measure_native "${2/set/put}" "$3" "$4" "$((($3 + 15) / 16))" ;;
        certified) measure_native certified "$3" "$4" "$3" ;;
    esac
    [[ $1 != redis && $1 != couchdb ]] || baseline_per_s=$per_s
    ratio=$(calculate '%.4f' "$per_s / $baseline_per_s")
    printf '%s %s × %s, %s: %.0f/s\n' "${@:2}" "$1" "$per_s" >&2
    echo "$per_s $ratio $p99_ms $cpu_us $checkpoints" >> "$directory/$*"
    [ -z "$results" ] || record_measurement "${*:2}" "${labels[$1]}"
}

# record_measurement LOAD LABEL: in the format that report/results.py describes.
record_measurement() {
    echo "[$per_s, $ratio, $p99_ms, $cpu_us, $checkpoints]" | jq --compact-output --arg load "$1" --arg name "$2" '
        {table: "comparison", row: [$load, $name], values: {
            per_s: .[0], ratio: .[1], p99_ms: .[2], cpu_us: .[3], checkpoints: (if .[4] < 0 then null else .[4] end)}}' \
        >> "$results"
}

record_versions() {
    local name
    for name in "${systems[@]}" "${loads[@]%% *}"; do
        version_of "$name"
    done | jq --raw-input --compact-output '{table: "versions", row: [.], values: {}}' >> "$results"
}

# median FILE COLUMN FORMAT: nothing for a negative number.
median() {
    cut -d ' ' -f "$2" "$1" | sort -g | awk -v format="$3" '
        { value[NR] = $1 }
        END { if (value[1] >= 0) printf format, (value[int((NR + 1) / 2)] + value[int(NR / 2) + 1]) / 2 }'
}

# range FILE COLUMN: the least and the greatest ratio, if they differ.
range() {
    cut -d ' ' -f "$2" "$1" | sort -g | awk '
        NR == 1 { least = $1 }
        END { if ($1 != least) printf " (%.2f–%.2f)", least, $1 }'
}

table() {
    local load system file
    printf '| operation, clients × pipeline | system | operations/s | relative rate | p99, ms | CPU, µs | checkpoints |\n'
    printf '|---|---|---:|---:|---:|---:|---:|\n'
    for load in "${loads[@]}"; do
        for system in "${systems[@]}"; do
            file="$directory/$system $load"
            [ -e "$file" ] || continue
            printf '| %s × %s | %s | %s | %s | %s | %s | %s |\n' "${load% *}" "${load##* }" "${labels[$system]}" \
                "$(median "$file" 1 %.0f)" "$(median "$file" 2 %.2f)$(range "$file" 2)" "$(median "$file" 3 %.2f)" \
                "$(median "$file" 4 %.1f)" "$(median "$file" 5 %.0f)"
        done
    done
}

while [ $# -gt 0 ]; do
    case $1 in
        --checkpoint-mib)
            [[ ${2-} =~ ^[1-9][0-9]{0,2}$ ]] || fail '--checkpoint-mib takes a number from 1 to 999'
            checkpoint_mib=$2
            shift
            ;;
        --rounds | --seconds)
            [[ ${2-} =~ ^[1-9][0-9]{0,3}$ ]] || fail "$1 takes a number from 1 to 9999"
            if [ "$1" = --rounds ]; then rounds=$2; else seconds=$2; fi
            shift
            ;;
        --checkpoints)
            [[ ${2-} =~ ^[0-9]$ ]] || fail '--checkpoints takes a number from 0 to 9'
            checkpoints_min=$2
            shift
            ;;
        --orders)
            [[ ${2-} =~ ^[1-9][0-9]{0,3}000$ ]] || fail '--orders takes whole thousands from 1000 to 9999000'
            orders=$2
            shift
            ;;
        --sustained)
            checkpoints_min=2
            seconds=60
            ;;
        --load)
            [[ ${2-} =~ ^(set|get|lpush|zadd|script|jobs|documents|orders)( [1-9][0-9]{0,3}){2}$ ]] \
                || fail "--load takes an operation that --help lists and two numbers, such as 'set 64 1'"
            read -ra words <<< "$2"
            ((words[1] <= 256 && words[2] <= 256)) || fail '--load takes at most 256 clients and a pipeline of 256'
            [[ ! $2 =~ ^(jobs|documents|orders) || ${words[2]} == 1 ]] \
                || fail "${words[0]} has no pipeline, so its last number must be 1"
            [[ $2 != orders* || ${loads[*]} != *orders* ]] || fail 'a run can have only one load of orders'
            [[ " ${loads[*]} " == *" $2 "* ]] || loads+=("$2")
            shift
            ;;
        --system)
            [[ ${2-} =~ ^[a-z3-]+$ && ! $2 =~ ^(redis|couchdb|mongodb)$ && -v labels[$2] ]] \
                || fail '--system takes a name that --help lists'
            [[ " ${systems[*]} " == *" $2 "* ]] || systems+=("$2")
            shift
            ;;
        --durability)
            [[ ${2-} =~ ^(sync|interval)$ ]] || fail '--durability takes sync or interval'
            durability=$2
            shift
            ;;
        --polyarch)
            [ -n "${2-}" ] || fail '--polyarch takes a file'
            polyarch=$(realpath --canonicalize-missing -- "$2")
            shift
            ;;
        --before)
            [ -n "${2-}" ] || fail '--before takes a file'
            polyarch_before=$(realpath --canonicalize-missing -- "$2")
            shift
            ;;
        --results)
            [ -n "${2-}" ] || fail '--results takes a file'
            results=$2
            shift
            ;;
        --install) installs=1 ;;
        --install-only) installs=only ;;
        -h | --help)
            usage
            exit
            ;;
        *) fail "unknown option $1; see --help" ;;
    esac
    shift
done

[[ $durability == sync || ${loads[*]} != *orders* ]] || fail 'the operation orders runs only with --durability sync'

default_loads=({set,get}' '{'1 1','16 1','64 1','16 16'} {lpush,zadd,script}' 64 1' 'jobs 16 1' 'documents 64 1')
[ "$durability" != sync ] || default_loads+=('orders 32 1')
default_systems=(valkey kvrocks postgresql polyarch redis-3 polyarch-3 certified-3 native multiplexed certified galera etcd)
if [ -n "$installs" ]; then
    wanted=("${loads[@]:-${default_loads[@]}}")
    [[ ${wanted[*]} != *documents* ]] || install_missing couchdb
    [[ ${wanted[*]} != *orders* ]] || install_missing mongodb
    install_missing redis "${systems[@]:-${default_systems[@]}}" "${wanted[@]%% *}"
    [ "$installs" != only ] || exit 0
    if [ "$polyarch" = "$polyarch_default" ]; then "$here/../deploy/build-dist.sh" > /dev/null; fi
fi
if [ ${#loads[@]} -eq 0 ]; then
    for load in "${default_loads[@]}"; do
        if is_installed "${load%% *}"; then loads+=("$load"); else echo "skipping $load: not installed" >&2; fi
    done
fi
if [ ${#systems[@]} -eq 0 ]; then
    for system in "${default_systems[@]}"; do
        has_load "$system" || continue
        if is_installed "$system"; then systems+=("$system"); else echo "skipping $system: not installed" >&2; fi
    done
fi
systems=(redis couchdb mongodb "${systems[@]}")
select_systems
have jq || fail 'jq is missing; pass --install, or install jq'
for name in "${systems[@]}" "${loads[@]%% *}"; do
    is_installed "$name" || fail "the programs for $name are missing; pass --install, or install ${packages[$name]}"
done
check_binary "$polyarch" 'run deploy/build-dist.sh, or pass --polyarch'
[ -z "$polyarch_before" ] || check_binary "$polyarch_before" 'pass another file to --before'

directory=$(mktemp -d -t polyarch-compare-XXXXXX)
data=$directory/data
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
# MariaDB and PostgreSQL run under other accounts.
chmod 711 "$directory"
if [[ $(stat --file-system --format %T "$directory") =~ ^(tmpfs|ramfs)$ ]]; then
    echo "warning: $directory is in memory, where a sync costs nothing; set TMPDIR to a directory on a disk" >&2
fi

[ -z "$results" ] || record_versions
[[ ${loads[*]} != *orders* ]] || compile_client
for ((round = 1; round <= rounds; round++)); do
    printf 'round %d of %d\n' "$round" "$rounds" >&2
    for load in "${loads[@]}"; do
        read -ra words <<< "$load"
        for system in "${systems[@]}"; do
            if applies "${system%-before}" "${words[@]}"; then measure "$system" "${words[@]}"; fi
        done
    done
done
[[ ${#loads[@]} -eq 1 && ${loads[0]} == orders* ]] || table
if [[ ${loads[*]} == *orders* ]]; then
    echo
    orders_table
fi
