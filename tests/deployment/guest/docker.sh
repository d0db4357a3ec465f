# shellcheck shell=bash
# What the tests of the Compose file share.
. tests/deployment/guest/checks.sh

page=$PWD/docs/deployment/compose.md
pages=("$page" "$PWD/deploy/compose/README.md")
nodes=(1 2 3)
shell=zsh

# page_of HEADING
page_of() {
    grep --files-with-matches -xF "## $1" "${pages[@]}"
}

# run_section PAGE HEADING [COMMAND]: runs the section and then the command, and copies the output to /run/output.
run_section() {
    local commands
    commands=$(blocks "$1" sh --section "$2")
    echo "$commands"
    timeout 900 "$shell" -eu -o pipefail -c "$commands"$'\n'"${3-}" < /dev/null 2>&1 | tee /run/output
}

# follow HEADING [COMMAND]
follow() {
    run_section "$(page_of "$1")" "$@"
    ! grep -e level=warning -e 'WARN\[' /run/output || fail 'Compose has printed warnings'
}

admin() {
    docker compose run --rm -T admin "$@"
}

# http ID PATH [OPTION...]: a request of the user `shop`.
http() {
    curl -fsS --max-time 10 --cacert ca.pem -H "Authorization: Bearer $(< /run/token)" "${@:3}" \
        "https://localhost:748$1/v1/$2"
}

# redis ID TOKEN_FILE ARGUMENT...
redis() {
    REDISCLI_AUTH=$(< "$2") timeout 60 redis-cli -e --tls --cacert ca.pem -p "638$1" "${@:3}"
}

# inspect ID TEMPLATE
inspect() {
    docker inspect --format "$2" "polyarch-node-$1-1"
}

write_to_each_node_in_turn() {
    local attempt key
    for attempt in {1..2000}; do
        [ -e /run/writing ] || return 0
        key=$EPOCHREALTIME
        if http $((attempt % ${#nodes[@]} + 1)) "keyspaces/accounts/keys/$key" -X PUT -d 1 &> /dev/null; then
            echo "$key" >> /run/acknowledged
        fi
        sleep 2
    done
}

# has_data ID: the node has every acknowledged write.
has_data() {
    http "$1" 'keyspaces/accounts/keys?limit=1000' | jq -r '.items[].key' > /run/keys &&
        ! grep -vxFf /run/keys /run/acknowledged &&
        redis "$1" /run/token get visits | grep -x 1
}

check_data() {
    local id
    for id in "${nodes[@]}"; do
        eventually has_data "$id"
    done
}

# follow_with_certified_writes HEADING
follow_with_certified_writes() {
    local before writer
    touch /run/writing /run/acknowledged
    before=$(wc -l < /run/acknowledged)
    write_to_each_node_in_turn &
    writer=$!
    follow "$1"
    rm /run/writing
    wait "$writer"
    [ "$(wc -l < /run/acknowledged)" -gt $((before + 1)) ] || fail 'certified writes did not continue'
    check_data
}

# cluster_id ID
cluster_id() {
    grep ^cluster_id "/var/lib/docker/volumes/polyarch_node-$1/_data/identity.toml"
}

# check_identities CLUSTER_ID
check_identities() {
    local id
    for id in "${nodes[@]}"; do
        expect "the cluster of node-$id" "$(cluster_id "$id")" "${1:?}"
    done
}

# check_cluster CLUSTER_ID: all nodes are members and voters of this cluster.
check_cluster() {
    check_identities "$1"
    expect 'the members' "$(admin node list --json | jq .server_id | xargs)" "${nodes[*]}"
    expect 'the voters' "$(admin certify status --json | jq '.voters[]' | xargs)" "${nodes[*]}"
}

# check_backends BACKEND
check_backends() {
    expect 'the backends' "$(admin status --all --json | jq -r .disk.backend | xargs)" "$1 $1 $1"
}

# A node has no privileges, no secret but its own, and a bounded log.
check_confinement() {
    local id process line files
    for id in "${nodes[@]}"; do
        process=/proc/$(inspect "$id" '{{.State.Pid}}')
        for line in 'Name:\tpolyarch' 'Uid:\t10001' 'CapBnd:\t0+$' 'NoNewPrivs:\t1' 'Seccomp:\t2' ' / overlay ro,'; do
            grep -qP "$line" "$process"/{status,mounts} || fail "node-$id does not have $line"
        done
        files=$(cd "$process/root" && find etc/polyarch tmp -type f -size +0 -printf '%f\n' | sort | xargs)
        [ "$id" -ne 1 ] || files=${files#admin-password }
        expect "the files of node-$id" "$files" "ca.pem gateway.key gateway.pem node-$id.key node-$id.pem"
        inspect "$id" '{{json .HostConfig.LogConfig.Config}}' | jq -e '."max-size"'
    done
}

# Compose does not report that Docker has restarted a node, or has killed it after the grace period.
check_exit_statuses() {
    [ -s /run/exits ] || fail 'no exit was recorded'
    ! grep -vE ' (0|143)$' /run/exits || fail 'these containers have failed'
}

# Replaces the build stage in the current directory with the files in deploy/built.
replace_build_stage() {
    sed -i '/^FROM .* AS build$/,/^$/c FROM scratch AS build\nCOPY deploy/built /' deploy/Dockerfile
    install -D -m 644 /dev/null deploy/built/etc/ssl/certs/ca-certificates.crt
    echo '!deploy/built' >> .dockerignore
}

# Without a registry, a minimal Debian is the base image.
prepare_docker() {
    local base
    systemctl start docker
    docker --version
    docker compose version
    systemd-run --property StandardOutput=file:/run/exits docker events --filter event=die \
        --filter label=com.docker.compose.oneoff=False --format '{{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}'
    base=$(awk '$1 == "FROM" { image = $2 } END { print image }' deploy/Dockerfile)
    docker import /mnt/bookworm.tar "$base"
    replace_build_stage
}

trap '[ $? -eq 0 ] || { rm -f /run/writing; docker compose --project-name polyarch logs --tail 20; }' EXIT
