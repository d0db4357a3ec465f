# Three nodes of etcd under h2load, over gRPC. Sourced by compare.sh.
# shellcheck shell=bash

start_etcd() {
    local node members=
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

# has_all NODE: a linearizable read, which waits until the node has applied all commits.
has_all() {
    etcdctl --endpoints "http://127.0.0.1:$((port + 10 + $1))" get key
}

# Requests to the leader save a hop.
etcd_leader() {
    etcdctl --endpoints "http://127.0.0.1:$((port + 11))" endpoint status --cluster --write-out json \
        | jq --raw-output '.[] | select(.Status.leader == .Status.header.member_id).Endpoint'
}

# All puts have the same key, because h2load sends one body.
load_etcd() {
    local before
    before=$(revision)
    message "\x0a\x03key\x12\x$(printf %x "$value_bytes")$(value)" > "$data/request"
    rm -f "$data/latencies"
    run h2load --clients "$2" --max-concurrent-streams "$3" --requests "$4" --data "$data/request" \
        --log-file "$data/latencies" --header 'content-type: application/grpc' --header 'te: trailers' \
        "$(etcd_leader)/etcdserverpb.KV/Put" > "$data/result" || fail "h2load failed: $(tail -n 3 "$data/result")"
    # A gRPC error has the HTTP status 200.
    [ "$(revision)" -eq $((before + $4)) ] || fail "etcd did not commit all puts: $(grep '^requests' "$data/result")"
    per_s=$(sed -n 's|^finished in .*, \(.*\) req/s.*|\1|p' "$data/result")
    p99_ms=$(cut -f 3 "$data/latencies" | sort -n | awk "NR == int($4 * 0.99) { print \$1 / 1000 }")
}

settle_etcd() {
    has_all 1 > /dev/null && has_all 2 > /dev/null && has_all 3 > /dev/null
}

revision() {
    etcdctl --endpoints "http://127.0.0.1:$((port + 11))" get key --write-out json | jq .header.revision
}

# message BYTES: a gRPC frame.
message() {
    local bytes
    bytes=$(printf '%b' "$1" | wc -c)
    printf '%b' "\x00\x00\x00\x00\x$(printf %x "$bytes")$1"
}
