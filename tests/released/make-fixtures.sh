#!/usr/bin/env bash
# Writes the archives, openapi.json, schema.toml and the clients' fixtures with release 0.10.0 or later. Run it in a
# checkout of the release, with clients/js built and clients/python installed. Needs curl, faketime, jq, redis-cli,
# GNU tar and Debian's PostgreSQL.
#
# Usage: make-fixtures.sh BINARY OUTPUT_DIRECTORY [BASE_PORT]
#
# Each archive holds a data directory or a backup as `data/`, and `expected.jsonl`: one line for each read command, with
# its arguments and the output of the released binary. The nodes use four UDP and three TCP ports on loopback, from
# BASE_PORT (7401).
#
# The backup of the placement `eu` is `placements/eu/`. In chain.tar.gz, `increment-1/` and `increment-2.tar` continue
# `data/`, and all three cover the placement. A data directory comes with `held.json`: the contexts, cursors and the
# session token that a client holds. It also comes with `device.v8`, the database of an offline store, and with
# `exported.toml`, its complete schema. schema.toml omits the keyspace `unusual`, whose guards a new cluster may reject.
#
# partition.tar.gz has no `expected.jsonl`. It has the data directories `node-1/` and `node-2/` of two members that have
# not yet exchanged their last writes, and `backup/`, a backup of the first.
#
# sites.tar.gz has none either. It has a hub's `data/`, the CA's directory `certs/`, `mirror.sql`, which is a dump of
# the mirror's database, and the invitation of each site:
#
#   shop-07  restricted, with its directory and the certificate of its gateway
#   shop-08  restricted, unused
#   shop-09  restricted, with its directory and the file of its tills
#   shop-10  restricted and revoked, with its directory and the file of its tills
#   shop-11  restricted, unused
#   shop-12  restricted, unused and closed
set -euo pipefail
# The mirror gets a temporary PostgreSQL server.
[ -n "${PG_CLUSTER_CONF_ROOT:-}" ] || exec pg_virtualenv -t -i '--encoding=UTF8 --no-locale' "$0" "$@"

binary=$(realpath "${1:?the path of the released binary}")
mkdir -p "${2:?the output directory}"
output=$(realpath "$2")
clients=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../clients")
port=${3:-7401}
scratch=$(mktemp -d)
trap 'jobs -p | xargs -r kill -KILL; rm -rf "$scratch"' EXIT
# `start` rejects a variable with this prefix that is no setting.
unset "${!POLYARCH_@}"
export POLYARCH_PROFILE=client.toml
pids=()
widest_rule='local best
for _, candidate in ipairs(candidates) do
  if type(candidate.value) ~= "string" then return nil end
  local value = candidate.value
  if not best or #value > #best.value or (#value == #best.value and value > best.value) then best = candidate end
end
return best'
product='{"name": "Tea", "stock": 10, "tags": ["green", "old"], "address": {"street": "Oak", "city": "Paris"},
    "items": [{"id": "a", "qty": 1}, {"id": "b", "qty": 2}]}'

# on NODE ARGUMENT...: runs a client command on one node.
on() { "$binary" "${@:2}" --node "127.0.0.1:$((port + $1 - 1))"; }

# redis NODE ARGUMENT...: runs a Redis command on one node. redis-cli hangs under libfaketime.
redis() { LD_PRELOAD='' redis-cli -e -2 --json --no-auth-warning -p "$((port + $1 - 1))" "${@:2}"; }

# eventually COMMAND...: repeats a command until it succeeds, for at most 30 seconds.
eventually() {
    local deadline=$((SECONDS + 30))
    until "$@"; do
        ((SECONDS < deadline)) || { echo "timed out: $*" >&2; exit 1; }
        sleep 0.05
    done
}

serve() { launch "$1" "$binary" start --config "node-$1.toml"; }

# Creates the cluster of two nodes, which must start together.
serve_pair() {
    spawn 1 "$binary" start --config node-1.toml
    serve 2
    await_listening 1
}

# launch NODE COMMAND...
launch() {
    spawn "$@"
    await_listening "$1"
}

# spawn NODE COMMAND...
spawn() {
    : > "node-$1.out"
    "${@:2}" > "node-$1.out" 2>> "node-$1.log" &
    pids[$1]=$!
}

await_listening() { eventually grep -q '^listening on' "node-$1.out"; }

# stop NODE SIGNAL
stop() {
    kill "-$2" "${pids[$1]}"
    wait "${pids[$1]}" || [ "$2" = KILL ]
}

applied() { on "$1" status --json "${@:2}" | jq -c .applied; }
converged() { [ "$(applied 1 "$@")" = "$(applied 2 "$@")" ]; }

# write_all_kinds PREFIX: writes to every keyspace on both sides of a partition, then resolves some of the conflicts.
write_all_kinds() {
    local node key
    on 1 put lww "$1/plain" 'no conflict'
    printf '\0\377' | on 1 put lww "$1/binary" -
    on 1 put mv "$1/empty" ''
    on 1 put mv "$1/deleted" gone
    on 1 delete mv "$1/deleted"
    on 1 add set "$1/tags" kept removed
    on 1 increment counter "$1/reset" 100
    eventually converged
    on 1 link cut 2
    for node in 1 2; do
        for key in open resolved; do
            on "$node" put lww "$1/$key" "from $node"
            on "$node" put mv "$1/$key" "from $node"
            on "$node" put doc "$1/$key" "{\"title\": \"from $node\", \"score\": $node, \"only\": {\"$node\": true}}"
        done
        on "$node" put doc "$1/ruled" "{\"label\": \"$(seq -s '' "$((3 - node))")\"}"
        on "$node" put mv "$1/benign" same
        on "$node" add set "$1/tags" "from $node"
        on "$node" increment counter "$1/sum" "$node"
    done
    on 1 remove set "$1/tags" removed
    on 1 delete counter "$1/reset"
    on 2 increment counter "$1/reset" 7
    on 1 link heal 2
    eventually converged
    on 1 put lww "$1/resolved" resolved
    on 1 put mv "$1/benign" resolved
    # The claim is released because an active claim would change the listing when it expires.
    on 1 conflicts claim "mv/$1/open"
    on 1 conflicts release "mv/$1/open"
    on 1 conflicts resolve "mv/$1/resolved" --value resolved --replace
    on 2 conflicts resolve "doc/$1/resolved" --field /title --value resolved --replace
    eventually converged
}

