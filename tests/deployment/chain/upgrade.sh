#!/usr/bin/env bash
# Usage: upgrade.sh BINARY PREVIOUS_BINARY
# Upgrades a chain one node at a time, and restricts its shops while they sell. .ci/chain runs it.
set -euo pipefail
# shellcheck source=tests/deployment/chain/machines.sh
. tests/deployment/chain/machines.sh
# shellcheck source=tests/deployment/chain/sales.sh
. tests/deployment/chain/sales.sh

shops=(shop-{1..3})

# Release 0.9.0 is the last that has `site add`.
add_trusted_shop() {
    add_shop_machine "${1#shop-}"
    polyarch site add "$1" --host 192.168.1.10
    polyarch schema apply shop.toml --placement "$1"
    polyarch user add till --write orders --placement "$1"
    polyarch user add "$1" --write catalogue
    printf "url=https://192.168.1.10:7405\ntoken=%s\nroot_token=%s\nca='\n%s\n'\n" \
        "$(polyarch user token till --placement "$1")" "$(polyarch user token "$1")" "$(cat certs/ca.pem)" > "$1.till"
    start_shop "$1"
    eventually site_has "$1" .reachable
    eventually is_converged
}

# Prints each price that the shop acknowledges, until it rejects one.
write_prices() {
    local number
    for number in {1..5000}; do
        till "$1" "catalogue/keys/$1-$number" --request PUT --json '{}' > "$work/price.log" || return 0
        echo "$1-$number"
    done
}

prepare_desk "$2"
at_desk 'Set up' 1
for id in 1 2; do
    add_public_machine "hub-$id" $id
    cp certs/{ca.pem,"node-$id".*} "$work/hub-$id"
    start_hub $id
done
eventually expect 0 'hub-2.*active|active.*hub-2' polyarch node list
at_desk 'Set up' 3
for shop in "${shops[@]}"; do add_trusted_shop "$shop"; done
sell "${shops[@]}"

ln -sf "$1" "$work/bin/polyarch"
for node in hub-1 shop-1 hub-2 shop-2 shop-3; do
    echo "=== $SECONDS s: upgrade of $node"
    stop "$node"
    if [[ $node == hub-* ]]; then start_hub "${node#hub-}"; else start_shop "$node"; fi
    sell "${shops[@]}"
    eventually has_takings
done
eventually polyarch upgrade finish

for shop in "${shops[@]}"; do
    echo "=== $SECONDS s: conversion of $shop"
    eventually site_has "$shop" '.reachable and (.restricted | not)'
    write_prices "$shop" > prices &
    writer=$!
    eventually test -s prices
    at_desk 'Restrict a shop that has full trust' 1 "$shop"
    sell "${shops[@]}"
    wait "$writer"
    grep 'restricted site' "$work/price.log"
    polyarch get catalogue "$(tail -n 1 prices)"
    eventually site_has "$shop" '.reachable and .restricted'
done
stop shop-2
start_shop shop-2
polyarch put catalogue tea '{"price": "1.01"}'
for shop in "${shops[@]}"; do eventually till "$shop" catalogue/keys/tea; done
sell "${shops[@]}"
eventually has_takings
eventually is_converged
polyarch alarms
echo "$sold sales, and exact takings"
