#!/usr/bin/env bash
# Follows docs/deployment/sites.md with two hubs and five shops, through bad days to exact takings. .ci/chain runs it.
set -euo pipefail
# shellcheck source=tests/deployment/chain/machines.sh
. tests/deployment/chain/machines.sh
# shellcheck source=tests/deployment/chain/sales.sh
. tests/deployment/chain/sales.sh

shops=(shop-{1..5})
faketime=$(dpkg --listfiles libfaketime | grep '/libfaketime\.so\.1$')

add_shops() {
    local shop
    for shop in "${shops[@]}"; do
        add_shop_machine "${shop#shop-}"
        if [ "$shop" = shop-5 ]; then
            on router-5 nft add rule ip router through meta l4proto udp drop
            at_desk 'A site that blocks UDP' 1 "$shop"
            cp -r tunnel "$work/hub-1"
            cp -r tunnel "$work/$shop"
            run_on hub-1 "$(block 'A site that blocks UDP' 2)" tunnel-server
            run_on "$shop" "$(block 'A site that blocks UDP' 3)" tunnel-client
        else
            at_desk 'Add a shop' 1 "$shop"
        fi
        start_shop "$shop"
    done
    sell "${shops[@]}"
    polyarch put catalogue tea '{"price": "1.01"}'
    eventually till shop-5 catalogue/keys/tea
    TOKEN=orders expect 22 'second login' till shop-5 catalogue/keys/tea
    cp shop-1.till "$work/shop-1"
    expect 0 '"tea"' on shop-1 bash -ec "$(block 'Add a shop' 3 shop-1 | sed 's/12\.5/1.01/')"
    eventually is_converged
    at_desk Monitor 1 > "$work/monitor.log"
    polyarch doctor
    eventually expect 0 'polyarch_site_unsent_write_sets\{.*member="6"' on hub-2 curl -s --noproxy '*' 127.0.0.1:7400/metrics
    # Its tunnel leads only to hub 1.
    expect 0 'shop-5 .* now, NO REPORT' polyarch site list --node 192.0.2.2:7400
}

misuse_invitations() {
    add_public_machine stranger 200
    local start=(timeout 60 polyarch start)
    expect 78 'another machine has used it' on stranger "${start[@]}" "$PWD/shop-1.invitation"
    polyarch site invite shop-kiosk --schema shop.toml
    expect 78 'has expired' on stranger faketime '+8 days' "${start[@]}" "$PWD/shop-kiosk.invitation"
    site_has shop-kiosk '.state == "invited"'
    polyarch site revoke shop-kiosk
    expect 78 'was revoked' on stranger "${start[@]}" "$PWD/shop-kiosk.invitation"
    site_has shop-kiosk '.state == "revoked"'
    expect 0 'site-record "shop-kiosk"' polyarch audit
}

lose_line_and_clock() {
    ip link set router-1 down
    sell shop-1
    expect 6 'shop-1' polyarch report orders --placement shop-1
    stop shop-1
    start_shop shop-1 "export LD_PRELOAD=$faketime FAKETIME='@1970-01-02 00:00:00' FAKETIME_DONT_FAKE_MONOTONIC=1"
    sell shop-1
    eventually expect 6 'shop-1 .* away since' polyarch report orders --sum /total --placement 'shop-*'
    eventually prints_transcript Report 6
    polyarch site list
    # No command at the desk waits for the shop.
    timeout 10 polyarch user add auditor --read catalogue
    expect 0 'shop-1 .* gets the change with its next link' timeout 10 polyarch user add clerk --placement 'shop-*'
    polyarch keyspace create notes --kind lww
    timeout 10 polyarch keyspace rename notes memos
    expect 0 'shop-1 .* is left out' timeout 10 polyarch alarms
    stop shop-1
    ip -n shop-1 address flush dev lan
    start_shop shop-1
    eventually on shop-1 curl --insecure --noproxy '*' https://127.0.0.1:7405
    ip -n shop-1 address add 192.168.1.10/24 dev lan
    ip -n shop-1 route add default via 192.168.1.1
    ip link set router-1 up
}

lose_hub() {
    # This placement has no orders.
    polyarch site invite shop-6
    ! cat /dev/zero > "$work/hub-1/filler" || fail 'the disk is not full'
    sell "${shops[@]::4}"
    eventually has_takings --node 192.0.2.2:7400 --allow-partial
    polyarch put catalogue milk '{}' --node 192.0.2.2:7400
    eventually till shop-2 catalogue/keys/milk
    stop hub-1
    sell "${shops[@]::4}"
    eventually has_takings --allow-partial
    sell shop-5
    rm "$work/hub-1/filler"
    start_hub 1
}

