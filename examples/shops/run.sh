#!/usr/bin/env bash
# A headquarters and three shops. All have the catalogue; each shop has only its own orders, and headquarters has all.
#
#   POLYARCH=target/release/polyarch examples/shops/run.sh [BASE_PORT]
#
# Needs four free UDP ports from BASE_PORT (default 7701).
set -euo pipefail

polyarch=${POLYARCH:-polyarch}
port=${1:-7701}
command -v "$polyarch" > /dev/null || { echo "cannot find $polyarch" >&2; exit 2; }

directory=$(mktemp -d)
# `start` rejects a variable with this prefix that is no setting.
unset "${!POLYARCH_@}"
export POLYARCH_PROFILE=$directory/client.toml
pids=()
trap 'kill "${pids[@]}" 2> /dev/null || true; wait; rm -rf "$directory"' EXIT

# Site 0 is headquarters, and sites 1 to 3 are the shops. A site's server id is its number plus one.
# at SITE COMMAND...
at() {
    "$polyarch" "${@:2}" --node "127.0.0.1:$((port + $1))"
}

# Runs a command, and prints its output only if it fails.
quietly() {
    "$@" > "$directory/output" 2>&1 || { cat "$directory/output" >&2; return 1; }
}

# Repeats a command until it succeeds, for up to two minutes.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" > /dev/null 2>&1 || [ "$SECONDS" -gt "$deadline" ]; do sleep 0.2; done
    quietly "$@"
}

# start SITE PLACEMENTS
start() {
    local config=$directory/node-$(($1 + 1)).toml
    quietly "$polyarch" certs node --dir "$directory" --server-id $(($1 + 1)) --placement "$2" --overwrite
    "$polyarch" start --config "$config" > "$directory/site-$1.log" 2>&1 &
    pids+=($!)
}

echo 'The certificate of each site lists the placements that it may hold.'
quietly "$polyarch" certs dev --nodes 4 --dir "$directory" --base-port "$port"
start 0 'shop-*'
for shop in 1 2 3; do start "$shop" "shop-$shop"; done
for site in 0 1 2 3; do eventually at "$site" keyspace list; done

echo 'Headquarters writes the catalogue into the root, and creates a placement for each shop.'
quietly at 0 keyspace create catalogue --kind lww
quietly at 0 put catalogue apples 2.50
for shop in 1 2 3; do
    quietly at 0 placement create "shop-$shop"
    quietly at 0 keyspace create orders --kind lww --placement "shop-$shop"
done

echo 'Each shop joins its placement, and takes an order.'
for shop in 1 2 3; do
    eventually at "$shop" get catalogue apples
    echo "  shop-$shop reads the price: $(at "$shop" get catalogue apples)"
    eventually at "$shop" put orders 1001 "$shop apples at shop-$shop" --placement "shop-$shop"
done
at 0 placement list
echo "  headquarters stores: $(cd "$directory/data/node-1/placements" && echo *)"
echo "  shop-2 stores: $(cd "$directory/data/node-3/placements" && echo *)"

echo 'One shop cannot serve the orders of another.'
if at 1 get orders 1001 --placement shop-2 2>&1; then exit 1; fi

echo 'A shop keeps selling while its link is down.'
quietly at 3 link cut 1 --placement shop-3
quietly at 3 put orders 1002 'written offline' --placement shop-3
quietly at 3 link heal 1 --placement shop-3
eventually at 0 get orders 1002 --placement shop-3
echo 'Afterwards, headquarters has all its orders.'
at 0 scan orders --placement shop-3
