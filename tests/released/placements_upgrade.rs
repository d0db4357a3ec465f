//! Placements and members that run the binary that `POLYARCH_OLD_BINARY` names.

use std::path::Path;

use crate::redis_upgrade::older_with_gateway;
use crate::support::{BINARY, Cluster, EQUAL_MAX, eventually};

#[test]
fn an_older_node_never_serves_its_root_to_a_client_of_a_placement() {
    // Release 0.2.0 rejects a certificate that lists placements.
    let older = older_with_gateway();
    let mut cluster = Cluster::start_of(&older, 2, "");
    cluster.at(1, "keyspace create k --kind mv").ok();
    cluster.node(1).stop();
    cluster.permit(1, "eu");
    cluster.node(1).set_binary(Path::new(BINARY));
    cluster.node(1).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    if older != Path::new(BINARY) {
        cluster.at(1, "placement create eu").exits(3).says("upgrade finish");
    }
    let root = cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    assert_ne!(cluster.at(2, "put k key value --placement eu --timeout 2s").code, Some(0));
    assert_eq!(cluster.wait_until_equal(&[1, 2], EQUAL_MAX)[0]["applied"], root[0]["applied"]);

    cluster.node(2).stop();
    cluster.permit(2, "eu");
    cluster.node(2).set_binary(Path::new(BINARY));
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.at(1, "upgrade finish").ok();
    cluster.create_placement("eu", &[1, 2]);
}

/// The `format` in a holder's `identity.toml` of a placement.
fn format_of(cluster: &Cluster, placement: &str, server_id: u32) -> i64 {
    let text = std::fs::read_to_string(cluster.directory_of(placement, server_id).join("identity.toml")).unwrap();
    text.parse::<toml::Table>().unwrap()["format"].as_integer().unwrap()
}

fn restart_holding(cluster: &mut Cluster, server_id: u32, binary: &Path) {
    cluster.node(server_id).stop();
    cluster.permit(server_id, "eu,us");
    cluster.node(server_id).set_binary(binary);
    cluster.node(server_id).serve();
    cluster.wait_until_linked(EQUAL_MAX);
}

#[test]
#[ignore = "needs release 0.4.0 as POLYARCH_OLD_BINARY"]
fn placements_work_during_an_upgrade_from_0_4_0_and_follow_the_level_of_the_root() {
    let older = older_with_gateway();
    let mut cluster = Cluster::start_of(&older, 2, "");
    restart_holding(&mut cluster, 1, &older);
    restart_holding(&mut cluster, 2, &older);
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(2, "keyspace limit redis-0 1MiB").ok();

    restart_holding(&mut cluster, 1, Path::new(BINARY));
    cluster.create_placement("us", &[1, 2]);
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for id in [1, 2] {
        for placement in ["eu", "us"] {
            cluster.at(id, &format!("put k key-{id} value --placement {placement} --write-concern all")).ok();
            assert_eq!(format_of(&cluster, placement, id), 3, "0.4.0 can open the data");
            assert!(cluster.listed(placement, id).is_some());
        }
        assert_eq!(cluster.at(id, "keyspace limit redis-0 --json").ok().json()["limit_bytes"], 1 << 20);
    }
    cluster.at(1, "upgrade finish --timeout 2s").exits(4).says("older release");

    restart_holding(&mut cluster, 2, Path::new(BINARY));
    cluster.at(1, "upgrade finish").ok();
    for placement in ["eu", "us"] {
        let is_raised = |id: &u32| format_of(&cluster, placement, *id) == 4;
        eventually("the level of the placement", EQUAL_MAX, || [1, 2].iter().all(is_raised).then_some(()));
        assert_eq!(cluster.wait_until_equal_in(placement, &[1, 2])[0]["upgrade_finished"], true);
    }
}