# write_redis PREFIX: writes every Redis type on both sides of a partition, with deadlines in 2100.
write_redis() {
    local node
    redis 1 SET "$1:string" text PXAT 4102444800000
    redis 1 SET "$1:persisted" text PXAT 4102444800000
    redis 1 INCRBY "$1:counter" 10
    redis 1 PEXPIREAT "$1:counter" 4102444800001
    redis 1 HSET "$1:hash" kept 1 removed 2
    redis 1 SADD "$1:set" kept removed
    redis 2 INCRBY "$1:reset" 15
    eventually converged
    on 1 link cut 2
    for node in 1 2; do
        redis "$node" SET "$1:conflict" "from $node"
        redis "$node" INCRBY "$1:counter" "$node"
        redis "$node" HSET "$1:hash" conflict "from $node"
        redis "$node" HINCRBY "$1:hash" sum "$node"
        redis "$node" PEXPIREAT "$1:hash" "410244480000$node"
        redis "$node" SADD "$1:set" "from $node"
    done
    redis 1 PERSIST "$1:persisted"
    redis 1 HDEL "$1:hash" removed
    redis 1 SREM "$1:set" removed
    redis 1 DEL "$1:reset"
    redis 2 INCR "$1:reset"
    redis 1 SET "$1:types" string
    redis 2 HSET "$1:types" field value
    on 1 link heal 2
    eventually converged
}

# add_to_each_type NODE DATABASE PREFIX: writes one key of every Redis type.
add_to_each_type() {
    local run=(redis "$1" -n "$2")
    "${run[@]}" SET "$3:text" "from $1" PXAT 4102444800000
    "${run[@]}" INCRBY "$3:integer" "$1"
    "${run[@]}" INCRBYFLOAT "$3:float" "$1.25"
    "${run[@]}" SETBIT "$3:bitmap" "${1}0" 1
    "${run[@]}" PFADD "$3:hyperloglog" both "from $1"
    "${run[@]}" HSET "$3:fields" "field $1" value
    "${run[@]}" HINCRBYFLOAT "$3:fields" float "$1.5"
    "${run[@]}" SADD "$3:members" "from $1"
    "${run[@]}" RPUSH "$3:list" "tail $1"
    "${run[@]}" LPUSH "$3:list" popped "head $1" popped
    "${run[@]}" LPOP "$3:list"
    "${run[@]}" PEXPIREAT "$3:list" "410244480000$1"
    "${run[@]}" ZADD "$3:zset" "$1" "from $1" "$1" conflict 9 removed
    "${run[@]}" ZINCRBY "$3:zset" 0.5 sum
    "${run[@]}" ZREM "$3:zset" removed
    "${run[@]}" XADD "$3:stream" '*' from "$1"
    "${run[@]}" XREADGROUP GROUP workers "worker-$1" STREAMS "$3:stream" '>'
}

# create_stream DATABASE PREFIX: the group has one acknowledged entry, and another entry is deleted.
create_stream() {
    local run=(redis 1 -n "$1")
    "${run[@]}" XGROUP CREATE "$2:stream" workers 0 MKSTREAM
    "${run[@]}" XADD "$2:stream" 1-1 state acknowledged
    "${run[@]}" XADD "$2:stream" 1-2 state deleted
    "${run[@]}" XDEL "$2:stream" 1-2
    "${run[@]}" XREADGROUP GROUP workers first STREAMS "$2:stream" '>'
    "${run[@]}" XACK "$2:stream" workers 1-1
}

# write_databases PREFIX: database 0 is active-active and is written during a partition. Database 1 is certified.
write_databases() {
    local node
    create_stream 0 "$1"
    eventually converged
    on 1 link cut 2
    for node in 1 2; do add_to_each_type "$node" 0 "$1"; done
    on 1 link heal 2
    eventually converged
    eventually redis 1 -n 1 DBSIZE
    create_stream 1 "$1"
    for node in 1 2; do add_to_each_type "$node" 1 "$1"; done
    # The receipt of the last batch has this reply.
    redis 1 -n 1 INCRBY "$1:receipt" 4242
}

is_holder() { on "$1" status --json --placement eu | jq -e '.status == "active"'; }

create_placement() {
    on 1 placement create eu
    on 1 keyspace create local --kind mv --placement eu
    on 1 user add till --write 'redis-*' --placement eu
    on 1 user token till --placement eu > till.token
    eventually is_holder 2
}

# write_placement PREFIX: writes siblings and a Redis key that only the placement has.
write_placement() {
    local node
    for node in 1 2; do on "$node" put local "$1/open" "from $node" --nothing-seen --placement eu; done
    redis 1 --user till@eu --pass "$(cat till.token)" RPUSH "$1:list" 'in the placement'
    eventually converged --placement eu
}

# write_coordinated PREFIX: writes a user, an owned key with a sequence id, a key with a deadline and a certified key.
write_coordinated() {
    on 1 user add "$1" --read "redis-0:$1:" --write orders
    on 1 user token "$1" > "$1.token"
    on 1 insert orders "{\"written\": \"$1\"}"
    on 1 put lww "$1/expiring" value --ttl 36500d
    on 1 put accounts "$1" 100 --if-absent --timeout 30s
}

