#!/usr/bin/env bash
# A job queue on a certified Redis database loses its leader, and still runs each job once.
#
#   POLYARCH=target/release/polyarch examples/redis_queue/run.sh celery|bullmq kill|pause|cut [JOBS [BASE_PORT]]
#
# Needs jq, seven free ports from BASE_PORT (default 7701; 0 picks them), and the library: `pip install 'celery[redis]'`, or
# `npm install bullmq ioredis` in the current directory. JOBS is at least 100 (default 10000).
set -euo pipefail

fail() {
    echo "error: $*" >&2
    exit 1
}

usage() {
    echo "usage: $0 celery|bullmq kill|pause|cut [JOBS (at least 100) [BASE_PORT]]" >&2
    exit 2
}

here=$(dirname "${BASH_SOURCE[0]}")
polyarch=${POLYARCH:-polyarch}
fault=${2:-}
jobs=${3:-10000}
port=${4:-7701}
case ${1:-} in
    celery) queue=(python3 -B "$here/celery_jobs.py") ;;
    bullmq) queue=(node "$here/bullmq_jobs.cjs") ;;
    *) usage ;;
esac
[[ $fault =~ ^(kill|pause|cut)$ && $jobs =~ ^[1-9][0-9]{2,}$ && $port =~ ^[0-9]+$ ]] || usage
for program in "$polyarch" jq "${queue[0]}"; do
    command -v "$program" > /dev/null || fail "cannot find $program"
done
export NODE_PATH=${NODE_PATH:-$PWD/node_modules}

directory=$(mktemp -d)
export POLYARCH_PROFILE=$directory/cluster/client.toml
cluster='' paused='' clients=()
clean_up() {
    [ -z "$paused" ] || kill -CONT "$paused"
    # The clients stop first, because they need the cluster for that.
    for pid in "${clients[@]}" $cluster; do
        kill "$pid" 2> /dev/null || true
        wait "$pid" 2> /dev/null || true
    done
    rm -rf "$directory"
}
trap clean_up EXIT

# await WHAT COMMAND...: repeats the command until it succeeds. Fails after two minutes without an added or started job.
await() {
    local state seen='' deadline pid
    until "${@:2}"; do
        for pid in $cluster "${clients[@]}"; do
            kill -0 "$pid" 2> /dev/null || { tail "$directory/log" >&2; fail "a process ended before $1"; }
        done
        state=$(cat "$directory"/{acknowledged,run-*} | wc -l)
        [ "$state" = "$seen" ] || { seen=$state; deadline=$((SECONDS + 120)); }
        [ "$SECONDS" -lt "$deadline" ] || { report; fail "timed out before $1"; }
        sleep 0.1
    done
}

# has_lines COUNT FILE
has_lines() {
    [ "$(wc -l < "$directory/$2")" -ge "$1" ]
}

missing_jobs() {
    comm -23 <(sort "$directory/acknowledged") <(sort -u "$directory"/run-*)
}

repeated_jobs() {
    sort "$directory"/run-* | uniq -d
}

report() {
    echo "  acknowledged  $(wc -l < "$directory/acknowledged")"
    echo "  run           $(sort -u "$directory"/run-* | wc -l)"
    echo "  not run       $(missing_jobs | wc -l)"
    echo "  taken twice   $(repeated_jobs | wc -l)"
}

# of_node SERVER_ID KEY: fails for the URL of a gateway whose port another program has.
of_node() {
    jq -er ".nodes[$1 - 1].$2" "$directory/ready" || fail "$(< "$directory/log")"
}

# link cut|heal: changes the links of the first leader.
link() {
    local id
    for id in "${followers[@]}"; do
        "$polyarch" link "$1" "$id" --node "$(of_node "$leader" address)" > /dev/null
    done
}

touch "$directory"/{ready,acknowledged,run-0,run-1}
"$polyarch" dev --dir "$directory/cluster" --base-port "$port" --json > "$directory/ready" 2> "$directory/log" &
cluster=$!
await 'the cluster was ready' has_lines 1 ready

leader=$("$polyarch" certify status --json | jq .leader)
leader_pid=$(of_node "$leader" pid)
followers=($((leader % 3 + 1)) $(((leader + 1) % 3 + 1)))
echo "Node $leader leads. Workers connect to nodes ${followers[0]} and ${followers[1]}, and use database 15."

# A worker prints the number of each job that it starts. The producer reads numbers, and prints each acknowledged one.
for index in 0 1; do
    url=$(of_node "${followers[index]}" redis_url)/15
    "${queue[@]}" work "$url" >> "$directory/run-$index" &
    clients+=($!)
done
mkfifo "$directory/numbers"
"${queue[@]}" produce "$url" < "$directory/numbers" > "$directory/acknowledged" &
clients+=($!)
exec 3> "$directory/numbers"

seq 1 $((jobs / 2)) >&3
await 'a quarter of the jobs was added' has_lines $((jobs / 4)) acknowledged
await 'a job ran' grep -q . "$directory"/run-*
echo "Fault: $fault node $leader."
case $fault in
    kill) kill -KILL "$leader_pid" ;;
    pause) paused=$leader_pid; kill -STOP "$paused" ;;
    cut) link cut ;;
esac

seq $((jobs / 2 + 1)) $((jobs * 3 / 4)) >&3
await 'the next leader accepted jobs' has_lines $((jobs * 3 / 4)) acknowledged
echo 'Another node leads.'
case $fault in
    pause) kill -CONT "$paused"; paused=''; echo "Node $leader continues." ;;
    cut) link heal; echo "Node $leader is connected again." ;;
esac

seq $((jobs * 3 / 4 + 1)) "$jobs" >&3
await 'all jobs were added' has_lines "$jobs" acknowledged
has_run_all() { [ -z "$(missing_jobs)" ]; }
await 'all jobs ran' has_run_all
# A job that is still in the queue would run a second time.
await 'the queue was empty' "${queue[@]}" is-empty "$url"
report
[ -z "$(repeated_jobs)" ]