miss_renewal() {
    stop shop-2
    # The same key, with a certificate that expires now.
    local own=$work/shop-2/polyarch-site/certs/node-4
    openssl x509 -x509toreq -in certs/node-4.pem -key "$own.key" -copy_extensions copy |
        openssl x509 -req -CA certs/ca.pem -CAkey certs/ca.key -copy_extensions copy -days 0 -out "$own.pem"
    sleep 2
    start_shop shop-2
    sell shop-2
    eventually site_has shop-2 '.reachable | not'
    local before
    before=$(polyarch site list --json | jq --slurp 'map(.certificate_expiry_ms) | max')
    expect 0 'shop-2 .* away since' at_desk Renew 1
    cp certs/node-4.pem "$work/shop-2/polyarch-site/certs"
    local site
    for site in hub-{1,2} "${shops[@]}"; do
        eventually site_has "$site" ".reachable and .certificate_expiry_ms > $before"
    done
}

# replace_box SHOP [OPTION...]
replace_box() {
    stop "$1"
    rm -r "$work/$1/polyarch-site"
    eventually site_has "$1" '.reachable | not'
    eval "$(block 'Replace a machine' 1 "$1") ${*:2}"
    start_shop "$1"
}

lose_boxes() {
    # A box that was thought to be dead gets the new invitation, and delivers its sales.
    ip link set router-1 down
    sell shop-1
    stop shop-1
    eventually site_has shop-1 '.reachable | not'
    at_desk 'Replace a machine' 1 shop-1
    ip link set router-1 up
    start_shop shop-1
    replace_box shop-3
    sell shop-3
    eventually is_converged
    local stolen_at
    sleep 2
    stolen_at=$(date --utc +%FT%TZ)
    steal_box
    expect 0 'restored the members of .shop-4.' at_desk 'Revoke a stolen machine' 1 shop-4
    polyarch undo --from-node 6 --since "$stolen_at" --placement shop-4 --yes
    eventually has_takings --allow-partial
    eventually site_has shop-4 '.reachable | not'
    eventually site_has shop-4 '.state == "revoked" and .alarms == ["revoked-machine"]'
    confirmed_at_desk 'Revoke a stolen machine' 2 shop-4
    mv shop-4.till stolen.till
    replace_box shop-4 --till orders --read catalogue
    sell shop-4
    TILL=stolen expect 22 401 till shop-4 orders/keys
    TILL=stolen expect 22 401 till shop-4 catalogue/keys
    TILL=shop-3 expect 22 401 till shop-4 orders/keys
}

# trust_own_ca SHOP: a thief adds a CA to the node's, and gets the administrator's profile thief/client.toml.
trust_own_ca() {
    local own=$work/$1/polyarch-site/certs
    on "$1" polyarch certs cluster --cluster shops --dir thief --nodes 1 --address 127.0.0.1:7400 > /dev/null 2>&1
    cp "$own/ca.pem" "$work/$1/real.pem"
    cat "$work/$1/thief/ca.pem" >> "$own/ca.pem"
    cp "$own/ca.pem" "$work/$1/thief/ca.pem"
}

steal_box() {
    local own=$work/shop-4/polyarch-site/certs command
    trust_own_ca shop-4
    local thief=(on shop-4 env POLYARCH_PROFILE=thief/client.toml polyarch --timeout 5s)
    eventually "${thief[@]}" get catalogue tea
    for command in 'put catalogue tea {}' 'keyspace drop catalogue --yes' 'user add mallory --role admin' \
        'topology set ring' 'quiesce --all --allow-partial' 'user remove shop-2'; do
        # shellcheck disable=SC2086
        expect 3 'restricted site' "${thief[@]}" $command
    done
    ! "${thief[@]}" get orders 1 --placement shop-2 || fail 'the thief has read another shop'
    "${thief[@]}" put orders forged '{"total": 99}' --placement shop-4
    "${thief[@]}" user add mallory --role admin --placement shop-4
    eventually polyarch get orders forged --placement shop-4
    ! "${thief[@]}" node remove 1 --force --allow-partial || fail 'the thief has removed a hub from the root'
    "${thief[@]}" node remove 2 --force --placement shop-4
    eventually expect 6 'shop-4.*removed' polyarch export orders stolen-exports --placement 'shop-*'
    sell shop-{1,2,3,5}
    expect 0 '1.01' till shop-2 catalogue/keys/tea
    cp "$work/shop-4/real.pem" "$own/ca.pem"
}

