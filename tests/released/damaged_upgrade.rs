//! The upgrade of a cluster in which 0.8.0 has accepted writes that it cannot read.

use std::path::Path;

use serde_json::json;

use crate::old_binary::OldBinary;
use crate::support::redis::open_gateway;
use crate::support::{BINARY, Cluster, EQUAL_MAX};

const NODES: [u32; 3] = [1, 2, 3];

fn keys(cluster: &Cluster, node: u32, keyspace: &str) -> Vec<String> {
    let scan = cluster.at(node, &format!("scan {keyspace} --keys-only --timeout 60s"));
    scan.ok().text().lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn unreadable_write_sets_from_0_8_0_and_all_later_writes_reach_every_node() {
    let old = OldBinary::of_release((0, 8));
    let mut cluster = Cluster::prepare_of(&old.path, 3);
    cluster.set_command_line(&old.path);
    cluster.begin(&open_gateway());
    cluster.at(1, "certify voters 1,2,3 --timeout 60s").ok();
    cluster.at(1, "keyspace create certified --kind doc --certified --timeout 60s").ok();
    cluster.at(1, "keyspace create plain --kind doc").ok();
    cluster.at(1, "put certified before {} --timeout 60s").ok();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);

    let document = json!({"/".repeat(2_048): 1});
    cluster.at(1, &format!("put plain long {document}")).ok();
    let name = "k".repeat(70_000);
    let replies = cluster.redis(2).run(&format!("MULTI; SET {name} 1 EX 1; DEL {name}; EXEC"));
    assert!(!replies.contains("ERR"), "{replies}");
    cluster.at(3, &format!("put certified long {document} --timeout 3s")).exits(4);
    let mut later = Vec::new();
    for id in NODES {
        for number in 0..5 {
            later.push(format!("later-{id}-{number}"));
            cluster.at(id, &format!("put plain later-{id}-{number} {{}}")).ok();
        }
    }

    // Node 1 crashes, and its operator follows the hint of the failed start.
    cluster.node(1).kill();
    assert!(!cluster.node(1).try_serve());
    let mut repair = std::process::Command::new(&old.path);
    repair.args(["repair", "--config"]).arg(cluster.node(1).config());
    crate::support::finish(repair, b"").ok();
    for id in NODES {
        let node = cluster.node(id);
        node.kill();
        node.set_binary(Path::new(BINARY));
        node.serve();
    }
    cluster.set_command_line(Path::new(BINARY));

    cluster.at(2, "put certified later {} --timeout 60s").ok();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    later.push("long".to_owned());
    assert_eq!(cluster.at(3, "get plain long").ok().json(), document);
    for id in NODES {
        assert_eq!(keys(&cluster, id, "plain"), later);
        assert_eq!(keys(&cluster, id, "certified"), ["before", "later", "long"]);
        assert_eq!(cluster.at(id, "quarantine list --json").ok().text(), "");
    }
    cluster.at(3, "delete plain long").ok();
    cluster.at(3, "delete certified long").ok();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    cluster.stop();
    cluster.verify_equal_histories();
}
