# Starting, measuring and stopping server processes. Sourced by compare.sh.
# shellcheck shell=bash

# The running servers, and the running load generator.
servers=()
job=

cleanup() {
    # A second Ctrl-C must not interrupt the cleanup.
    trap '' HUP INT TERM
    [ -z "$job" ] || kill "$job" 2> /dev/null || true
    stop
    rm -rf "$directory"
}

# run COMMAND...: runs a command in the background and waits, because bash defers signals during a foreground command.
run() {
    local status=0
    "$@" &
    job=$!
    wait "$job" || status=$?
    job=
    return "$status"
}

# Empties `data`, and sets `port` to the first of 40 free ports.
prepare() {
    local at
    rm -rf "$data"
    mkdir "$data"
    while :; do
        # Local clusters reserve ports from 20480, and ephemeral ports follow those.
        port=$((10000 + RANDOM % 10000))
        for ((at = port; at < port + 40; at++)); do
            ! (: < "/dev/tcp/127.0.0.1/$at") 2> /dev/null || continue 2
        done
        return
    done
}

# serve LOG COMMAND...: starts a server.
serve() {
    "${@:2}" > "$data/$1.log" 2>&1 &
    servers+=("$!")
}

# wait_for COMMAND...: repeats a command until it succeeds.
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
    local server deadline=$((SECONDS + 15))
    [ ${#servers[@]} -eq 0 ] || kill "${servers[@]}" 2> /dev/null || true
    for server in "${servers[@]}"; do
        while kill -0 "$server" 2> /dev/null; do
            # MariaDB ignores SIGTERM during a state transfer.
            [ "$SECONDS" -lt "$deadline" ] || kill -KILL "$server" 2> /dev/null || true
            sleep 0.05
        done
    done
    wait
    servers=()
}

# The CPU time of the servers in clock ticks, including finished children: Redis rewrites its log in a child.
ticks() {
    local server stat fields sum=0
    for server in "${servers[@]}"; do
        stat=$(< "/proc/$server/stat")
        # The process name can contain spaces.
        read -ra fields <<< "${stat##*) }"
        sum=$((sum + fields[11] + fields[12] + fields[13] + fields[14]))
    done
    printf '%d\n' "$sum"
}