# A replaced box comes back, and sells.
revive_box() {
    local own=$work/shop-3/polyarch-site
    stop shop-3
    cp -a "$own" old-box
    cp shop-3.invitation old.invitation
    start_shop shop-3
    sell shop-3
    eventually has_takings
    replace_box shop-3
    sell shop-3
    eventually is_converged
    add_shop_machine 13
    mv old-box "$work/shop-13/polyarch-site"
    cp shop-3.till shop-13.till
    mv old.invitation shop-13.invitation
    start_shop shop-13
    NOTE=shop-3 sell shop-13
    eventually expect 1 'revoked-machine' polyarch alarms
    stop shop-13
    stop hub-1
    start_hub 1
    eventually is_converged
    expect 6 'shop-3 .* revoked key.*site invite shop-3 --replace' polyarch report orders --placement 'shop-*'
    stop shop-3
    eventually site_has shop-3 '.reachable | not'
    at_desk 'Replace a machine' 1 shop-3
    rm -r "$own"
    mv "$work/shop-13/polyarch-site" "$own"
    start_shop shop-3
}

# A technician starts an older image of a box, and both sell.
copy_box() {
    stop shop-2
    cp -a "$work/shop-2/polyarch-site" image
    start_shop shop-2
    sell shop-2
    add_shop_machine 12
    mv image "$work/shop-12/polyarch-site"
    cp shop-2.till shop-12.till
    cp shop-2.invitation shop-12.invitation
    start_shop shop-12
    eventually expect 6 'server id 4, at (192.0.2.12:.*192.0.2.22:|192.0.2.22:.*192.0.2.12:)' \
        polyarch report orders --placement 'shop-*'
    NOTE=shop-2 sell shop-2 shop-12
    eventually has_takings --allow-partial
    stop shop-12
    eventually site_has shop-2 '.alarms == ["site-copied"]'
    expect 6 'shop-2 .* has run on two machines' polyarch report orders --placement 'shop-*'
    eventually polyarch site abandon shop-2 --yes
}

