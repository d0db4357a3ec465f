#!/usr/bin/env bash
# Two sites serve Redis clients while their link is down, and agree afterwards.
#
#   POLYARCH=target/release/polyarch examples/redis_sites/run.sh [BASE_PORT]
#
# Needs redis-cli, and five free ports from BASE_PORT (default 7601; 0 picks them).
set -euo pipefail

polyarch=${POLYARCH:-polyarch}
port=${1:-7601}
for program in "$polyarch" redis-cli; do
    command -v "$program" > /dev/null || { echo "cannot find $program" >&2; exit 2; }
done

directory=$(mktemp -d)
export POLYARCH_PROFILE=$directory/cluster/client.toml
mkfifo "$directory/ready"
"$polyarch" dev --nodes 2 --dir "$directory/cluster" --base-port "$port" --json > "$directory/ready" &
cluster=$!
trap 'kill "$cluster" 2> /dev/null || true; wait; rm -rf "$directory"' EXIT
read -r ready < "$directory/ready"
port=${ready#*'"base_port":'}
port=${port%%[!0-9]*}
# Otherwise another program has one of the ports, and would receive the commands.
[[ $ready != *'"redis_url":null'* ]] || exit 1

# redis SITE COMMAND...
redis() {
    redis-cli -e -p $((port + $1)) "${@:2}"
}

# Prints the command and its reply.
site() {
    local reply
    reply=$(redis "$@" | paste -s -d ' ' -)
    echo "  site $1: ${*:2} -> ${reply:-(nil)}"
}

# Waits until each site has the writes of the other.
replicate() {
    redis 1 POLYARCH.AFTER "$(redis 2 POLYARCH.TOKEN)" 30000 > /dev/null
    redis 2 POLYARCH.AFTER "$(redis 1 POLYARCH.TOKEN)" 30000 > /dev/null
}

echo 'The sites are connected.'
site 1 SET visits 10
site 1 SET session:7 signed-in EX 600
replicate

echo 'The link is cut. Both sites accept writes, and both get the lock.'
"$polyarch" link cut 2 --node "127.0.0.1:$port"
site 1 INCRBY visits 1
site 2 INCRBY visits 2
site 1 HSET cart apples 3
site 2 HSET cart pears 1
site 1 DEL session:7
site 2 EXPIRE session:7 1200
site 1 SET lock one NX
site 2 SET lock two NX

echo 'The link is back. Increments add up, fields merge, and the deleted session stays deleted.'
"$polyarch" link heal 2 --node "127.0.0.1:$port"
replicate
for id in 1 2; do
    site "$id" GET visits
    site "$id" HGETALL cart
    site "$id" GET session:7
done

echo 'The ledger has both values of the lock.'
"$polyarch" conflicts show redis-0/lock

echo 'Database 1 is pinned to site 1, so only one site gets a lock there.'
"$polyarch" keyspace create redis-1 --kind redis > /dev/null
"$polyarch" keyspace pin redis-1 1 > /dev/null
site 2 -n 1 SET lock two NX
site 1 -n 1 SET lock one NX