# create_shop [OPTION...]: creates a keyspace with every declared form, required fields and indexes.
create_shop() {
    on 1 keyspace create shop --kind doc --require /name --require '/items/*/id' "$@"
    on 1 put shop unconverted '{"name": "Jam", "stock": 1, "tags": ["b", "a"], "items": [{"id": "a", "qty": 1}]}' "$@"
    on 1 merge set shop /stock=@sum /tags=@set /items=@list:id '/items/*/qty=@sum' /address=@whole /site=prefer:1 "$@"
    on 1 index add shop /name /stock "$@"
    on 1 index add shop '/tags/*' "$@"
}

# edit NODE KEY FILTER [OPTION...]: changes a document of `shop` with jq, and writes it with the context of its read.
edit() {
    local context
    context=$(on "$1" get shop "$2" --json "${@:4}" | jq -r .context)
    on "$1" get shop "$2" "${@:4}" | jq "$3" | on "$1" put shop "$2" - --context "$context" "${@:4}"
}

# write_shop PREFIX [OPTION...]: edits every declared form on both sides of a partition, and leaves two remnants.
write_shop() {
    local node key options=("${@:2}")
    for key in merged counted remnant item-remnant form; do on 1 put shop "$1/$key" "$product" "${options[@]}"; done
    on 1 put shop "$1/expiring" "$product" --ttl 36500d "${options[@]}"
    eventually converged "${options[@]}"
    on 1 link cut 2 "${options[@]}"
    for node in 1 2; do
        edit "$node" "$1/merged" ".stock -= $node | .items[0].qty += $node | .tags += [\"from $node\"] | .site = $node" \
            "${options[@]}"
        on "$node" increment shop "$1/expiring" "0.$node" --field /stock "${options[@]}"
    done
    edit 1 "$1/merged" '.tags -= ["old"] | .items |= reverse | .address.street = "Elm"' "${options[@]}"
    edit 2 "$1/merged" '.items += [{id: 3, qty: 3}] | .address.city = "Rome"' "${options[@]}"
    on 1 patch shop "$1/counted" '{"stock": 50}' "${options[@]}"
    on 2 increment shop "$1/counted" -1 --field /stock "${options[@]}"
    on 1 delete shop "$1/remnant" "${options[@]}"
    edit 2 "$1/remnant" '.price = 2 | .stock -= 1' "${options[@]}"
    edit 1 "$1/item-remnant" 'del(.items[0])' "${options[@]}"
    edit 2 "$1/item-remnant" '.items[0].note = "gift"' "${options[@]}"
    on 1 link heal 2 "${options[@]}"
    eventually converged "${options[@]}"
}

# write_payments PREFIX: the values sort differently with their types than as strings.
write_payments() {
    on 1 put payments "$1/1" '{"payer": "Émile", "amount": "9.99", "paid": "2026-03-01T00:30:00+01:00", "parts": "10"}'
    on 1 put payments "$1/2" '{"payer": "Zoe", "amount": "12.00", "paid": "2026-03-01", "parts": 9, "open": true}'
    on 1 put payments "$1/3" '{"payer": "ada", "amount": 10, "paid": "2026-02-28T20:00:00-05:00", "code": "007"}'
}

create_payments() {
    on 1 keyspace create payments --kind doc
    on 1 put payments mistyped '{"amount": "unknown"}'
    on 1 keyspace type payments /payer=text /amount=number /paid=time /parts=integer /open=boolean /code=string
    on 1 index add payments /paid
}

# `invoices` has a history, and guards with every key. The user `max` is exempt from them.
create_invoices() {
    on 1 schema apply - << 'END'
[keyspaces.invoices]
kind = "doc"
fields."/total" = { type = "number" }
fields."/reminders" = { merge = "sum" }
history = { into = "invoice-history", keep = "36500d" }
guards.paid-is-final = { when = ["/stage=paid"], protect = ["/total"], except = ["managers"] }
guards.true-author = { protect = ["/author"], becomes = ["/author!={sub}"], except = ["managers"] }
END
    on 1 user add max --write invoices
    on 1 user grant max --group managers
}

# write_invoices PREFIX: the history gets concurrent writes, an addition, a large value, and entries of four kinds.
write_invoices() {
    local node
    on 1 put invoices "$1/paid" '{"stage": "paid", "total": "90.00"}'
    on 1 put invoices "$1/deleted" "$(jq -nc '{note: ("large" * 300)}')"
    on 1 expire invoices "$1/deleted" 36500d
    on 1 delete invoices "$1/deleted"
    eventually converged
    for node in 1 2; do on "$node" put invoices "$1/open" "{\"total\": $node}" --nothing-seen; done
    eventually converged
    on 2 conflicts resolve "invoices/$1/open" --field /total --value 3 --replace
    on 2 increment invoices "$1/paid" 1 --field /reminders
    eventually converged
}

# The guards of `tickets` have `allow`, `on`, `each` and expressions.
create_tickets() {
    on 1 schema apply - << 'END'
[keyspaces.tickets]
kind = "doc"
fields."/items" = { merge = "list:id" }
fields."/notes" = { merge = "list:id" }

[keyspaces.tickets.guards]
start-as-new = { on = ["create"], becomes = ["/stage none-of new"] }
closed-keeps-all = { on = ["update"], when = ["/stage=closed"], allow = ["/rating"], except = ["managers"] }
notes-stay = { each = "/notes/*", on = ["update", "delete"] }
true-author = { each = "/notes/*", on = ["create"], becomes = ["/notes/*/author none-of {sub}"] }
large-orders = { on = ["update"], becomes = ["/items has (/sku=tea and /qty>9) or /total>500"], except = ["managers"] }
END
    on 1 put tickets closed '{"stage": "closed"}'
    on 1 put tickets open '{"stage": "new", "notes": [{"id": "a", "author": "max"}]}'
}

