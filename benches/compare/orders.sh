# The loads of orders under each system's Node.js client, and MongoDB and PostgreSQL. Sourced by compare.sh.
# shellcheck shell=bash

# The checkout's JavaScript client is compiled for each run, so that it is never older than its source.
compile_client() {
    mkdir "$directory/client"
    cp "$js_client/package.json" "$directory/client"
    ln -s "$js_client/node_modules" "$directory/client"
    run "$js_client/node_modules/.bin/tsc" --project "$js_client" --noCheck --outDir "$directory/client/dist" >&2
}

# Each `start_orders_NAME` starts one server with its default settings, which serves the client on `port` + 1.
start_orders_polyarch() {
    local checkpoint_mib=256 profile=(--profile "$data/client.toml")
    start_nodes 1
    "$polyarch" user add bench --role admin "${profile[@]}" > /dev/null
    token=$("$polyarch" user token bench "${profile[@]}" 2> "$data/token.log") || fail "$(< "$data/token.log")"
}

start_orders_mongodb() {
    mkdir "$data/0"
    serve 0 "$mongodb_home/bin/mongod" --dbpath "$data/0" --bind_ip 127.0.0.1 --port "$((port + 1))" --nounixsocket
    wait_for grep 'Waiting for connections' "$data/0.log"
}

start_orders_postgresql() {
    local account=()
    mkdir "$data/0"
    # PostgreSQL does not run as root.
    if [ "$(id -u)" -eq 0 ]; then
        chown nobody "$data/0"
        account=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups)
    fi
    run "${account[@]}" "$postgresql_home/bin/initdb" --pgdata "$data/0" --username bench --auth trust --locale C \
        --encoding UTF8 > "$data/init.log" 2>&1 || fail "cannot initialize PostgreSQL: $(tail -n 3 "$data/init.log")"
    serve 0 "${account[@]}" "$postgresql_home/bin/postgres" -D "$data/0" -h 127.0.0.1 -p "$((port + 1))" -k '' \
        --max_connections=300
    wait_for grep 'ready to accept connections' "$data/0.log"
}

# measure_orders SYSTEM CLIENTS: the baseline, MongoDB, must come first.
measure_orders() {
    local name=${1%-before} token='' load per_s ratio cpu_us client_cpu_us
    prepare
    "start_orders_$name"
    POLYARCH_TOKEN=$token NODE_PATH=$tools/orders/node_modules run node "$here/compare/orders/main.cjs" "$name" \
        "$((port + 1))" "${servers[0]}" "$2" "$orders" "$seconds" "$directory/client/dist/index.js" > "$data/result" \
        || fail "the loads of orders failed on $1"
    stop
    [ "$1" != mongodb ] || cp "$data/result" "$directory/orders baseline"
    while read -r per_s cpu_us client_cpu_us load; do
        ratio=$(calculate '%.4f' "$per_s / $(sed -n "s/^\([^ ]*\) [^ ]* [^ ]* $load$/\1/p" "$directory/orders baseline")")
        printf '%s, %s: %.1f/s\n' "$load" "$1" "$per_s" >&2
        echo "$per_s $ratio $cpu_us $client_cpu_us" >> "$directory/$1 orders $load"
        [ -z "$results" ] || record_orders "$load" "${labels[$1]}"
    done < "$data/result"
}

# record_orders LOAD LABEL: in the format that report/results.py describes.
record_orders() {
    echo "[$per_s, $ratio, $cpu_us, $client_cpu_us]" | jq --compact-output --arg load "$1" --arg name "$2" '
        {table: "orders", row: [$load, $name], values: {per_s: .[0], ratio: .[1], cpu_us: .[2], client_cpu_us: .[3]}}' \
        >> "$results"
}

orders_table() {
    local load system file
    printf '| load of orders | system | operations/s | relative rate | server CPU, µs | client CPU, µs |\n'
    printf '|---|---|---:|---:|---:|---:|\n'
    while read -r _ _ _ load; do
        for system in "${systems[@]}"; do
            file="$directory/$system orders $load"
            [ -e "$file" ] || continue
            printf '| %s | %s | %s | %s | %s | %s |\n' "$load" "${labels[$system]}" "$(median "$file" 1 %.1f)" \
                "$(median "$file" 2 %.2f)$(range "$file" 2)" "$(median "$file" 3 %.1f)" "$(median "$file" 4 %.1f)"
        done
    done < "$directory/orders baseline"
}
