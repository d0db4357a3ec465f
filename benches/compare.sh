#!/usr/bin/env bash
# Compares Polyarch with Redis, Valkey, MariaDB Galera and etcd on this machine. All systems get the same number of
# connections and the same durability. They take turns for each load, so that a slow period of the machine affects all.
set -euo pipefail
export LC_ALL=C PATH="$PATH:/usr/sbin"

usage() {
    cat << 'END'
Usage: benches/compare.sh [OPTIONS]

  --rounds N         measurements of each load; the table has the medians, and the range of
                     each ratio [default: 3]
  --seconds S        approximate duration of each measurement [default: 10]
  --checkpoints N    extend writes to Polyarch and Redis so that they include N checkpoints,
                     to at most N × 3 minutes [default: 1]
  --sustained        the same as --seconds 60 --checkpoints 2
  --load LOAD        operation, clients and pipeline, such as 'set 64 1', each number at
                     most 256; can be repeated
                     [default: set and get, each with '1 1', '16 1', '64 1' and '16 16';
                     lpush, zadd and script with '64 1'; 'jobs 16 1']
  --system NAME      compare Redis only with this system; can be repeated
  --durability MODE  sync (appendfsync always) or interval (everysec) [default: sync]
  --polyarch FILE    the binary [default: target/dist/polyarch]
  --install          first install the missing programs, and build the default binary; needs
                     root on Debian, and micromamba if that Debian has no Valkey

Operations:

  set, get     strings
  lpush        one list
  zadd         one sorted set
  script       a rate limiter in Lua
  jobs         BullMQ, with as many producers and concurrent jobs as clients; no pipeline

Systems:

  valkey       one Valkey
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

A round of all loads takes about 45 minutes, during which nothing else should run. Progress goes to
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
# A write adds its value and at least 40 more bytes to either log.
checkpoint_writes=$(((checkpoint_mib << 20) / (value_bytes + 40)))
checkpoint_seconds_max=180

rounds=3
seconds=10
checkpoints_min=1
durability=sync
polyarch=$here/../target/dist/polyarch
installs=
loads=()
systems=()

declare -A labels=(
    [redis]='Redis'
    [valkey]='Valkey'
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

# count_requests OPERATION CLIENTS PIPELINE: the length of a measurement, given `per_s` and `checkpoints` of a short run.
count_requests() {
    local rate=${per_s%.*} least=0
    if [[ $1 != get && $1 != jobs && $checkpoints -ge 0 ]]; then
        least=$((rate * checkpoint_seconds_max))
        least=$((checkpoints_min * (least < checkpoint_writes ? least : checkpoint_writes)))
    fi
    echo "$((((rate * seconds > least ? rate * seconds : least) / ($2 * $3) + 1) * $2 * $3))"
}

# measure_servers NAME NODES OPERATION CLIENTS PIPELINE: time and CPU time run until all nodes have all writes.
measure_servers() {
    local requests before loaded
    prepare
    "start_$1" "$2"
    # A short run warms up, and shows how many requests fill the time.
    "load_$1" "${@:3}" "$((2000 + 50 * $4 * $5))"
    "load_$1" "${@:3}" "$(calculate '%d' "$per_s + $4 * $5")"
    "settle_$1"
    await_checkpoint "$1"
    checkpoints=$(count_checkpoints "$1")
    requests=$(count_requests "${@:3}")
    before=$(ticks)
    "load_$1" "${@:3}" "$requests"
    loaded=$EPOCHREALTIME
    "settle_$1"
    per_s=$(calculate '%.1f' "$requests / ($requests / $per_s + $EPOCHREALTIME - $loaded)")
    await_checkpoint "$1"
    cpu_us=$(calculate '%.2f' "($(ticks) - $before) / $(getconf CLK_TCK) / $requests * 1e6")
    [ "$checkpoints" -lt 0 ] || checkpoints=$(($(count_checkpoints "$1") - checkpoints))
    stop
}

# measure_native WORKLOAD CLIENTS PIPELINE CONNECTIONS: `polyarch bench` starts its own nodes, and measures in the same way.
measure_native() {
    load_native "$@" --seconds 1 --warm-up 0
    load_native "$@" --requests "$(count_requests "$@")" --warm-up 1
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
    case $1 in
        certified-3) [ "$durability" = sync ] ;;
        native) [[ $2 == [gs]et ]] ;;
        multiplexed) [[ $2 == [gs]et && $3 -gt 1 ]] ;;
        # These always sync, and SQL has no pipelines.
        certified | galera | etcd) [ "$2 $4 $durability" = 'set 1 sync' ] ;;
    esac
}