# Each condition has a bare value that looks like a mistake, and is compared as text. Its first guard rejects the
# creation of a matching document with `"new": NAME`, and its second the delete of one with `"old": NAME`.
create_unusual_guards() {
    jq -nr '"[keyspaces.unusual]", "kind = \"doc\"", (inputs | capture("(?<name>[^ ]+) (?<text>.*)") |
        "guards.new-\(.name) = { on = [\"create\"], becomes = \(["/new=\(.name)", .text]) }",
        "guards.old-\(.name) = { on = [\"delete\"], when = \(["/old=\(.name)", .text]) }")' -R << 'END' |
empty /note!=
or /stage!=new or paid
space /city!=North York
space-in-list /city none-of North York
quotes /a='x'
parentheses /tag none-of (a,b)
two-paths /a=b /c=d
comma /stage!=new,paid
capital /open=True
wildcard /sku=tea*
in-expression /a='x' or /city=North York
in-element /items has (/sku='x' and /city=North York)
END
        on 1 schema apply -
}

# No write without a context replaces a sibling of `carts`.
create_strict() {
    on 1 keyspace create carts --kind mv --strict
    on 1 put carts ada tea
    on 1 put carts ada milk
    on 1 keyspace create profiles --kind doc
    on 1 keyspace strict profiles
}

# `parcels` is the keyspace of a model, so its removals leave tombstones.
create_removable() {
    on 1 keyspace create sessions --kind lww
    on 1 keyspace create offers --kind mv
    on 1 keyspace create visits --kind counter
    on 1 user add installer --role admin
    python3 - "http://127.0.0.1:$((port + 2))" "$(on 1 user token installer)" << 'END'
import sys, polyarch
from pydantic import BaseModel, Field

class Payment(BaseModel):
    ref: str = ""
    paid: bool = False

class Item(BaseModel):
    id: str
    qty: int = 1
    note: str = ""

class Parcel(BaseModel):
    title: str
    city: str = ""
    scans: int = Field(0, json_schema_extra={"x-merge": "sum"})
    pay: Payment | None = None
    items: list[Item] = Field([], json_schema_extra={"x-merge": "list:id"})

polyarch.connect(sys.argv[1], token=sys.argv[2]).ensure("parcels", Parcel)
END
}

# write_before_cut PREFIX: writes the documents that node 1 will remove, and the values that expire after 25 seconds.
write_before_cut() {
    local key parcel='{"title": "Tea", "city": "Paris", "scans": 1, "pay": {"ref": "a", "paid": true},
        "items": [{"id": "a", "qty": 1, "note": ""}, {"id": "b", "qty": 2, "note": ""}]}'
    for key in deleted object element recreated unedited; do on 1 put parcels "$1/$key" "$parcel"; done
    for key in expired renewed rewritten; do on 1 put parcels "$1/$key" "$parcel" --ttl 25s; done
    for key in expired renewed persisted twice rewritten; do on 1 put sessions "$1/$key" old --ttl 25s; done
    for key in replaced rewritten; do on 1 put offers "$1/$key" old --ttl 25s; done
    redis 1 SET "$1:expired" old EX 25
    redis 1 SET "$1:twice" old EX 25
    redis 1 HSET "$1:rewritten" old 1 sum 0
    redis 1 HINCRBY "$1:rewritten" sum 5
    redis 1 EXPIRE "$1:rewritten" 25
}

# renew_in_time PREFIX: node 2 renews values before their deadline. Both nodes renew `twice`, to different deadlines.
renew_in_time() {
    local key
    for key in renewed rewritten; do
        on 2 expire parcels "$1/$key" 36500d
        on 2 expire sessions "$1/$key" 36500d
    done
    on 2 persist sessions "$1/persisted"
    on 2 expire offers "$1/rewritten" 36500d
    on 2 expire sessions "$1/twice" 36500d
    on 1 expire sessions "$1/twice" 30000d
    redis 2 PEXPIREAT "$1:twice" 4102444800002
    redis 1 PEXPIREAT "$1:twice" 4102444800001
    [ "$(redis 2 PEXPIREAT "$1:rewritten" 4102444800000)" = 1 ]
    on 2 patch parcels "$1/expired" '{"title": "Mate"}'
}

has_expired() { [ "$(redis 1 EXISTS "$1:rewritten")" = 0 ]; }

# write_after_expiry PREFIX: node 1 writes keys that it finds expired, and removes what node 2 edits.
write_after_expiry() {
    local key
    eventually has_expired "$1"
    on 1 put sessions "$1/rewritten" new
    for key in replaced rewritten; do on 1 put offers "$1/$key" new; done
    on 1 put parcels "$1/rewritten" '{"title": "Tea", "scans": 2}'
    redis 1 HSET "$1:rewritten" new 2
    redis 1 HINCRBY "$1:rewritten" sum 2
    for key in deleted recreated unedited; do on 1 delete parcels "$1/$key"; done
    on 1 put parcels "$1/recreated" '{"title": "Jam"}'
    on 1 patch parcels "$1/object" '{"pay": null}'
    on 1 patch parcels "$1/element" '{"items": [{"id": "b", "qty": 2, "note": ""}]}'
    on 2 patch parcels "$1/deleted" '{"title": "Mate"}'
    for key in object recreated; do on 2 patch parcels "$1/$key" '{"pay": {"ref": "b"}}'; done
    on 2 patch parcels "$1/element" '{"items": [{"id": "a", "qty": 5, "note": ""}, {"id": "b", "qty": 2, "note": ""}]}'
}

