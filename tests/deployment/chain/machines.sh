# shellcheck shell=bash
# The machines of docs/deployment/sites.md, each with a directory and a network namespace. The desk is the caller's own.

page=(python3 "$PWD/tests/manual/page.py")
pages=("$PWD/docs/deployment/sites.md" "$PWD/deploy/sites/README.md")
work=$(mktemp -d)
declare -A process_of

finish() {
    local status=$?
    [ "$status" -eq 0 ] || tail -n 20 "$work"/*.log >&2
    local machine
    for machine in "${!process_of[@]}"; do stop "$machine"; done
    umount --quiet --lazy "$work/hub-1" || true
    rm -rf "$work"
    exit "$status"
}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# blocks HEADING LANGUAGE [OPTION...]: prints blocks of the page that has this heading.
blocks() {
    "${page[@]}" "$(grep --files-with-matches -xF "## $1" "${pages[@]}")" "$2" --section "$1" "${@:3}"
}

# block HEADING NUMBER [SHOP]: prints commands of the pages.
block() {
    { blocks "$1" sh --number "$2" || echo false; } | sed "s/shop-07/${3:-shop-07}/g"
}

at_desk() {
    echo "--- ${SECONDS} s: $*"
    eval "$(block "$@")"
}

# As at_desk, for a command that asks for a confirmation.
confirmed_at_desk() {
    echo "--- ${SECONDS} s: $*"
    eval "$(block "$@") --yes"
}

# prints_transcript HEADING STATUS: the command of that transcript prints its output, except for the numbers.
prints_transcript() {
    # A pipe gets tabs where a terminal gets aligned columns.
    local transcript output status=0 varying='s/[0-9][0-9.]*/N/g; s/[[:blank:]]\+/ /g'
    transcript=$(blocks "$1" console) || return
    output=$(eval "$(sed -n 's/^\$ //p' <<< "$transcript")" 2>&1) || status=$?
    diff <(sed "1d; $varying" <<< "$transcript") <(sed "$varying" <<< "$output") && [ "$status" -eq "$2" ]
}

# on MACHINE COMMAND...
on() {
    ip netns exec "$1" env --chdir "$work/$1" "${@:2}"
}

# run_on MACHINE SCRIPT [NAME]: runs it until `stop`.
run_on() {
    ip netns exec "$1" env --chdir "$work/$1" setsid bash -ec "$2" >> "$work/${3:-$1}.log" 2>&1 &
    process_of[${3:-$1}]=$!
}

stop() {
    kill -KILL -- "-${process_of[$1]}" || true
    wait "${process_of[$1]}" 2> /dev/null || true
    unset "process_of[$1]"
}

eventually() {
    local deadline=$((SECONDS + 180))
    until ("$@") > "$work/attempt.log" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$*"
        sleep 1
    done
}

# expect STATUS PATTERN COMMAND...
expect() {
    local output status=0
    output=$("${@:3}" 2>&1) || status=$?
    if [ "$status" -ne "$1" ] || ! grep -qE -- "$2" <<< "$output"; then
        fail "${*:3}: expected status $1 and '$2', but got $status: $output"
    fi
}

add_machine() {
    mkdir "$work/$1"
    ip netns add "$1"
    ip -n "$1" link set lo up
}

# add_public_machine NAME LAST_BYTE
add_public_machine() {
    add_machine "$1"
    ip link add name "$1" type veth peer name wan netns "$1"
    ip link set "$1" master internet up
    ip -n "$1" address add "192.0.2.$2/24" dev wan
    ip -n "$1" link set wan up
}

# add_shop_machine NUMBER: all have one address, behind routers that admit only replies.
add_shop_machine() {
    local shop=shop-$1 router=router-$1
    add_public_machine "$router" $((10 + $1))
    add_machine "$shop"
    ip -n "$router" link add name lan type veth peer name lan netns "$shop"
    ip -n "$router" address add 192.168.1.1/24 dev lan
    ip -n "$shop" address add 192.168.1.10/24 dev lan
    ip -n "$router" link set lan up
    ip -n "$shop" link set lan up
    ip -n "$shop" route add default via 192.168.1.1
    on "$router" sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
    on "$router" nft -f - << 'EOF'
table ip router {
    chain out { type nat hook postrouting priority srcnat; oifname wan masquerade random; }
    chain through { type filter hook forward priority filter; iifname wan ct state new drop; }
}
EOF
}

# prepare_desk BINARY
prepare_desk() {
    trap finish EXIT
    # A node would read them as its settings.
    unset "${!POLYARCH_@}"
    mkdir "$work/bin" "$work/desk"
    ln -s "$1" "$work/bin/polyarch"
    PATH=$work/bin:$PATH
    ulimit -n "$(sed -n 's/^LimitNOFILE=//p' deploy/debian/polyarch.service)" || echo 'using a lower limit of files'
    cd "$work/desk" || exit
    mount -t tmpfs none /run
    ip link set lo up
    ip link add name internet type bridge
    ip address add 192.0.2.254/24 dev internet
    ip link set internet up
}
