//! The features of 0.4.0 during a rolling upgrade: a certified Redis database, the newer Redis types and a placement.

use crate::certified_upgrade::await_voters;
use crate::finished_upgrade::format_in;
use crate::old_binary::{OldBinary, upgrade};
use crate::support::redis::open_gateway;
use crate::support::{Cluster, EQUAL_MAX, eventually};

const NODES: [u32; 3] = [1, 2, 3];

/// Writes at every node, and compares what all nodes return afterwards. The first round is 0.
fn write_and_compare(cluster: &Cluster, round: u32) {
    cluster.wait_for_links(EQUAL_MAX);
    await_voters(cluster);
    cluster.wait_until_equal_in("eu", &NODES);
    for id in NODES {
        let count = 3 * round + id;
        let mut redis = cluster.redis(id);
        let replies = redis.run(&format!("RPUSH list {count}; ZINCRBY zset 0.5 m; XADD stream * n {count}"));
        assert!(!replies.contains("ERR"), "{replies}");
        redis.expect(&format!("SELECT 1; INCR count; RPUSH queue {count}"), &format!("OK; {count}; {count}"));
        cluster.at(id, &format!("put k key-{count} value --placement eu")).ok();
    }
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    cluster.wait_until_equal_in("eu", &NODES);
    let writes = 3 * round + 3;
    let score = f64::from(writes) / 2.0;
    for id in NODES {
        cluster.redis(id).expect(
            "LLEN list; ZSCORE zset m; XLEN stream; SELECT 1; GET count; LINDEX queue -1",
            &format!("{writes}; {score}; {writes}; OK; {writes}; {writes}"),
        );
        assert_eq!(cluster.at(id, "scan k --count --placement eu").ok().text().trim(), writes.to_string());
    }
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_certified_database_and_a_placement_work_during_an_upgrade() {
    let mut cluster = Cluster::prepare_of(&OldBinary::previous().path, 3);
    NODES.into_iter().for_each(|id| cluster.permit(id, "eu"));
    cluster.begin(&open_gateway());
    cluster.at(1, "certify voters 1,2,3 --timeout 60s").ok();
    cluster.at(1, "keyspace certify redis-1 --timeout 60s").ok();
    cluster.create_placement("eu", &NODES);
    write_and_compare(&cluster, 0);
    for id in NODES {
        upgrade(&mut cluster, id);
        write_and_compare(&cluster, id);
    }
    cluster.at(1, "upgrade finish --timeout 60s").ok();
    let identity = cluster.directory_of("eu", 1).join("identity.toml");
    eventually("the placement to finish", EQUAL_MAX, || (format_in(&identity) == 9).then_some(()));
    write_and_compare(&cluster, 4);
}