# write_removals PREFIX: makes those writes during a partition.
write_removals() {
    eventually converged
    write_before_cut "$1"
    eventually converged
    on 1 link cut 2
    renew_in_time "$1"
    write_after_expiry "$1"
    on 1 link heal 2
    eventually converged
}

# once PREFIX NAME ARGUMENT...: makes a write with an idempotency key, and stores that key and the GTID in `sessions`.
once() {
    local key
    key=$("$binary" id next --scheme uuid7)
    on 1 "${@:3}" --idempotency-key "$key" --json --timeout 30s |
        jq -c --arg key "$key" '{$key, gtid}' | on 1 put sessions "receipts/$1/$2" -
}

# write_receipts PREFIX: later writes have changed each key, so a write that is applied again would show.
write_receipts() {
    once "$1" increment increment visits "$1" 5
    once "$1" put put offers "$1/once" first --ttl 36500d --if-absent --local
    once "$1" delete delete offers "$1/once"
    on 1 put offers "$1/once" last
    on 1 put parcels "$1/once" '{"title": "Tea"}'
    once "$1" patch patch parcels "$1/once" '{"city": "Oslo"}'
    once "$1" sum increment parcels "$1/once" 3 --field /scans
    on 1 patch parcels "$1/once" '{"city": "Rome"}'
}

# Only a keyspace with 1,000 index entries gets a file in index-cache/.
create_readings() {
    on 1 keyspace create readings --kind doc
    jq -nc 'range(1010) | {id: ., n: .}' | on 1 import readings - --key-field id
    on 1 index add readings /n
    eventually compgen -G 'data/node-1/index-cache/*.idx'
}

# These writes are too few for a new index cache, so the file is outdated.
write_readings() {
    on 1 delete readings 0
    on 1 patch readings 1 '{"n": 7}'
    on 1 patch readings 9 '{"n": 1}'
}

# The clients store their texts and the offline database. The texts of the last call belong to sled.tar.gz.
run_clients() {
    local url=http://127.0.0.1:$((port + 2))
    on 1 keyspace create marks --kind lww
    on 1 user add ada --write shop --write invoices --write marks:ada/
    node "$clients/js/test/freeze.js" "$url" "$(on 1 user token ada)" > "$output/javascript-stored.json"
    python3 - "$url" > "$output/python-stored.json" << 'END'
import json, sys, polyarch
db = polyarch.connect(sys.argv[1])
shop = db.documents("shop")
views = {"view": shop.live(where={"name": "Tea"}), "top": shop.live("device/", sort="-stock", limit=2)}
stored = {name: next(view).to_json() for name, view in views.items()}
stored["invoice"] = db.documents("invoices").get("tail/paid").to_json()
print(json.dumps({"document": shop.get("tea").to_json(), **stored}, indent=2))
END
}

# api PATH [CURL OPTION...]: sends node 1 a request about a keyspace.
api() { curl -sSf --noproxy '*' "http://127.0.0.1:$((port + 2))/v1/keyspaces/$1" "${@:2}"; }

has_cursor() { jq -se 'any(.cursor)' "$1"; }

# A watch starts at the present, so only a write after its start gives it a cursor.
is_watched() {
    on 1 patch shop unconverted '{"watched": true}'
    sleep 1
    has_cursor changes.jsonl
}