# measure SYSTEM OPERATION CLIENTS PIPELINE: Redis must come first.
measure() {
    case $1 in
        redis | valkey | polyarch) measure_servers "$1" 1 "${@:2}" ;;
        redis-3 | polyarch-3 | certified-3 | galera | etcd) measure_servers "${1%-3}" 3 "${@:2}" ;;
        native) measure_native "${2/set/put}" "$3" "$4" "$3" ;;
        multiplexed) measure_native "${2/set/put}" "$3" "$4" "$((($3 + 15) / 16))" ;;
        certified) measure_native certified "$3" "$4" "$3" ;;
    esac
    [ "$1" != redis ] || redis_per_s=$per_s
    printf '%s %s × %s, %s: %.0f/s\n' "${@:2}" "$1" "$per_s" >&2
    echo "$per_s $(calculate '%.4f' "$per_s / $redis_per_s") $p99_ms $cpu_us $checkpoints" >> "$directory/$*"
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
    printf '| operation, clients × pipeline | system | operations/s | relative to Redis | p99, ms | CPU, µs | checkpoints |\n'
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
        --sustained)
            checkpoints_min=2
            seconds=60
            ;;
        --load)
            [[ ${2-} =~ ^(set|get|lpush|zadd|script|jobs)( [1-9][0-9]{0,3}){2}$ ]] \
                || fail "--load takes set, get, lpush, zadd, script or jobs and two numbers, such as 'set 64 1'"
            read -ra words <<< "$2"
            ((words[1] <= 256 && words[2] <= 256)) || fail '--load takes at most 256 clients and a pipeline of 256'
            [[ $2 != jobs* || ${words[2]} == 1 ]] || fail 'jobs has no pipeline, so its last number must be 1'
            [[ " ${loads[*]} " == *" $2 "* ]] || loads+=("$2")
            shift
            ;;
        --system)
            [[ ${2-} =~ ^[a-z3-]+$ && $2 != redis && -v labels[$2] ]] || fail '--system takes a name that --help lists'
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
        --install) installs=1 ;;
        -h | --help)
            usage
            exit
            ;;
        *) fail "unknown option $1; see --help" ;;
    esac
    shift
done

default_loads=({set,get}' '{'1 1','16 1','64 1','16 16'} {lpush,zadd,script}' 64 1' 'jobs 16 1')
default_systems=(valkey polyarch redis-3 polyarch-3 certified-3 native multiplexed certified galera etcd)
if [ -n "$installs" ]; then
    wanted=("${loads[@]:-${default_loads[@]}}")
    install_missing redis "${systems[@]:-${default_systems[@]}}" "${wanted[@]%% *}"
    if [ "$polyarch" = "$here/../target/dist/polyarch" ]; then
        cargo build --locked --profile dist --manifest-path "$here/../Cargo.toml"
    fi
fi
if [ ${#loads[@]} -eq 0 ]; then
    for load in "${default_loads[@]}"; do
        if is_installed "${load%% *}"; then loads+=("$load"); else echo "skipping $load: not installed" >&2; fi
    done
fi
if [ ${#systems[@]} -eq 0 ]; then
    for system in "${default_systems[@]}"; do
        if is_installed "$system"; then systems+=("$system"); else echo "skipping $system: not installed" >&2; fi
    done
fi
systems=(redis "${systems[@]}")
for name in "${systems[@]}" "${loads[@]%% *}"; do
    is_installed "$name" || fail "the programs for $name are missing; pass --install, or install ${packages[$name]}"
done
[ -e "$polyarch" ] || fail "'$polyarch' does not exist; run cargo build --profile dist, or pass --polyarch"
[[ $("$polyarch" --version 2> /dev/null) == 'polyarch '* ]] \
    || fail "'$polyarch' is not a Polyarch binary; run cargo build --profile dist"

directory=$(mktemp -d -t polyarch-compare-XXXXXX)
data=$directory/data
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
# MariaDB runs under its own account.
chmod 711 "$directory"
if [[ $(stat --file-system --format %T "$directory") =~ ^(tmpfs|ramfs)$ ]]; then
    echo "warning: $directory is in memory, where a sync costs nothing; set TMPDIR to a directory on a disk" >&2
fi

for ((round = 1; round <= rounds; round++)); do
    printf 'round %d of %d\n' "$round" "$rounds" >&2
    for load in "${loads[@]}"; do
        read -ra words <<< "$load"
        for system in "${systems[@]}"; do
            if applies "$system" "${words[@]}"; then measure "$system" "${words[@]}"; fi
        done
    done
done
table