move_shop() {
    ip -n shop-2 address add 192.168.2.10/24 dev lan
    local check=(on shop-2 curl --silent --show-error --noproxy '*' --cacert "$PWD/shop-2.till" https://192.168.2.10:7405/v1/keyspaces)
    expect 60 'certificate' "${check[@]}"
    at_desk "A shop's new address" 1 shop-2
    expect 0 '401' "${check[@]}"
}

replace_ca() {
    polyarch certs cluster --dir new-certs --cluster shops --nodes 2 --placement 'shop-*,files-*' \
        --host 192.0.2.1,192.0.2.2 --address 192.0.2.1:7400,192.0.2.2:7400
    cat certs/ca.pem new-certs/ca.pem > both.pem
    install_ca both.pem
    local shop id
    for id in 1 2; do cp new-certs/node-"$id".* "$work/hub-$id"; done
    for shop in "${shops[@]}"; do
        at_desk 'A new CA' 1 "$shop"
        cp new-certs/node-"$(cat "certs/site-$shop.id")".* "$work/$shop/polyarch-site/certs"
        cp "new-certs/gateway-$shop.pem" "$work/$shop/polyarch-site/certs/gateway.pem"
        cp "new-certs/gateway-$shop.key" "$work/$shop/polyarch-site/certs/gateway.key"
    done
    cp certs/{site-shop-6.id,node-9.pem} new-certs
    for shop in "${shops[@]}"; do printf "new_ca='\n%s\n'\n" "$(cat new-certs/ca.pem)" >> "$shop.till"; done
    mv certs old-certs
    mv new-certs certs
    sleep 3
    install_ca certs/ca.pem
    for shop in "${shops[@]}"; do
        stop "$shop"
        start_shop "$shop"
    done
    sell "${shops[@]}"
}

install_ca() {
    local directory
    for directory in "$work"/hub-{1,2} "$work"/shop-[1-5]/polyarch-site/certs; do cp "$1" "$directory/ca.pem"; done
    sleep 3
}

lose_both_hubs() {
    stop hub-1
    stop hub-2
    rm -r "$work"/hub-{1,2}/data
    sell "${shops[@]}"
    start_hub 1
    start_hub 2
    sleep 10
    grep 'creates no new cluster.*--from-sites' "$work/hub-1.log"
    [ ! -e "$work/hub-1/data/identity.toml" ] || fail 'the hubs have created a cluster'
    stop hub-1
    run_on hub-1 "$(block 'The loss of both hubs' 1)"
    local id shop
    for shop in shop-{6,kiosk}; do
        for id in 1 2; do eventually polyarch placement erase "$shop" --force --node "192.0.2.$id:7400"; done
    done
}

# The backup is older than a change of the catalogue and of both schemas, than a shop, and than many sales.
restore_hubs() {
    polyarch backup monday
    polyarch put catalogue tea '{"price": "9.99"}'
    polyarch index add catalogue /price
    echo 'indexes = [["/note"]]' >> shop.toml
    polyarch schema apply shop.toml --placement 'shop-*'
    add_shop_machine 7
    at_desk 'Add a shop' 1 shop-7
    start_shop shop-7
    shops+=(shop-7)
    add_shop_machine 8
    at_desk 'Add a shop' 1 shop-8
    start_shop shop-8
    eventually site_has shop-8 '.reachable and .state == "active"'
    sell "${shops[@]}"
    eventually is_converged
    expect 0 '9.99' till shop-2 catalogue/keys/tea
    local id shop
    for id in 1 2; do
        stop "hub-$id"
        rm -r "$work/hub-$id/data"
        on "hub-$id" polyarch restore "$PWD/monday" --config node.toml
    done
    sell "${shops[@]}"
    # This shop returns no data, because it has removed the hubs from its placement.
    trust_own_ca shop-8
    for id in 1 2; do
        eventually on shop-8 env POLYARCH_PROFILE=thief/client.toml polyarch node remove "$id" --force --placement shop-8
    done
    start_hub 1
    start_hub 2
    eventually expect 1 'not-joined' polyarch alarms
    eventually expect 0 'no hub has a copy' at_desk 'Revoke a stolen machine' 1 shop-8
    stop shop-8
    for id in 1 2; do eventually polyarch placement erase shop-8 --force --node "192.0.2.$id:7400"; done
    confirmed_at_desk 'Close a shop' 1 shop-8
    eventually polyarch put catalogue coffee '{"price": "2.02"}'
    eventually is_converged
    for shop in shop-{1..5}; do
        eventually expect 0 '1.01' till "$shop" catalogue/keys/tea
        expect 0 '2.02' till "$shop" catalogue/keys/coffee
    done
    sell "${shops[@]}"
    site_has shop-7 '.restricted and .state == "active"'
    expect 0 '/note' polyarch schema export --placement shop-3
}

undo_mistake() {
    local shop since
    sleep 2
    since=$(date --utc +%FT%TZ)
    for shop in "${shops[@]}"; do polyarch put orders mistake '{"total": 99}' --placement "$shop"; done
    polyarch undo --since "$since" --until now --keyspace orders --placement 'shop-*' --yes
}

close_shop() {
    expect 2 'pass --yes' at_desk 'Close a shop' 1 shop-1
    confirmed_at_desk 'Close a shop' 1 shop-1
    confirmed_at_desk 'Close a shop' 1 shop-6
    site_has shop-1 '.state == "removed"'
    site_has shop-6 '.state == "removed"'
    sleep 5
    site_has shop-1 '.alarms == []'
    stop shop-1
}

prepare_desk "$1"
at_desk 'Set up' 1
add_public_machine hub-1 1
add_public_machine hub-2 2
mount -t tmpfs -o size=1g none "$work/hub-1"
for id in 1 2; do
    cp certs/{ca.pem,"node-$id".*} "$work/hub-$id"
    start_hub $id
done
eventually expect 0 'hub-2.*active|active.*hub-2' polyarch node list
at_desk 'Set up' 3
for day in add_shops misuse_invitations lose_line_and_clock lose_hub miss_renewal lose_boxes revive_box copy_box \
    move_shop replace_ca restore_hubs lose_both_hubs undo_mistake close_shop; do
    echo "=== $SECONDS s: $day"
    $day
    eventually has_takings
    eventually is_converged
done
! grep site-rogue "$work"/hub-?/data/events* || fail 'an honest site has raised the alarm'
at_desk Report 1
expect 0 "^ *$sold total" wc -l exports/*
for shop in "${shops[@]}"; do
    found=$(grep -rhoa 'sold-in-shop-[1-7]' "$work/$shop" | sort -u)
    [ "$found" = "sold-in-$shop" ] || fail "$shop has $found"
done
echo "$sold sales, and exact takings"
