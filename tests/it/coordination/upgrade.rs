//! The upgrade gate, on a cluster whose data the 0.2.0 release wrote.

use crate::coordination::ring::WITHIN;
use crate::support::archives::unpack_released;
use crate::support::writers::{Rng, Writers};
use crate::support::{Cluster, eventually};

/// Node 1 has the released data directory, whose member 2 was removed. Nodes 3 to 5 join it.
const MEMBERS: [u32; 4] = [1, 3, 4, 5];
const GATED: [&str; 5] = [
    "keyspace truncate set --yes",
    "keyspace drop counter --yes",
    "keyspace alter lww --kind mv --dry-run",
    "put lww a v --ttl 1h",
    "quiesce doc",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gated_features_are_rejected_until_every_member_takes_part_in_upgrade_finish() {
    let mut cluster = Cluster::prepare(5);
    let data = cluster.node(1).data_dir();
    std::fs::create_dir_all(&data).expect("a directory can be made");
    let released = unpack_released("0.2.0", "sled");
    std::fs::rename(released.path().join("data"), &data).expect("it replaces the empty directory");
    cluster.node(1).serve();
    for id in &MEMBERS[1..] {
        cluster.node(*id).found();
        cluster.node(*id).serve();
    }
    cluster.at(1, "topology set ring").ok();
    cluster.at(1, "keyspace create k --kind mv").ok();
    for id in MEMBERS {
        eventually("the node to join", WITHIN, || cluster.status(id).filter(|status| status["status"] == "active"));
    }
    cluster.wait_until_equal(&MEMBERS, WITHIN);
    let clients = MEMBERS.map(|id| cluster.client_of(id));
    let writers = Writers::start(&clients, 1, "k", Rng::from_environment().0);

    GATED.iter().for_each(|command| _ = cluster.at(3, command).exits(3).says("polyarch upgrade finish"));
    assert!(cluster.at(3, "status").ok().text().contains("polyarch upgrade finish"));
    cluster.node(4).stop();
    cluster.at(1, "upgrade finish --timeout 2s").exits(4).says("member 4");
    let status = cluster.at(1, "upgrade status --json --timeout 2s").ok().json();
    assert_eq!((&status["finished"], &status["members"][2]["state"]), (&false.into(), &"unreachable".into()));
    cluster.node(4).serve();
    cluster.at(1, "upgrade finish").ok();
    assert_eq!(cluster.at(4, "upgrade status --json").ok().json()["finished"], true);
    cluster.at(1, "upgrade finish").ok().says("already");
    GATED.iter().for_each(|command| _ = cluster.at(3, command).ok());

    let history = writers.finish().await;
    cluster.wait_until_equal(&MEMBERS, WITHIN);
    assert!(history.acked_len() > 0);
    assert_eq!(history.violations(&clients[2], "k").await, [""; 0]);
}
