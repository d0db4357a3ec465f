# shellcheck shell=bash disable=SC2016
# Runs the commands of docs/deployment/compose.md and deploy/compose/README.md as typed, in zsh and on the guest's
# Docker engine.
. tests/deployment/guest/docker.sh

start() {
    follow Start
    grep -F '"role":"admin"' /run/output
    cd deploy/compose || exit
    follow 'Add users' 'echo $TOKEN > /run/token'
    cluster=$(cluster_id 1)
    check_cluster "$cluster"
    check_backends fjall
}

# fill_database TOKEN_FILE NUMBER VALUE_BYTES: writes 20 keys, and saves their values in TOKEN_FILE.NUMBER.
fill_database() {
    head -c $((15 * $3)) /dev/urandom | base64 --wrap "$3" > "$1.$2"
    eventually redis 1 "$1" -n "$2" dbsize
    awk '{ print "set key-" NR, $0 }' "$1.$2" | redis 1 "$1" -n "$2" | uniq --count
}

# The root and the placement each get an active-active and a certified database.
add_a_placement() {
    local token
    follow 'Add a placement' 'echo $EU_TOKEN > /run/eu-token'
    admin keyspace certify redis-1
    for token in /run/{token,eu-token}; do
        fill_database "$token" 0 20000
        fill_database "$token" 1 10
    done
    check_databases
}

# has_databases ID TOKEN_FILE
has_databases() {
    local number
    for number in 0 1; do
        redis "$1" "$2" -n $number mget key-{1..20} | cmp - "$2.$number" || return
    done
}

check_databases() {
    local id
    for id in "${nodes[@]}"; do
        eventually has_databases "$id" /run/token
        [ "$id" -gt 3 ] || eventually has_databases "$id" /run/eu-token
    done
}

# has_name HOST: the gateway's certificate is valid for this name.
has_name() {
    curl -fsS --max-time 10 --cacert ca.pem --connect-to ::127.0.0.1: "https://$1:7482/"
}

# The new names are those of the section "Accept other machines". They replace PLACEMENTS in .env, because a renewal
# must keep the placement by itself. The new disks then need it in the certificates.
renew_certificates() {
    local host
    blocks "$(page_of 'Accept other machines')" ini > .env
    ! has_name db.example.com || fail 'the old certificate has the new name'
    follow 'Renew certificates'
    for host in db.example.com 192.0.2.10 node-2; do
        eventually has_name "$host"
    done
}

# The new containers also publish their ports on all addresses.
change_settings() {
    local id
    ip address replace 192.0.2.10/32 dev lo
    ! http 1 me --connect-to ::192.0.2.10: || fail 'the ports are public by default'
    echo ANNOUNCE_HOST=db.example.com >> .env
    follow_with_certified_writes 'Change settings'
    for id in "${nodes[@]}"; do
        http "$id" me --connect-to ::192.0.2.10: --include -H 'Origin: http://localhost:5173' |
            grep -i 'allow-origin: http://localhost:5173'
    done
    expect 'the announced address' "$(redis 2 /run/token sentinel get-master-addr-by-name polyarch | xargs)" \
        'db.example.com 6382'
}

replace_each_disk() {
    local id
    for id in "${nodes[@]}"; do
        NODE=node-$id follow_with_certified_writes 'Replace a disk'
    done
    check_databases
}

# The shell has no `-e` here, so the commands must stop by themselves.
check_that_a_damaged_backup_deletes_nothing() {
    mv monday.tar intact.tar
    head -c 2000 intact.tar > monday.tar
    ! "$shell" -c "$(blocks "$page" sh --section 'Restore all nodes')" < /dev/null 2>&1 | tee /run/output ||
        fail 'a truncated archive was restored'
    tail -n 1 /run/output | grep 'standard input'
    mv intact.tar monday.tar
    check_data
}

# Arrays and word splitting differ between the shells.
back_up_and_restore() {
    local volumes
    follow 'Back up'
    for shell in bash zsh; do
        check_that_a_damaged_backup_deletes_nothing
        eventually http 3 keyspaces/accounts/keys/later -X PUT -d 1
        follow 'Restore all nodes'
        ! grep error: /run/output || fail 'a successful restore has printed errors'
        check_data
        ! grep -x later /run/keys || fail 'the restore has kept a later write'
        check_databases
    done
    volumes=$(docker volume ls --quiet --filter dangling=true)
    expect 'the orphaned volumes' "$volumes" ''
    check_cluster "$cluster"
}

grow_to_five_nodes() {
    nodes+=(4 5)
    follow_with_certified_writes 'Grow to five nodes'
    check_cluster "$cluster"
    check_databases
}

check_restart_after_a_crash() {
    kill -KILL "$(inspect 5 '{{.State.Pid}}')"
    eventually has_data 5
    expect 'the restarts' "$(inspect 5 '{{.RestartCount}}')" 1
}

check_that_no_secret_is_logged() {
    local certs=/var/lib/docker/volumes/polyarch_certs/_data
    docker compose logs > /run/logs
    grep 'listening on' /run/logs
    docker compose exec -T node-1 polyarch config check &>> /run/logs
    ! grep -F -f /run/token -f "$certs/admin-password" -e "$(sed -n 2p "$certs/gateway.key")" -e panicked /run/logs ||
        fail 'these lines have a secret or a panic'
}

stop() {
    local id volumes
    docker compose stop
    for id in "${nodes[@]}"; do
        expect "the exit status of node-$id" "$(inspect "$id" '{{.State.ExitCode}}')" 0
    done
    docker compose down --volumes
    volumes=$(docker volume ls --quiet)
    expect 'the remaining volumes' "$volumes" ''
}

run_steps prepare_docker start add_a_placement renew_certificates change_settings replace_each_disk back_up_and_restore \
    grow_to_five_nodes check_exit_statuses check_restart_after_a_crash check_confinement check_that_no_secret_is_logged stop
