//! Rolling upgrades from the previous release, also of a cluster that has a lower level.

use std::path::Path;

use crate::old_binary::{OldBinary, await_finished, upgrade};
use crate::support::archives::unpack_released;
use crate::support::writers::{Rng, Writers};
use crate::support::{Cluster, EQUAL_MAX, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
async fn the_first_upgraded_node_raises_a_ring_that_never_finished_an_upgrade() {
    // Node 1 has the data of 0.2.0, whose member 2 was removed.
    const MEMBERS: [u32; 4] = [1, 3, 4, 5];
    let mut cluster = Cluster::prepare_of(&OldBinary::previous().path, 5);
    let data = cluster.node(1).data_dir();
    std::fs::create_dir_all(&data).unwrap();
    std::fs::rename(unpack_released("0.2.0", "sled").path().join("data"), &data).unwrap();
    cluster.node(1).serve();
    for id in &MEMBERS[1..] {
        cluster.node(*id).found();
        cluster.node(*id).serve();
    }
    cluster.at(1, "topology set ring").ok();
    cluster.at(1, "keyspace create k --kind mv").ok();
    for id in MEMBERS {
        eventually("the node to join", EQUAL_MAX, || cluster.status(id).filter(|status| status["status"] == "active"));
    }
    cluster.wait_until_equal(&MEMBERS, EQUAL_MAX);

    let clients = MEMBERS.map(|id| cluster.client_of(id));
    let writers = Writers::start(&clients, 1, "k", Rng::from_environment().0);
    for upgraded in MEMBERS {
        upgrade(&mut cluster, upgraded);
        cluster.at(upgraded, "put lww a v --write-concern all --timeout 60s").ok();
        for id in MEMBERS {
            // A lifetime needs a level that the data did not have.
            cluster.at(id, &format!("put lww {id} v --ttl 1h")).ok();
        }
    }
    let history = writers.finish().await;
    cluster.wait_until_equal(&MEMBERS, EQUAL_MAX);
    assert!(history.acked_len() > 0);
    assert_eq!(history.violations(&clients[2], "k").await, [""; 0]);
    await_finished(&cluster, &MEMBERS);
}

fn restart_holding(cluster: &mut Cluster, server_id: u32, binary: &Path) {
    cluster.node(server_id).stop();
    cluster.permit(server_id, "eu,us");
    cluster.node(server_id).set_binary(binary);
    cluster.node(server_id).serve();
    cluster.wait_until_linked(EQUAL_MAX);
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn declared_forms_merge_alike_during_an_upgrade() {
    let older = OldBinary::previous();
    let mut cluster = Cluster::start_of(&older.path, 2, "");
    cluster.at(1, "keyspace create d --kind doc --require /name").ok();
    cluster.at(1, "merge set d /stock=@sum /tags=@set").ok();
    cluster.at(1, r#"put d k {"name":"tea","stock":10,"tags":["a"]} --write-concern all"#).ok();
    upgrade(&mut cluster, 1);
    cluster.wait_until_linked(EQUAL_MAX);

    // Each release gets a context of the other.
    let context_of = |id| cluster.at(id, "get d k --json").ok().json()["context"].as_str().unwrap().to_owned();
    for (server_id, context, tags) in [(1, context_of(2), "[]"), (2, context_of(1), r#"["a","b"]"#)] {
        let document = format!(r#"{{"name":"tea","stock":9,"tags":{tags}}}"#);
        cluster.at(server_id, &format!("put d k {document} --context {context}")).ok();
    }
    cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
    for server_id in [1, 2] {
        assert_eq!(cluster.at(server_id, "get d k").ok().text().trim_end(), r#"{"name":"tea","stock":8,"tags":["b"]}"#);
    }

    use_guard_and_history(&cluster);
    // A node can return to the previous release.
    cluster.at(1, "keyspace type d /name=text --write-concern all").ok();
    restart_holding(&mut cluster, 1, &older.path);
    for server_id in [1, 2] {
        assert_eq!(cluster.at(server_id, "find d /name=TEA --keys-only").ok().text(), "k\n");
    }
}

/// Each node applies the settings and reads the entries of the other.
fn use_guard_and_history(cluster: &Cluster) {
    let schema = "[keyspaces.g]\nkind = 'doc'\nhistory.into = 'h'\nguards.final.when = ['/stage=paid']";
    cluster.at_with_input(1, "schema apply -", schema.as_bytes()).ok();
    for server_id in [1, 2] {
        cluster.wait_until_equal(&[1, 2], EQUAL_MAX);
        cluster.at(server_id, &format!(r#"put g k {{"stage":"paid","site":{server_id}}} --write-concern all"#)).ok();
    }
    for server_id in [1, 2] {
        cluster.at(server_id, "guard try g k --as jwt:ada --delete").exits(1).says("guard `final`");
        assert_eq!(cluster.at(server_id, "history g k --json").ok().json_lines().len(), 2);
    }
}

/// Twelve members are enough for the messages of large clusters.
#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_star_replicates_through_an_old_and_a_new_hub_during_an_upgrade() {
    let mut cluster = Cluster::prepare_of(&OldBinary::previous().path, 12);
    cluster.begin_star();
    cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
    (1..=12).step_by(2).for_each(|id| upgrade(&mut cluster, id));
    let mut written = 0;
    for hub in [1, 2] {
        let running = Vec::from_iter(hub..=12);
        cluster.restart_together(&[11, 12]);
        for id in &running {
            cluster.at(*id, &format!("put k key-{written} value")).ok();
            written += 1;
        }
        cluster.wait_until_equal(&running, EQUAL_MAX);
        for id in running {
            assert_eq!(cluster.at(id, "scan k --json").ok().json_lines().len(), written);
            let log = std::fs::read_to_string(cluster.node(id).log()).unwrap();
            assert!(!log.contains("does not support"), "{log}");
        }
        cluster.node(hub).kill();
    }
}
