# shellcheck shell=bash
# Starts the nodes of the Compose file in ways that its page does not show.
. tests/deployment/guest/docker.sh

check_that_a_misspelled_setting_is_named() {
    local status=0
    echo POLYARCH_HTTP_ALOWED_ORIGINS=x > polyarch.env
    timeout 120 docker compose run --rm -T node-1 2>&1 | tee /run/output || status=$?
    expect 'the exit status' $status 78
    grep POLYARCH_HTTP_ALOWED_ORIGINS /run/output
    rm polyarch.env
}

# is_waiting ID
is_waiting() {
    docker logs "polyarch-node-$1-1" 2>&1 | grep waiting
}

# start_with ID...: these nodes must wait until the remaining node starts.
start_with() {
    local id
    for id in "$@"; do
        docker compose up --detach "node-$id"
        eventually is_waiting "$id"
        docker exec "polyarch-node-$id-1" sh -c 'polyarch probe live && { polyarch probe ready; [ $? -eq 1 ]; }'
    done
    docker compose up --wait
}

# Node 1 initializes the cluster, and starts first, second or last. The other two nodes are interchangeable.
check_each_start_order() {
    local order
    for order in 1,2 3,1 2,3; do
        docker compose down --volumes
        start_with "${order%,*}" "${order#*,}"
        check_cluster "$(cluster_id 1)"
    done
}

# Without the CA's volume, the nodes must also keep their certificates.
check_that_empty_nodes_wait_for_the_stopped_member() {
    local cluster
    cluster=$(cluster_id 1)
    sha256sum /var/lib/docker/volumes/polyarch_certs*/_data/*.pem > /run/certificates
    docker compose down
    docker volume rm polyarch_{ca,node-1,node-2}
    start_with 1 2
    check_identities "$cluster"
    sha256sum --check --quiet /run/certificates
}

prepare_docker
cd deploy/compose || exit
docker compose build
run_steps check_that_a_misspelled_setting_is_named check_each_start_order \
    check_that_empty_nodes_wait_for_the_stopped_member check_exit_statuses