# Writes held.json. One write of `tail/form` follows the context and the cursors of the watches.
hold_client_state() {
    local watchers=() query='{"where": [{"path": "/name", "value": "Tea"}], "sort": "/stock", "limit": 3}'
    "$binary" watch shop --json > changes.jsonl &
    watchers+=($!)
    eventually is_watched
    "$binary" watch shop --state --where /name=Tea --json > state.jsonl &
    watchers+=($!)
    eventually grep -q '"synced"' state.jsonl
    kill "${watchers[@]}"
    wait "${watchers[@]}" || true
    on 1 get shop tail/form --json > form.json
    edit 1 tail/form '.stock -= 3 | .tags += ["later"]'
    api shop/find --json "$query" | jq "$query + {after: .next}" > query.json
    api shop/find --json @query.json > page.json
    for query in '"/paid"' '"/amount"' '"/payer", "order": ["-/amount"]'; do
        query="{\"sort\": $query, \"limit\": 3}"
        query=$(api payments/find --json "$query" | jq "$query + {after: .next}")
        api payments/find --json "$query" | jq "{query: $query, page: .items}"
    done > payments.json
    jq -n --slurpfile form form.json --slurpfile changes changes.jsonl --slurpfile state state.jsonl \
        --slurpfile query query.json --slurpfile page page.json --slurpfile payments payments.json \
        --argjson document "$product" '{
            $document, context: $form[0].context, token: $form[0].token, query: $query[0], page: $page[0].items,
            watch_cursor: $changes[-1].cursor, state_cursor: ($state | map(.cursor // empty) | last), $payments
        }' > held.json
}

# An SSTable needs 2 MiB of resolved conflicts in one checkpoint, in runs shorter than 8 KiB.
write_sstable() {
    local side
    for side in a b resolved; do
        jq -nc --arg side "$side" 'range(400) | {op: "put", keyspace: "mv", key: "bulk/\(.)"} +
            if $side == "resolved" then {value: $side} else {value: ("\(.)" + $side * 3000), nothing_seen: true} end' |
            on 1 batch -
    done
}

# record ARGUMENT...: prints one line of expected.jsonl. Session tokens change with every restart.
record() { on 1 "$@" | jq -sc '{arguments: $ARGS.positional, output: map(del(.token))}' --args -- "$@"; }

record_redis() {
    redis 1 "$@" | jq -sc '{arguments: $ARGS.positional, output: .}' --args -- redis-cli "$@"
}

record_redis_keys() {
    local key
    for key in string persisted counter reset conflict; do record_redis GET "$1:$key"; done
    for key in hash types; do record_redis HGETALL "$1:$key"; done
    for key in string persisted counter reset hash set; do record_redis PEXPIRETIME "$1:$key"; done
    record_redis SMEMBERS "$1:set"
    # The user's token still logs in, and its grant still limits the keys.
    record_redis --user "$1" --pass "$(cat "$1.token")" KEYS '*'
}

# record_each_type DATABASE PREFIX
record_each_type() {
    local key run=(record_redis -n "$1")
    for key in text integer float; do "${run[@]}" GET "$2:$key"; done
    for key in text list; do "${run[@]}" PEXPIRETIME "$2:$key"; done
    "${run[@]}" BITCOUNT "$2:bitmap"
    "${run[@]}" BITPOS "$2:bitmap" 1
    "${run[@]}" PFCOUNT "$2:hyperloglog"
    "${run[@]}" HGETALL "$2:fields"
    "${run[@]}" SMEMBERS "$2:members"
    "${run[@]}" LRANGE "$2:list" 0 -1
    "${run[@]}" ZRANGE "$2:zset" 0 -1 WITHSCORES
    "${run[@]}" XRANGE "$2:stream" - +
    "${run[@]}" XINFO GROUPS "$2:stream"
    "${run[@]}" XPENDING "$2:stream" workers
}

# record_shop [OPTION...]
record_shop() {
    record scan shop --json "$@"
    record keyspace require shop --json "$@"
    record get shop tail/item-remnant --json "$@"
    record explain shop tail/merged --json "$@"
    record find shop /name=Tea --sort /stock --json "$@"
    record report shop '/tags/*=old' --sum /stock --by /name --json "$@"
}

record_all() {
    local key keyspace kind prefix
    eventually redis 1 -n 1 DBSIZE >&2
    eventually is_holder 1 >&2
    record keyspace list --json
    for kind in lww mv doc set counter; do record scan "$kind" --json; done
    for prefix in checkpointed tail; do
        record explain doc "$prefix/open" --json
        record get doc "$prefix/ruled" --json
        record get set "$prefix/tags" --json
        for key in paid open deleted; do record history invoices "$prefix/$key" --json; done
        record_redis_keys "$prefix"
        record_each_type 0 "$prefix"
        record_each_type 1 "$prefix"
        record_redis --user till@eu --pass "$(cat till.token)" LRANGE "$prefix:list" 0 -1
    done
    record_redis -n 1 GET converted
    record keyspace limit redis-2 --json
    record keyspace list --json --placement eu
    record scan local --json --placement eu
    record conflicts list --all --placement eu
    record_shop
    record_shop --placement eu
    record keyspace type payments --json
    record find payments '/paid<2026-03-01' /payer=emile --json
    record find payments --sort -/parts,/payer --skip 1 --fields /payer --json
    record report payments '/amount>0' --sum /amount --by /payer --json
    record find payments '/amount mistyped' --json
    record guard list invoices --json
    record guard list tickets --json
    record keyspace history invoices --json
    record find invoice-history /by=ada --json
    for keyspace in carts sessions offers parcels visits; do record scan "$keyspace" --json; done
    for keyspace in sessions offers parcels; do record export "$keyspace"; done
    record scan orders --json
    record scan accounts --stale --json
    record ranges list orders --json
    record user list --json
    record merge show widest --json
    record conflicts list --all
}

# pack NAME DIRECTORY: archives a directory together with expected.jsonl.
pack() {
    "$binary" verify "$2" >&2
    mkdir -p "$1"
    mv expected.jsonl "$1"
    mv "$2" "$1/data"
    archive "$1"
}

archive() { tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner -c . | gzip -9n > "$output/$1.tar.gz"; }

# configure_storage NODE BACKEND CHECKPOINT_LOG_MIB
configure_storage() {
    printf '%s\n' '[storage]' "state_backend = '$2'" 'segment_mib = 1' "checkpoint_log_mib = $3" \
        'log_retention = "all"' >> "node-$1.toml"
}

# prepare_pair DIRECTORY: writes the files of two nodes, and changes to that directory.
prepare_pair() {
    local node
    "$binary" certs dev --nodes 2 --base-port "$port" --dir "$scratch/$1" --quiet
    cd "$scratch/$1"
    for node in 1 2; do
        "$binary" certs node --server-id "$node" --placement eu --overwrite --dir .
        printf '%s\n' '[redis]' "listen = '127.0.0.1:$((port + node - 1))'" 'anonymous_role = "write"' \
            >> "node-$node.toml"
    done
    printf '%s\n' '[http]' "listen = '127.0.0.1:$((port + 2))'" 'anonymous_role = "read"' >> node-1.toml
}

make_data_directory() {
    prepare_pair "$1"
    configure_storage 1 "$1" 3
    serve_pair
    curl -sSf --noproxy '*' "http://127.0.0.1:$((port + 2))/v1/openapi.json" | jq -c . > "$output/openapi.json"
    for kind in lww mv doc set counter; do on 1 keyspace create "$kind" --kind "$kind"; done
    on 1 merge define widest - --sample '"a"' --sample '"ab"' <<< "$widest_rule"
    on 1 merge set doc /score=max /label=widest
    on 1 keyspace create orders --kind doc --id-span 1000
    on 1 ranges set orders --integer 1-1000=1 5001-6000=1
    on 1 certify voters 1,2 --timeout 30s
    on 1 keyspace create accounts --kind lww --certified --timeout 30s
    redis 1 -n 1 SET converted 'written before the conversion'
    on 1 keyspace certify redis-1 --timeout 60s
    redis 1 -n 2 SET cached value
    on 1 keyspace limit redis-2 1GiB
    create_placement
    create_shop
    create_shop --placement eu
    create_payments
    create_invoices
    create_tickets
    create_unusual_guards
    create_strict
    create_removable
    create_readings
    on 1 user block jwt:mallory
    write_removals checkpointed
    write_receipts checkpointed
    write_invoices checkpointed
    write_payments checkpointed
    write_shop checkpointed
    write_all_kinds checkpointed
    write_redis checkpointed
    write_databases checkpointed
    write_placement checkpointed
    write_coordinated checkpointed
    write_sstable
    # This value takes the log past checkpoint_log_mib. All later writes are in the log only.
    jq -nj '"large" * 180000' | on 1 put lww checkpointed/large -
    eventually test -e data/node-1/checkpoint.toml
    stop 1 TERM
    serve 1
    write_removals tail
    write_receipts tail
    write_all_kinds tail
    write_redis tail
    write_databases tail
    write_placement tail
    write_coordinated tail
    write_payments tail
    write_invoices tail
    write_shop tail
    write_shop tail --placement eu
    on 1 certify voters 1 --timeout 30s
    # Without other members, a node that opens the fixture dials none of the addresses stored in it.
    on 1 node drain 2 --placement eu
    on 1 node remove 2 --placement eu
    # The root learns of that removal a moment later.
    eventually on 1 node drain 2
    stop 2 TERM
    on 1 node remove 2
    run_clients
    write_readings
    hold_client_state
    on 1 keyspace list --json | jq -r '.name | select(. != "unusual")' |
        xargs "$binary" schema export > "$output/schema.toml"
    mkdir "$1"
    on 1 schema export > "$1/exported.toml"
    mv held.json device.v8 "$1"
    record_all > expected.jsonl
    # A backup has no audit trail.
    for action in user rule link; do record audit --action "$action" --json; done >> expected.jsonl
    stop 1 KILL
    # make_backup continues from the original.
    cp -a data/node-1 copy
    pack "$1" copy
}

# A backup has a log tail only if a write arrives while the node scans its records.
backup_has_log_tail() {
    rm -rf saved
    for _ in 1 2 3 4 5; do on 1 increment counter during-backup 1; done &
    on 1 backup saved --except-placement eu
    wait $!
    ! grep -qx 'write_sets = 0' saved/manifest.toml
}

make_backup() {
    serve 1
    eventually backup_has_log_tail
    mkdir -p backup/placements
    eventually is_holder 1
    on 1 backup backup/placements/eu --placement eu
    stop 1 TERM
    rm -r data/node-1
    "$binary" restore saved --except-placement eu --config node-1.toml
    "$binary" restore backup/placements/eu --placement eu --config node-1.toml
    serve 1
    # A backup has no Raft log.
    on 1 certify voters 1 --new-group --timeout 30s
    record_all > expected.jsonl
    stop 1 TERM
    pack backup saved
}

# write_increment NAME: changes the root and the placement.
write_increment() {
    on 1 put lww "$1" "in $1"
    on 1 patch doc tail/ruled "{\"$1\": true}"
    on 1 increment counter tail/sum 10
    edit 1 tail/counted ".stock += 1 | .tags += [\"$1\"]"
    on 1 put local "$1" "in $1" --placement eu
}

make_chain() {
    serve 1
    eventually is_holder 1
    mkdir chain
    on 1 backup full
    write_increment first
    on 1 backup chain/increment-1 --since full
    write_increment second
    on 1 delete lww first
    on 1 backup - --since chain/increment-1 > chain/increment-2.tar
    record_all > expected.jsonl
    stop 1 TERM
    pack chain full
}

# Sets the clock of this shell's commands to 2020. What they give a short lifetime has therefore expired from the start,
# and a test that passes cannot begin to fail later.
go_to_2020() {
    LD_PRELOAD=$(faketime -m now printenv LD_PRELOAD)
    export LD_PRELOAD FAKETIME=$((1577836800 - EPOCHSECONDS)) FAKETIME_DONT_FAKE_MONOTONIC=1
}

# write_lapsed PREFIX: node 2 edits a document without its deadline, from which reads derive a tombstone.
write_lapsed() {
    on 1 expire parcels "$1/lapsed" 1s
    on 2 patch parcels "$1/lapsed" '{"title": "Mate"}'
}

# The sweeper waits for the absent member, so the directories keep their tombstones and their expired values.
make_partition() (
    trap 'jobs -p | xargs -r kill -KILL' EXIT
    go_to_2020
    prepare_pair pair
    configure_storage 1 sled 1
    configure_storage 2 fjall 1
    # A node that opens the fixture then dials only the peers that it is given.
    export POLYARCH_ADVERTISE=none
    serve_pair
    create_removable
    write_receipts checkpointed
    for prefix in checkpointed tail; do on 1 put parcels "$prefix/lapsed" '{"title": "Tea", "city": "Paris"}'; done
    for prefix in checkpointed tail; do write_before_cut "$prefix"; done
    eventually converged
    on 1 link cut 2
    for prefix in checkpointed tail; do renew_in_time "$prefix"; done
    write_lapsed checkpointed
    write_after_expiry checkpointed
    for node in 1 2; do
        jq -nj '"x" * 1048576' | on "$node" put sessions "filler-$node" -
        eventually test -e "data/node-$node/checkpoint.toml"
    done
    write_lapsed tail
    write_after_expiry tail
    write_receipts tail
    mkdir partition
    on 1 backup partition/backup --allow-partial
    for node in 1 2; do stop "$node" KILL; done
    find data -name peer-addresses -delete
    mv data/node-1 data/node-2 partition
    archive partition
)

# order NODE KEY YEAR [OPTION...]: writes an order of `shop-07`.
order() { on "$1" put orders "$2" "{\"total\": \"4.50\", \"closed\": \"$3-01-01\"}" --placement shop-07 "${@:4}"; }

start_hub() {
    "$binary" certs ca --cluster dev --days 36500
    "$binary" certs cluster --cluster dev --nodes 1 --days 36500 --placement 'shop-*' --address "127.0.0.1:$port"
    printf '%s\n' "data_dir = 'data'" "listen = '127.0.0.1:$port'" "ca = 'certs/ca.pem'" \
        "cert = 'certs/node-1.pem'" "key = 'certs/node-1.key'" "storage.log_retention = 'all'" \
        'bootstrap.founder = 1' > node-1.toml
    serve 1
    on 1 topology set star --hubs 1
}

start_site() {
    launch 2 env "POLYARCH_LISTEN=127.0.0.1:$((port + 1))" "POLYARCH_HTTP_LISTEN=127.0.0.1:$((port + 2))" \
        "$binary" start shop-07.invitation --dir shop-07
    eventually converged --placement shop-07
}

# start_restricted NODE NAME: the site's tills write `sales`, and read `catalogue`.
start_restricted() {
    on 1 site invite "$2" --peer "127.0.0.1:$port" --schema shop.toml --till sales --read catalogue
    launch "$1" env "POLYARCH_LISTEN=127.0.0.1:$((port + $1 - 1))" POLYARCH_HTTP_LISTEN=127.0.0.1:0 \
        "$binary" start "$2.invitation" --dir "$2"
    eventually on "$1" put sales sent '{"total": 1}' --placement "$2" --write-concern all
}

invite_restricted_sites() {
    printf '%s\n' '[keyspaces.sales]' 'kind = "doc"' > shop.toml
    on 1 keyspace create catalogue --kind lww
    on 1 put catalogue tea 4.50
    start_restricted 3 shop-09
    start_restricted 4 shop-10
    on 1 site invite shop-11 --peer "127.0.0.1:$port" --schema shop.toml
    on 1 put sales welcome '{"total": 0}' --placement shop-11
    on 1 site invite shop-12 --peer "127.0.0.1:$port"
    on 1 site close shop-12 --yes
}

has_revoked_machine() { [[ $(on 1 alarms) == *revoked-machine* ]]; }

# has_writes_of_hub NODE [OPTION...]
has_writes_of_hub() { [ "$(applied 1 "${@:2}")" = "$(applied "$1" "${@:2}")" ]; }

# Without the hub's address, a site that opens the fixture dials only the peers that it is given.
withdraw_address() {
    local site
    stop 1 TERM
    POLYARCH_ADVERTISE=none serve 1
    for site in 2=shop-07 3=shop-09 4=shop-10; do
        eventually has_writes_of_hub "${site%=*}"
        eventually has_writes_of_hub "${site%=*}" --placement "${site#*=}"
    done
}

has_rows() { [ "$(psql -XAtc 'SELECT count(*) FROM orders')" = "$1" ]; }

# The table has a conflict, a raw row and a long key. The last three writes follow the mirror's cursor.
make_mirror() {
    local key long_key mirror
    long_key=$(jq -nr '"long" * 501')
    for key in kept changed "$long_key"; do order 1 "$key" 2019; done
    order 1 archived 2017
    order 1 kept 2018 --nothing-seen
    on 1 put orders raw '{"total": 1, "note": "\u0000"}' --placement shop-07
    on 1 mirror archive orders '/closed<2018-01-01[UTC]' --placement shop-07 --yes
    "$binary" mirror run orders --placement shop-07 &
    mirror=$!
    eventually has_rows 4
    eventually psql -Xc 'TABLE orders_view'
    kill "$mirror"
    wait "$mirror"
    # Older releases of psql do not have these commands.
    pg_dump --no-owner | grep -Ev '^\\(un)?restrict ' > sites/mirror.sql
    on 1 patch orders changed '{"total": "9.00"}' --placement shop-07
    on 1 delete orders "$long_key" --placement shop-07
    order 1 added 2019
}

# The invitations and their certificates have expired, so a site can link only with the renewal in its data directory.
make_sites() (
    trap 'jobs -p | xargs -r kill -KILL' EXIT
    go_to_2020
    export POLYARCH_PROFILE=certs/client.toml
    mkdir -p "$scratch/desk/sites"
    cd "$scratch/desk"
    start_hub
    on 1 site invite shop-07 --peer "127.0.0.1:$port" --host 127.0.0.1
    on 1 site invite shop-08 --peer "127.0.0.1:$port"
    on 1 keyspace create orders --kind doc --require /total --placement shop-07
    on 1 keyspace type orders /total=number /closed=time --placement shop-07
    on 1 keyspace create notes --kind lww --placement shop-08
    on 1 put notes welcome hello --placement shop-08
    start_site
    invite_restricted_sites
    on 1 certs renew --days 36000
    make_mirror
    withdraw_address
    on 1 site revoke shop-10
    eventually has_revoked_machine
    stop 1 TERM
    order 2 unsent 2019
    on 3 put sales unsent '{"total": 2}' --placement shop-09
    on 4 put sales unsent '{"total": 3}' --placement shop-10
    for node in 2 3 4; do stop "$node" TERM; done
    find data shop-?? -name peer-addresses -delete
    mv certs data shop-* sites
    archive sites
)

{
    make_sites
    make_partition
    make_data_directory fjall
    make_data_directory sled
    make_backup
    make_chain
    node "$clients/js/test/names.js" > "$output/javascript-names.txt"
    python3 "$clients/python/tests/public_names.py" > "$output/python-names.txt"
} > /dev/null
