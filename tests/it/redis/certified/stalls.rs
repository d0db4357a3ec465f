//! Commands that keep a driver busy. An endless script does that for `script_ms_max`, on a machine of any speed.

use crate::certified::group::{SLOW_ELECTIONS, VOTERS, other_voters};
use crate::redis::WITHIN;
use crate::support::redis::Redis;
use crate::support::{Cluster, eventually, gateways};

const ENDLESS: &str = "EVAL while\t1\tdo\tend 0";

/// Database 0 is certified, and database 1 is active-active. The stalls outlast the timeouts of an election, of a forwarded
/// request and of a batch.
fn cluster(nodes: u32, stall_ms: u32, settings: &str) -> Cluster {
    let gateway = gateways::settings("redis", &format!("anonymous_role = 'write'\nscript_ms_max = {stall_ms}"));
    let gossip = "[gossip]\nidle_timeout_ms = 10000\n";
    let cluster = Cluster::start_with(nodes, &format!("{gateway}{gossip}{SLOW_ELECTIONS}{settings}"));
    cluster.start_group();
    cluster.decided(1, "keyspace certify redis-0").ok();
    cluster.wait_until_equal(&cluster.server_ids(), WITHIN);
    cluster
}

/// Returns when the node's driver runs the script of the returned client, or is about to.
fn stall(cluster: &Cluster, server_id: u32, database: u32) -> Redis {
    let mut redis = cluster.redis(server_id);
    redis.expect(&format!("SELECT {database}"), "OK");
    redis.send(ENDLESS);
    redis
}

fn lost_links(cluster: &Cluster) -> Vec<usize> {
    let count = |id| cluster.at(id, "events --limit 1000").ok().text().matches("is down").count();
    cluster.server_ids().into_iter().map(count).collect()
}

/// Increments a counter of each node at that node, until the script has ended. Each increment must take effect once.
fn count_during(cluster: &Cluster, mut script: Redis, databases: &[u32]) {
    std::thread::scope(|scope| {
        let script = std::sync::Arc::new(scope.spawn(move || {
            let reply = script.receive();
            assert!(reply.contains("the script was stopped"), "{reply}");
        }));
        for (id, database) in cluster.server_ids().into_iter().flat_map(|id| databases.iter().map(move |db| (id, db))) {
            let mut redis = cluster.redis(id);
            let script = script.clone();
            scope.spawn(move || {
                redis.expect(&format!("SELECT {database}"), "OK");
                for count in (1..).take_while(|_| !script.is_finished()) {
                    redis.expect(&format!("INCR at-{id}; GET at-{id}"), &format!("{count}; {count}"));
                    std::thread::sleep(std::time::Duration::from_millis(100));
                }
            });
        }
    });
}

#[test]
fn a_stalled_leader_and_owner_stays_and_all_clients_get_their_replies() {
    let cluster = cluster(3, 13_000, "");
    let leader = cluster.wait_for_voters(&VOTERS);
    cluster.redis(leader).expect("SELECT 1; SET k v", "OK; OK");
    cluster.at(leader, &format!("keyspace pin redis-1 {leader}")).ok();
    cluster.wait_until_equal(&VOTERS, WITHIN);
    let before = (cluster.term(leader), lost_links(&cluster));
    count_during(&cluster, stall(&cluster, other_voters(leader)[0], 0), &[0, 1]);
    assert_eq!((cluster.term(leader), lost_links(&cluster)), before);
}

#[test]
fn a_stuck_leader_is_replaced() {
    let mut cluster = cluster(3, 65_000, "stall_timeout_ms = 200\n");
    let leader = cluster.wait_for_voters(&VOTERS);
    let [other, _] = other_voters(leader);
    // A stuck node does not respond to `events`.
    let logs = [leader, other].map(|id| cluster.node(id).log());
    let count = |log: usize, text: &str| std::fs::read_to_string(&logs[log]).unwrap().matches(text).count();
    let leaders = count(1, "is the leader of term");
    let mut sentinel = cluster.redis(leader);
    let _script = stall(&cluster, leader, 1);
    eventually("the log line", WITHIN, || (count(0, "is stuck") > 0).then_some(()));
    for service in ["polyarch", "polyarch-certified"] {
        let lookup = format!("SENTINEL get-master-addr-by-name {service}");
        eventually("the node to name no master", WITHIN, || (sentinel.run(&lookup) == "nil").then_some(()));
    }
    eventually("the next leader", WITHIN, || (count(1, "is the leader of term") > leaders).then_some(()));
    cluster.redis(other).expect("INCR n", "1");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn the_stalled_hub_of_a_star_relays_between_the_voters() {
        let cluster = cluster(4, 13_000, "");
        cluster.at(1, "topology set star --hubs 4").ok();
        for id in cluster.server_ids() {
            let is_star =
                || cluster.at(id, "topology show").ok().text().contains("3 links up, 0 planned but down, 0 unp");
            eventually("the star", WITHIN, || is_star().then_some(()));
        }
        let leader = cluster.wait_for_voters(&VOTERS);
        // After 8 s the spokes also link around the hub, and close the links that they do not need for that.
        let lost_at_hub = || lost_links(&cluster)[3];
        let before = (cluster.term(leader), lost_at_hub());
        count_during(&cluster, stall(&cluster, 4, 1), &[0]);
        assert_eq!((cluster.term(leader), lost_at_hub()), before);
    }
}
