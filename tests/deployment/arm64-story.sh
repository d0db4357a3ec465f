#!/usr/bin/env bash
# Usage: unshare --net tests/deployment/arm64-story.sh BINARY ARM64_BINARY
# Types the README's story into a cluster whose node 3 runs under qemu-user, on data that x86-64 has written.
set -euo pipefail
# `start` rejects a variable with this prefix that is no setting.
unset "${!POLYARCH_@}"
binary=$1
emulated=$2
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
ip link set lo up
cd "$work"
ln -s "$repository/examples" examples

polyarch() {
    "$binary" "$@"
}

eventually() {
    local deadline=$((SECONDS + 300))
    until "$@" > attempt.log 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { tail ./*.log >&2; return 1; }
        sleep 1
    done
}

# everywhere KEY DOCUMENT
everywhere() {
    local node
    for node in 2 3; do
        polyarch diff "$node" --wait 120
    done
    for node in 1 2 3; do
        diff <(printf %s "$2") <(polyarch get doc "$1" --node "127.0.0.1:740$node")
    done
}

"$binary" dev --json > ready.log 2> dev.log &
eventually test -s ready.log
kill $!
wait
"$binary" start --config polyarch-dev/node-1.toml > 1.log 2>&1 &
"$binary" start --config polyarch-dev/node-2.toml > 2.log 2>&1 &
qemu-aarch64-static "$emulated" start --config polyarch-dev/node-3.toml > 3.log 2>&1 &
eventually polyarch put lww ready yes --write-concern all --node 127.0.0.1:7403

story=$(python3 "$repository/tests/manual/page.py" "$repository/README.md" console)
output=$(set -e; eval "$(sed -n 's/^\$ //p' <<< "$story")" 2>&1) || true
# `get` ends a value with a line break only on a terminal.
diff <(grep -v '^\$ ' <<< "$story" | tr -d '\n') <(tr -d '\n' <<< "$output")

polyarch put doc job/1 '{"stage":"new"}' --write-concern all
for node in 1 2; do polyarch link cut "$node" --node 127.0.0.1:7403; done
polyarch patch doc job/1 '{"stage":"repaired","price":50}' --node 127.0.0.1:7401
polyarch patch doc job/1 '{"stage":"diagnosed","phone":"555-0100"}' --node 127.0.0.1:7403
for node in 1 2; do polyarch link heal "$node" --node 127.0.0.1:7403; done
everywhere job/1 '{"phone":"555-0100","price":50,"stage":"diagnosed"}'

polyarch merge add doc /price=@sum
polyarch merge define stage examples/repairs/stage.lua --sample '"diagnosed"' --sample '"repaired"'
polyarch merge add doc /stage=stage --write-concern all
polyarch increment doc job/1 5 --field /price --node 127.0.0.1:7403
everywhere job/1 '{"phone":"555-0100","price":55,"stage":"repaired"}'

# A plain build of Lua computes each of these differently on arm64.
echo 'return table.concat({10 % 0.05, #("hello"):sub(2, math.huge), ("%x"):format(-1), tostring(0/0)}, " ")' > rule.lua
for node in 1 3; do
    polyarch merge try rule.lua 1 2 --node "127.0.0.1:740$node" | grep -F '"0 0 ffffffffffffffff -nan"'
done
