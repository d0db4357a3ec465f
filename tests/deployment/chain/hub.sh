#!/usr/bin/env bash
# One hub with 256 placements and the packaged service's limits. It prints their idle cost. .ci/chain runs it.
set -euo pipefail
# shellcheck source=tests/deployment/chain/machines.sh
. tests/deployment/chain/machines.sh
prepare_desk "$1"

start_hub() {
    run_on hub-1 "ID=1; $(block 'Set up' 2 | sed '/^peers/d; s/^polyarch/exec &/')"
    eventually on hub-1 curl --fail --noproxy '*' 127.0.0.1:7400/readyz
}

print_cost() {
    local process=/proc/${process_of[hub-1]}
    echo "$SECONDS s, $1: $(grep -E 'RssAnon|Threads' "$process/status" | xargs), files: $(find "$process/fd" -type l | wc -l)"
}

eval "$(block 'Set up' 1 | sed 's/,192.0.2.2:7400//')"
add_public_machine hub-1 1
cp certs/{ca.pem,node-1.*} "$work/hub-1"
start_hub
eval "$(block 'Set up' 3 | sed 's/--hubs 1,2/--hubs 1/')"
print_cost 'no placement'
seq 256 | xargs -I{} polyarch site invite shop-{} > "$work/sites.log" 2>&1
print_cost '256 empty placements'
polyarch schema apply shop.toml --placement 'shop-*' > "$work/schema.log" 2>&1
seq 256 | xargs -P4 -I{} polyarch put orders 1 '{"total": "{}.01"}' --placement shop-{} > /dev/null
expect 0 '^256\s32898.56$' polyarch report orders --sum /total --placement 'shop-*'
print_cost 'a write in each'
stop hub-1
start_hub
time expect 0 '^256\s32898.56$' polyarch report orders --sum /total --placement 'shop-*'
print_cost 'after a crash'
