# shellcheck shell=bash
# One node of POLYARCH_BINARY, for a script that tests a gateway.

# start_node GATEWAY [SETTING]: enters a temporary directory, and runs a node there until the script ends.
# The gateway listens on `$port`.
start_node() {
    work=$(mktemp -d)
    node=
    trap stop_node EXIT
    cd "$work" || return
    port=$("$POLYARCH_BINARY" certs dev --nodes 1 --base-port 0 --dir . --json | jq .base_port)
    printf '[%s]\nlisten = "127.0.0.1:%d"\n%s\n' "$1" "$port" "${2:-}" >> node-1.toml
    mkfifo output
    (
        binary=$POLYARCH_BINARY
        # `start` rejects a variable with this prefix that is no setting.
        unset "${!POLYARCH_@}"
        RUST_LOG=info exec "$binary" start --config node-1.toml > output 2> node.log
    ) &
    node=$!
    # The node prints its first line when all listeners are bound.
    exec 3< output
    read -r -t 60 -u 3
}

stop_node() {
    local status=$?
    if [ -n "$node" ]; then
        kill "$node" || status=1
        wait "$node" || status=1
        if grep panicked "$work/node.log"; then status=1; fi
        [ "$status" -eq 0 ] || tail -n 20 "$work/node.log"
    fi
    rm -rf "$work"
    exit "$status"
}
