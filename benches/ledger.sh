#!/usr/bin/env bash
# What the conflict ledger costs where no write is in a conflict, and where every one is: the same load on the same program
# with the ledger and without, and the ratio of each pair.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "${BASH_SOURCE[0]}")/.."

usage() {
    cat << 'END'
Usage: benches/ledger.sh [--rounds N] [--seconds S] [--whole] [LOAD...]

  --rounds N    so often each load is measured, with the ledger and without [default: 5]
  --seconds S   so long each run [default: 10]
  --whole       one runs to its end, and then the other

The two of a pair take turns: each is stopped for half a second while the other has the machine. So
one that is now faster and now slower is the same for both, and neither slows the other down.

Loads [default: all]:
  none          64 clients put at one node
  hot-3         3 clients put one key, at all nodes
  hot-16        16 clients put 4 keys
  hot-48        48 clients put 10 keys; the ledger may keep 64 MiB, so that in a long run it
                forgets as much as it notes
  mv-48         48 clients read 10 keys and replace what they were shown
  spread-192    192 clients put 50 keys
  spread-768    48 clients with 16 requests each put 200 keys: the cheapest writes
  pair-96       48 clients put each of 100,000 keys at two nodes at once
  pair-768      the same, with 8 requests each: the cheapest writes whose conflicts share nothing

Builds a polyarch that can leave the ledger out, in a target directory of its own, since nobody is to
run it for anything else. Needs the Debian packages jq and procps. Nothing else should run meanwhile. All data is
below TMPDIR for the time of a run: have that on a disk.
END
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

rounds=5
seconds=10
whole=
chosen=()
declare -A loads=(
    [none]='put --clients 64'
    [hot-3]='hot --clients 3 --keys 1'
    [hot-16]='hot --clients 16 --keys 4'
    [hot-48]='hot --clients 48 --keys 10 --set conflicts.ledger_mib_max=64'
    [mv-48]='mv --clients 48 --keys 10 --at all'
    [spread-192]='hot --clients 192 --keys 50'
    [spread-768]='hot --clients 48 --pipeline 16 --keys 200'
    [pair-96]='pair --clients 48'
    [pair-768]='pair --clients 48 --pipeline 8'
)
while [ $# -gt 0 ]; do
    case $1 in
        --rounds | --seconds)
            [[ ${2-} =~ ^[1-9][0-9]{0,3}$ ]] || fail "$1 takes a number from 1 to 9999"
            declare "${1#--}=$2"
            shift
            ;;
        --whole) whole=1 ;;
        -h | --help)
            usage
            exit
            ;;
        *)
            [[ -n $1 && -n ${loads[$1]-} ]] || fail "$1 is not known; --help says what is"
            chosen+=("$1")
            ;;
    esac
    shift
done
[ ${#chosen[@]} -gt 0 ] || chosen=(none hot-3 hot-16 hot-48 mv-48 spread-192 spread-768 pair-96 pair-768)
hash jq pkill 2> /dev/null || fail 'apt-get install jq procps'

target=target/without-ledger
cargo build --profile dist --features polyarch-node/seeded-bugs --bin polyarch --target-dir "$target"

results=$(mktemp -d)
# The runs of a pair that have begun.
runs=()

# signal NAME RUN: to a run and its nodes, unless they have ended.
signal() {
    pkill "-$1" --parent "$2" || true
    kill "-$1" "$2" 2> /dev/null || true
}

cleanup() {
    local run
    for run in "${runs[@]}"; do
        signal CONT "$run"
        kill "$run" 2> /dev/null || true
    done
    wait
    rm -r "$results"
}
trap cleanup EXIT

# begin BUG LOAD SECONDS
begin() {
    local load
    read -ra load <<< "${loads[$2]}"
    POLYARCH_SEEDED_BUG=$1 "$target/dist/polyarch" bench load "${load[@]}" --seconds "$3" --json > "$results/$1" &
    runs+=($!)
}

finish() {
    local run
    for run in "${runs[@]}"; do
        signal CONT "$run"
        wait "$run"
    done
    runs=()
}

# pair BUG BUG LOAD
pair() {
    local bug turn
    for bug in "$1" "$2"; do
        begin "$bug" "$3" $((whole ? seconds : 2 * seconds))
        [ -z "$whole" ] || finish
    done
    [ -z "$whole" ] || return 0
    for ((turn = 0; turn < 4 * (seconds + 60); turn++)); do
        [[ -e /proc/${runs[0]} && -e /proc/${runs[1]} ]] || break
        signal STOP "${runs[turn % 2]}"
        signal CONT "${runs[1 - turn % 2]}"
        sleep 0.5
    done
    finish
}

# figures BUG: CPU seconds of all nodes for 100,000 writes, and the share that found another value when it came, in percent:
# of writes that are in conflict with each other all but the first.
figures() {
    jq -r '.runs[0] | "\(.cpu_s_per_100k.sum) \(100 * ([.nodes[].conflicts] | add / length) / .operations)"' "$results/$1"
}

# compare LOAD
compare() {
    local round with without share ratio ratios=() bugs=(none no-ledger)
    for ((round = 1; round <= rounds; round++)); do
        # Now the one begins and now the other.
        pair "${bugs[round % 2]}" "${bugs[1 - round % 2]}" "$1"
        read -r without _ < <(figures no-ledger)
        read -r with share < <(figures none)
        ratio=$(jq -n "100 * ($with / $without - 1)")
        ratios+=("$ratio")
        printf '| %s | %.0f %% | %.2f | %.2f | %+.1f %% |\n' "$1" "$share" "$without" "$with" "$ratio"
    done
    ratio=$(printf '%s\n' "${ratios[@]}" | jq -s 'sort | (.[length / 2 | floor] + .[(length - 1) / 2 | floor]) / 2')
    medians+=("$(printf '%s: %+.1f %%' "$1" "$ratio")")
}

medians=()
printf '| load | writes that met others | CPU s without the ledger | with it | costs |\n|---|---:|---:|---:|---:|\n'
for name in "${chosen[@]}"; do
    compare "$name"
done
printf '\nThe medians of what it costs:\n'
printf '%s\n' "${medians[@]}"
