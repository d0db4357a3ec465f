//! Redis data and deadlines during a rolling upgrade from the binary that `POLYARCH_OLD_BINARY` names.

use std::path::Path;
use std::process::Command;

use crate::support::redis::open_gateway;
use crate::support::{BINARY, Cluster, EQUAL_MAX, finish};
use crate::upgrade::older;

const NODES: [u32; 3] = [1, 2, 3];

/// Writes every type at every node, with node 3 cut off, and compares what all nodes return afterwards.
fn write_and_compare(cluster: &Cluster, round: u32) {
    cluster.wait_for_links(EQUAL_MAX);
    cluster.isolate(3);
    for id in NODES {
        let deadline = 4_000_000_000 + 10 * round + id;
        let replies = cluster.redis(id).run(&format!(
            "INCR count; EXPIREAT count {deadline}; HINCRBY hash f 1; EXPIREAT hash {deadline}; SADD set {round}-{id}; \
             SET text {id} EXAT {deadline}; INCR gone; EXPIRE gone 900; DEL gone"
        ));
        assert!(replies.ends_with("1; OK; 1; 1; 1"), "{replies}");
    }
    cluster.heal(3);
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let writes = 3 * round;
    let deadline = 4_000_000_003 + 10 * round;
    for id in NODES {
        cluster.redis(id).expect(
            "GET count; HGET hash f; SCARD set; EXISTS gone; EXPIRETIME count; EXPIRETIME hash; GET text; EXPIRETIME text",
            &format!("{writes}; {writes}; {writes}; 0; {deadline}; {deadline}; 3; {deadline}"),
        );
    }
}

#[test]
fn all_releases_return_the_same_redis_data_during_an_upgrade() {
    let older = older();
    let mut version = Command::new(&older);
    version.arg("--version");
    // Release 0.2.0 reports this version, and has no Redis gateway.
    let older = if finish(version, b"").ok().text().contains("0.1.0") { BINARY.into() } else { older };
    let mut cluster = Cluster::start_of(&older, 3, &open_gateway());
    write_and_compare(&cluster, 1);
    for id in NODES {
        if id > 1 && older != Path::new(BINARY) {
            cluster.at(3, "upgrade finish --timeout 10s").exits(4).says("older release");
            cluster.at(1, "upgrade finish --timeout 2s").exits(4).says("older release");
        }
        let node = cluster.node(id);
        node.stop();
        node.set_binary(Path::new(BINARY));
        node.serve();
        write_and_compare(&cluster, id + 1);
    }
    cluster.at(1, "upgrade finish").ok();
    write_and_compare(&cluster, 5);
}
