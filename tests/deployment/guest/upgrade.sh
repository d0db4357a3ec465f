# shellcheck shell=bash disable=SC2016
# Installs a cluster with the Compose file, the page and the binary of 0.4.0, and follows deploy/compose/UPGRADE.md.
. tests/deployment/guest/docker.sh

shell=bash

install_the_release() {
    local released_page=/mnt/release/docs/deployment/compose.md
    cd /mnt/release || exit
    replace_build_stage
    run_section $released_page Start
    cd deploy/compose || exit
    run_section $released_page 'Add users' 'echo $TOKEN > /run/token'
    docker exec polyarch-node-1-1 polyarch --version | grep -F 0.4.0
}

upgrade() {
    local cluster
    cluster=$(cluster_id 1)
    cp --recursive /mnt/clone/. /mnt/release
    follow_with_certified_writes 'Upgrade from 0.4.0'
    check_backends sled
    check_cluster "$cluster"
}

run_steps prepare_docker install_the_release upgrade check_confinement check_exit_statuses
