# New JSON documents over HTTP, under curl, and CouchDB. Sourced by compare.sh.
# shellcheck shell=bash

# It has `value_bytes` bytes.
document='{"item":"bike","stage":"diagnosed","price":40,"paid":false,"phone":"555-0100","note":"rear brakes."}'
# The documents that the running servers have acknowledged.
documents=0

# put_documents URL CLIENTS REQUESTS: each key is new, because CouchDB needs the revision to replace a document.
put_documents() {
    local begun=$EPOCHREALTIME
    run curl --disable --noproxy '*' --no-progress-meter --parallel --parallel-immediate --parallel-max "$2" \
        --request PUT --header 'Content-Type: application/json' --data "$document" --output /dev/null \
        --write-out '%{time_total} %{http_code}\n' "$1/job-[$((documents + 1))-$((documents + $3))]" > "$data/result"
    per_s=$(calculate '%.1f' "$3 / ($EPOCHREALTIME - $begun)")
    [ "$(grep -c ' 20[014]$' "$data/result")" -eq "$3" ] \
        || fail "a document was rejected with the status $(awk '$2 !~ /20[014]/ { print $2; exit }' "$data/result")"
    p99_ms=$(sort -g "$data/result" | awk "NR == int(($3 - 1) * 0.99) + 1 { print \$1 * 1000 }")
    documents=$((documents + $3))
}

# couch NODE METHOD PATH [BODY]
couch() {
    curl --disable --noproxy '*' --silent --show-error --fail --user bench:bench --request "$2" \
        --header 'Content-Type: application/json' ${4:+--data "$4"} "http://127.0.0.1:$((port + $1))/$3"
}

# start_couchdb NODES: independent servers, as at separate sites. Node 1 replicates to the others.
start_couchdb() {
    local node
    for ((node = 1; node <= $1; node++)); do
        serve_couchdb "$node"
    done
    for ((node = 1; node <= $1; node++)); do
        wait_for couch "$node" GET _replicator
        couch "$node" PUT jobs > /dev/null
        # Like Polyarch's gateway, the database needs no password.
        couch "$node" PUT jobs/_security '{}' > /dev/null
    done
    for ((node = 2; node <= $1; node++)); do
        couch 1 POST _replicate "$(printf '{"source": "%s", "target": "%s", "continuous": true}' \
            "http://127.0.0.1:$((port + 1))/jobs" "http://127.0.0.1:$((port + node))/jobs")" > /dev/null
    done
}

# serve_couchdb NODE
serve_couchdb() {
    local home=$data/$1
    mkdir "$home"
    # Without a node name, Erlang starts no epmd, which would outlive the server. Its schedulers must not spin on cores
    # that other servers need.
    echo '+SDio 16 +Bd -noinput +sbwt none +sbwtdcpu none +sbwtdio none -kernel error_logger silent' > "$home/vm.args"
    cat > "$home/local.ini" << END
[couchdb]
single_node = true
database_dir = $home
view_index_dir = $home
[smoosh]
state_dir = $home
[chttpd]
bind_address = 127.0.0.1
port = $((port + $1))
[replicator]
socket_options = [{keepalive, true}, {nodelay, true}]
[log]
level = warning
[admins]
bench = bench
END
    serve "$1" env HOME="$home" ERL_CRASH_DUMP=/dev/null COUCHDB_ARGS_FILE="$home/vm.args" \
        COUCHDB_INI_FILES="$couchdb_home/etc/default.ini $home/local.ini" "$couchdb_home/bin/couchdb"
}

load_couchdb() { put_documents "http://127.0.0.1:$((port + 1))/jobs" "$2" "$4"; }
settle_couchdb() { wait_for has_all_documents; }

has_all_documents() {
    local node
    for ((node = 1; node <= ${#servers[@]}; node++)); do
        [[ $(couch "$node" GET jobs) == *"\"doc_count\":$documents,"* ]] || return
    done
}
