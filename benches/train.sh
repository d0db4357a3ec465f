#!/usr/bin/env bash
# The loads that train the profile-guided build: Redis, certified, native, HTTP, documents, merge rules, TLS and logins,
# on three nodes and both backends. Needs redis-benchmark, redis-cli and curl. deploy/build-dist.sh runs it.
#
# Usage: benches/train.sh BINARY [PERCENT]    PERCENT scales the number of requests [default: 100]
set -euo pipefail
export LC_ALL=C
# A node would take these as settings.
unset "${!POLYARCH_@}"

here=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source-path=SCRIPTDIR
source "$here/compare/servers.sh"

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 2
}

[[ $# -le 2 && -x ${1-} && ${2-100} =~ ^[1-9][0-9]{0,3}$ ]] || fail 'usage: benches/train.sh BINARY [PERCENT]'
polyarch=$(realpath "$1")
percent=${2-100}

curl=(curl --disable --noproxy '*' --no-progress-meter)
lean='application/json; form=lean'
# In a request, % stands for its number, and @ for the last two digits of that.
order='{"number":%,"customer":"customer-@","phone":"555-0100","stage":"new","created":"2026-01-01T10:00:00Z",'
order+='"currency":"EUR","total":%.25,"visits":1,"paid":false,"coupon":null,"note":"Ring twice, or leave it at Café Noir.",'
order+='"address":{"name":"Ada Lovelace","street":"% Market Street","city":"London","postcode":"N1 9GU"},'
order+='"tags":["web","gift"],"items":[{"sku":"tea","count":2,"price":4.5},{"sku":"cup","count":1,"price":12}]}'
# curl limits a line of its configuration to 100 KiB.
batch_orders=50

# Loads count requests instead of seconds, so that their weights do not depend on the machine.
scaled() {
    echo "$((($1 * percent + 99) / 100))"
}

# client NODE ARGUMENT...
client() {
    "$polyarch" "${@:2}" --profile "$data/client.toml" --node "127.0.0.1:$((port + $1 - 1))"
}

# start_node NODE BACKEND: it serves Redis on `port` + NODE, and HTTP on `port` + 10 + NODE. The HTTP
# gateway of node 2 has TLS.
start_node() {
    local config=$data/node-$1.toml
    {
        printf '\n[redis]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$((port + $1))"
        printf '\n[http]\nlisten = "127.0.0.1:%d"\nanonymous_role = "write"\n' "$((port + 10 + $1))"
        [ "$1" -ne 2 ] || printf 'tls = true\ncert = "gateway.pem"\nkey = "gateway.key"\n'
        printf '\n[storage]\nstate_backend = "%s"\ncheckpoint_log_mib = 16\n' "$2"
    } >> "$config"
    serve "$1" "$polyarch" start --config "$config"
}

start_cluster() {
    local node
    prepare
    "$polyarch" certs dev --quiet --nodes 3 --base-port "$port" --dir "$data"
    "$polyarch" certs gateway --host 127.0.0.1 --dir "$data" > /dev/null
    start_node 1 sled
    start_node 2 sled
    start_node 3 fjall
    for node in 1 2 3; do wait_for grep 'listening on' "$data/$node.log"; done
    wait_for client 1 certify voters 1,2,3
    wait_for client 1 keyspace create redis-1 --kind redis --certified --if-not-exists
    client 1 keyspace create jobs --kind doc --write-concern all > /dev/null
    client 1 user add owner --role admin > /dev/null
    client 1 user add shop --write 'orders*' --write 'redis-*' > /dev/null
    owner_token=$(create_token owner)
    shop_token=$(create_token shop)
}

# create_token USER
create_token() {
    client 1 user token "$1" 2> "$data/token.log" || fail "$(< "$data/token.log")"
}

# resp NODE DATABASE REQUESTS ARGUMENT...: redis-benchmark fails on an error reply.
resp() {
    run redis-benchmark -h 127.0.0.1 -p "$((port + $1))" --dbnum "$2" -n "$(scaled "$3")" -c 16 -r 100000 -d 100 -q \
        "${@:4}" > /dev/null
}

# train_jobs NODE DATABASE JOBS: each node has its own queue, because one that lags would repeat the ids of another.
train_jobs() {
    local hash
    hash=$(redis-cli -p "$((port + $1))" -x script load < "$here/train-job.lua")
    resp "$@" EVALSHA "$hash" 1 "queue:$1:" add '{"number": __rand_int__}'
    resp "$@" EVALSHA "$hash" 1 "queue:$1:" work ''
}

train_redis() {
    resp 1 0 5000 -c 1 -t set,get
    resp 1 0 60000 -c 64 -t set,get
    resp 1 0 150000 -P 16 -t set,get
    resp 1 0 20000 -t incr,lpush,rpop,sadd,hset
    resp 1 0 20000 SET session:__rand_int__ user EX 600
    resp 1 0 20000 ZADD scores __rand_int__ member:__rand_int__
    resp 1 0 2000 ZRANGE scores 0 9 WITHSCORES
    resp 1 0 2000 BZPOPMIN scores 1
    resp 3 0 30000 -P 16 -t set,get
    train_jobs 1 0 10000
    train_jobs 3 0 2000
}

# Node 1 is the leader, and node 2 forwards to it.
train_certified() {
    local node
    for node in 1 2; do
        resp "$node" 1 10000 -c 64 -t set,get
        train_jobs "$node" 1 1500
    done
}

# native WORKLOAD REQUESTS OPTION...
native() {
    run "$polyarch" bench load "$1" --requests "$(scaled "$2")" "${@:3}" --keys "$(scaled 20000)" --warm-up 0 \
        --running --profile "$data/client.toml" > /dev/null
}

train_native() {
    native put 50000 --pipeline 4
    native mixed 50000 --at all
    native mv 5000 --at all
    native certified 10000
}

# api NODE
api() {
    local scheme=http
    [ "$1" -ne 2 ] || scheme=https
    echo "$scheme://127.0.0.1:$((port + 10 + $1))/v1"
}

# http NODE CURL-OPTION...
http() {
    run "${curl[@]}" --fail --fail-early --parallel --parallel-immediate --parallel-max 16 --output /dev/null "${@:2}" \
        "$(api "$1")/keyspaces/jobs/keys/job-$1-[1-$(scaled 5000)]"
}

train_http() {
    local node
    for node in 1 3; do
        http "$node" --request PUT --data '{"item": "bike", "stage": "new", "customer": {"phone": "555-0100"}}'
        http "$node" --request PATCH --data '{"stage": "repaired", "price": 40}'
        http "$node"
    done
}

# call NODE PATH CURL-OPTION...: one request of an administrator. Prints the response.
call() {
    "${curl[@]}" --fail --cacert "$data/ca.pem" --oauth2-bearer "$owner_token" --header "Accept: $lean" "${@:3}" \
        "$(api "$1")/$2"
}

# responds NODE PATH TEXT
responds() {
    [[ $(call "$1" "$2") == *"$3"* ]]
}

# send NODE COUNT PATH [BODY [ACCEPT]]: requests of a user as the clients send them, with a GET if there is no body.
send() {
    local number url request body=${4-} now_ms=$((${EPOCHREALTIME/./} / 1000))
    url=$(api "$1")/$3
    body=${body//\\/\\\\}
    body=${body//\"/\\\"}
    request=$(printf '%s\n' "url = \"$url\"" ${body:+"data = \"$body\""})
    for ((number = 1; number <= $2; number++)); do
        [ "$number" -eq 1 ] || echo next
        fill "$request" "$number"
        printf '%s\n' '' fail 'noproxy = *' 'output = /dev/null' "cacert = \"$data/ca.pem\"" "oauth2-bearer = $shop_token" \
            "header = \"Accept: ${5-$lean}\"" ${body:+'header = "Content-Type: application/json"'}
        [ "$3" = batch ] || continue
        printf 'header = "Idempotency-Key: %08x-%04x-7000-8000-%04x%08x"\n' "$((now_ms >> 16))" "$((now_ms & 0xffff))" \
            "$RANDOM" "$number"
        printf 'header = "%s"\n' "Polyarch-Deciding-Member: $1" 'Polyarch-First-Attempt: true'
    done > "$data/requests"
    run "${curl[@]}" --fail-early --parallel --parallel-immediate --parallel-max 16 --config "$data/requests" \
        || fail "a request of $url has failed"
}

# fill TEXT NUMBER
fill() {
    local text=${1//%/$2}
    printf '%s' "${text//@/$(($2 % 100))}"
}

# edit NODE COUNT KEYSPACE MEMBERS: changes the first COUNT orders, each in its own request.
edit() {
    send "$1" "$2" batch "{\"edits\":[{\"keyspace\":\"$3\",\"key\":\"order-%\",$4}]}"
}

# put_orders NODE COUNT KEYSPACE: puts at least COUNT orders in batches. Each batch has its own prefix.
put_orders() {
    local number edits=()
    for ((number = 1; number <= batch_orders; number++)); do
        edits+=("{\"keyspace\":\"$3\",\"key\":\"batch-%-$number\",\"value\":\"${order//\"/\\\"}\"}")
    done
    send "$1" "$((($2 + batch_orders - 1) / batch_orders))" batch "$(IFS=, && echo "{\"edits\":[${edits[*]}]}")"
}

# read_orders NODE COUNT KEYSPACE: reads the first COUNT orders singly, and several times as many in listings.
read_orders() {
    local listing="keyspaces/$3/keys?values&limit=500&start=batch-@"
    send "$1" "$2" read "{\"keys\":[{\"keyspace\":\"$3\",\"key\":\"order-%\"}]}"
    send "$1" "$((($2 + 3) / 4))" "keyspaces/$3/keys/order-%"
    send "$1" "$((($2 + 199) / 200))" "$listing"
    send "$1" "$((($2 + 199) / 200))" "$listing" '' "$lean; context=false"
}

# Waits until every node has the writes of every node.
settle() {
    local node
    for node in 1 2 3; do
        wait_for client "$node" put jobs "settled-$node" '{}' --write-concern all
    done
}

# follow NAME QUERY: starts a live view on node 1, which ends with that node.
follow() {
    "${curl[@]}" --no-buffer --header 'Accept: text/event-stream; form=lean' \
        "$(api 1)/changes?keyspace=orders&state&$2" > "$data/$1.view" 2>&1 &
    wait_for grep 'event: synced' "$data/$1.view"
}

train_documents() {
    local count
    count=$(scaled 4000)
    client 1 keyspace create orders --kind doc --write-concern all > /dev/null
    put_orders 1 "$(scaled 20000)" orders
    edit 1 "$count" orders "\"value\":\"${order//\"/\\\"}\""
    follow all 'prefix=order-1'
    follow paid 'where=%5B%7B%22path%22:%22/stage%22,%22value%22:%22paid%22%7D%5D'
    edit 1 "$count" orders '"patch":{"stage":"paid"}'
    wait_for grep '"stage":"paid"' "$data/paid.view"
    settle
    edit 3 "$(scaled 1000)" orders '"patch":{"paid":true,"address":{"city":"Paris"}}'
    read_orders 1 "$count" orders
    read_orders 3 "$(scaled 1000)" orders
}

# query NODE COUNT
query() {
    local customer='{"path":"/customer","value":"customer-@"}'
    local large='{"path":"/total","op":"gte","value":20},{"path":"/tags/*","value":"gift"}'
    send "$1" "$2" keyspaces/orders/find "{\"where\":[$customer],\"limit\":20,\"context\":false}"
    send "$1" "$2" keyspaces/orders/find "{\"where\":[$customer,$large],\"sort\":\"/total\",\"reverse\":true,\"limit\":10}"
    send "$1" "$((($2 + 9) / 10))" keyspaces/orders/totals "{\"where\":[$customer],\"sum\":\"/total\",\"by\":\"/stage\"}"
}

train_queries() {
    local node
    query 1 "$(scaled 10)"
    query 3 "$(scaled 4)"
    call 1 keyspaces/orders/indexes --header 'Content-Type: application/json' --data '{"paths":["/customer"]}' > /dev/null
    for node in 1 3; do
        wait_for responds "$node" keyspaces/orders/indexes '"ready"'
    done
    query 1 "$(scaled 300)"
    query 3 "$(scaled 100)"
    edit 1 "$(scaled 2000)" orders '"patch":{"customer":"customer-%"}'
}

# switch_links cut|heal: the links of node 3.
switch_links() {
    client 3 link "$1" 1 > /dev/null
    client 3 link "$1" 2 > /dev/null
}

# Two sites change the same fields while they are cut off. Rules and declared forms merge all fields but `note`.
train_merges() {
    local count assignment node keyspace=orders-merged
    count=$(scaled 1500)
    client 1 keyspace create "$keyspace" --kind doc --require /customer > /dev/null
    client 1 merge define furthest - --sample '"paid"' --sample '"sent"' > /dev/null 2> "$data/rule.log" << 'END' \
        || fail "$(< "$data/rule.log")"
local rank = {new = 1, paid = 2, sent = 3}
local best
for _, candidate in ipairs(candidates) do
  if not rank[candidate.value] then return nil end
  if not best or rank[candidate.value] > rank[best.value] then best = candidate end
end
return best
END
    for assignment in /stage=furthest /visits=max /currency=lww /total=@sum /tags=@set /items=@list:sku /address=@whole; do
        client 1 merge add "$keyspace" "$assignment" > "$data/rule.log" 2>&1 || fail "$(< "$data/rule.log")"
    done
    put_orders 1 "$count" "$keyspace"
    edit 1 "$count" "$keyspace" "\"value\":\"${order//\"/\\\"}\""
    settle
    switch_links cut
    edit 1 "$count" "$keyspace" '"patch":{"stage":"sent","visits":9,"currency":"GBP","note":"Call first.","tags":["web"]}'
    edit 3 "$count" "$keyspace" '"patch":{"stage":"paid","visits":2,"currency":"CHF","note":"No bell.","tags":["sale"]}'
    for node in 1 3; do
        edit "$node" "$count" "$keyspace" '"fields":[{"path":"/total","add":2.5}]'
    done
    switch_links heal
    settle
    responds 3 "keyspaces/$keyspace/keys/order-1" '"conflicts":{"/note"' || fail 'the cut has left no conflict'
    responds 3 "keyspaces/$keyspace/keys/order-1" '"stage":"sent"' || fail 'the rule has not merged the stages'
    for node in 1 3; do
        read_orders "$node" "$count" "$keyspace"
    done
    edit 1 "$count" "$keyspace" '"patch":{"note":"Knock.","address":{"city":"Rome"}}'
}

# Node 2 has TLS. Each login and each run of curl opens a new connection.
train_logins() {
    local login
    echo training-password | client 1 user password shop > /dev/null
    edit 2 "$(scaled 2000)" orders '"patch":{"visits":%}'
    read_orders 2 "$(scaled 2000)" orders
    for ((login = 0; login < $(scaled 20); login++)); do
        run "${curl[@]}" --fail --cacert "$data/ca.pem" --cookie-jar "$data/cookies" --output /dev/null \
            --header 'Content-Type: application/json' --data '{"name":"shop","password":"training-password"}' \
            "$(api 2)/login"
        run "${curl[@]}" --fail --fail-early --cacert "$data/ca.pem" --cookie "$data/cookies" --output /dev/null \
            "$(api 2)/keyspaces/orders/keys/order-[1-$(scaled 50)]"
    done
    resp 1 0 10000 --user shop -a "$shop_token" -t set,get
}

# A process writes its profile when it exits, so a node that is killed would contribute nothing.
stop_cleanly() {
    local server
    kill "${servers[@]}"
    for server in "${servers[@]}"; do
        wait "$server" || fail "a node did not stop cleanly: $(tail -n 2 "$data"/*.log)"
    done
    servers=()
    # The live views.
    wait
}

directory=$(mktemp -d -t polyarch-train-XXXXXX)
data=$directory/data
trap cleanup EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

start_cluster
for load in redis certified native http documents queries merges logins; do
    echo "training: $load" >&2
    "train_$load"
done
stop_cleanly
