#!/usr/bin/env bash
# Compares one node whose placements are all busy with the same clients on its root. Needs redis-benchmark and jq.
#
# Usage: benches/placements.sh BINARY [PLACEMENTS] [SECONDS]    defaults: 30 placements, 20 seconds
set -euo pipefail

polyarch=$(realpath "${1:?usage: benches/placements.sh BINARY [PLACEMENTS] [SECONDS]}")
count=${2:-30}
seconds=${3:-20}
directory=$(mktemp -d)
node=
trap '[ -z "$node" ] || kill "$node"; wait; rm -rf "$directory"' EXIT
cd "$directory"
# `start` rejects a variable with this prefix that is no setting.
unset "${!POLYARCH_@}"
export POLYARCH_PROFILE=client.toml

serve() {
    local since=$EPOCHREALTIME
    "$polyarch" start --config node-1.toml > output 2> log &
    node=$!
    until grep -qs 'listening on' output; do
        kill -0 "$node" || { cat log >&2; exit 1; }
        sleep 0.05
    done
    start_seconds=$(awk "BEGIN { printf \"%.1f\", $EPOCHREALTIME - $since }")
}

# token [OPTION...]: creates a user, and prints its token.
token() {
    "$polyarch" user add app --write 'redis-*' "$@" > /dev/null
    "$polyarch" user token app "$@" 2> /dev/null
}

writes() {
    redis-cli -p "$port" -a "$root_token" --no-auth-warning info stats | sed -n 's/^total_commands_processed:\([0-9]*\).*/\1/p'
}

# measure NAME TOKEN...: runs two clients with each token, and prints a row.
measure() {
    local token before loads=() ticks
    before=$(writes)
    ticks=$(awk '{ print $14 + $15 }' "/proc/$node/stat")
    for token in "${@:2}"; do
        timeout "$seconds" redis-benchmark -p "$port" -a "$token" -t set -c 2 -r 1000000 -d 100 -n 1000000000 &> /dev/null &
        loads+=($!)
    done
    wait "${loads[@]}" || true
    awk -v name="$1" -v writes=$(($(writes) - before)) -v seconds="$seconds" -v ticks="$ticks" '
        FILENAME ~ /stat$/ { cpu_us = ($14 + $15 - ticks) * 1e4 / writes }
        /^RssAnon/ { mib = $2 / 1024 }
        /^Threads/ { threads = $2 }
        END { printf "| %s | %d | %d | %d | %d |\n", name, writes / seconds, cpu_us, mib, threads }' "/proc/$node"/{stat,status}
}

port=$("$polyarch" certs dev --nodes 1 --base-port 0 --dir . --json | jq .base_port)
"$polyarch" certs node --dir . --server-id 1 --placement 'p*' --overwrite > /dev/null
printf '\n[redis]\nlisten = "127.0.0.1:%d"\n' "$port" >> node-1.toml
serve
root_token=$(token)
printf '| clients use | writes/s | CPU per write, µs | memory, MiB | threads |\n|---|---:|---:|---:|---:|\n'
mapfile -t tokens < <(for ((number = 1; number <= count; number++)); do echo "$root_token"; done)
measure 'the root' "${tokens[@]}"

tokens=()
for ((number = 1; number <= count; number++)); do
    "$polyarch" placement create "p$number"
    tokens+=("$(token --placement "p$number")")
done
measure "$count placements" "${tokens[@]}"

kill -KILL "$node"
wait "$node" 2> /dev/null || true
rm output
serve
printf '\nThe node listens %s s after a crash.\n' "$start_seconds"
