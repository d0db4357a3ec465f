//! Stops by SIGTERM, and readiness.

use std::time::{Duration, Instant};

use crate::availability::probes::http;
use crate::certified::group::{FAST_ELECTIONS, SLOW_ELECTIONS, VOTERS, certified, member, monitored, other_voters};
use crate::coordination::ring::WITHIN;
use crate::ownership::load::Load;
use crate::support::{Cluster, eventually};

#[track_caller]
fn await_ready(cluster: &Cluster, server_id: u32) {
    let address = cluster.metrics_address(server_id);
    eventually("/readyz", WITHIN, || http(&address, "GET /readyz", "", "").filter(|status| *status == 200));
}

#[test]
fn a_leader_has_a_successor_before_it_exits() {
    let mut cluster = certified(3, SLOW_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    let term = cluster.term(leader);
    cluster.node(leader).stop();
    let log = std::fs::read_to_string(cluster.node(leader).log()).unwrap();
    assert!(log.contains(&format!("is the leader of term {}", term + 1)), "{log}");
    cluster.commit(other_voters(leader)[0], "a", "v");
}

/// Restarts each voter under load, and returns the longest time without a commit.
async fn restart_in_turn(settings: &str, downtime: Duration) -> Duration {
    let mut cluster = monitored(settings);
    cluster.wait_for_voters(&VOTERS);
    let term = cluster.term(1);
    let load = Load::start(VOTERS.map(|id| cluster.client_of(id)), async |client, key| {
        let is_committed = client.put("accounts", &key, "v").await.is_ok();
        (is_committed, is_committed.then(|| (Instant::now(), key)))
    });
    for id in VOTERS {
        load.advance(20);
        cluster.node(id).stop();
        load.advance(20);
        tokio::time::sleep(downtime).await;
        cluster.node(id).serve();
        await_ready(&cluster, id);
        let status = cluster.at(id, "certify status --json").ok().json();
        assert_eq!(member(&status, id)["role"], "follower", "{status}");
    }
    load.advance(20);
    let mut commits: Vec<_> = load.finish().await.into_iter().flatten().collect();
    let elections = cluster.term(1) - term;
    assert!((1..=3).contains(&elections), "{elections} elections");
    let keys = cluster.keys(1, "accounts");
    assert!(commits.iter().all(|(_, key)| keys.contains(key)));
    cluster.assert_one_history(&VOTERS);
    commits.sort();
    commits.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_that_follows_readiness_needs_only_handovers() {
    restart_in_turn(SLOW_ELECTIONS, Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement; .ci/long runs it"]
async fn measure_the_pauses_of_a_rolling_restart() {
    println!("longest pause: {:.2?}", restart_in_turn(SLOW_ELECTIONS, Duration::from_secs(10)).await);
}

#[test]
fn a_stopped_cluster_starts_one_ready_node_after_another() {
    let mut cluster = monitored(FAST_ELECTIONS);
    cluster.commit(1, "a", "one");
    cluster.stop();
    for id in VOTERS {
        cluster.node(id).serve();
        await_ready(&cluster, id);
    }
    assert_eq!(cluster.read(3, "a"), "one");
}

#[test]
fn a_voter_that_does_not_vote_is_not_ready_while_there_is_a_leader() {
    let mut cluster = monitored(SLOW_ELECTIONS);
    let [follower, _] = other_voters(cluster.wait_for_voters(&VOTERS));
    cluster.node(follower).stop();
    // A file instead of the directory makes the voter fail.
    let directory = cluster.raft_directory(follower);
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::write(&directory, "").unwrap();
    cluster.node(follower).serve();
    eventually("the alarm", WITHIN, || cluster.has_alarm(follower, "voter-failed").then_some(()));
    assert_eq!(http(cluster.metrics_address(follower), "GET /readyz", "", ""), Some(503));
    std::fs::remove_file(&directory).unwrap();
    await_ready(&cluster, follower);
}

#[test]
fn a_voter_is_drained_as_the_manual_describes() {
    let cluster = certified(4, FAST_ELECTIONS);
    cluster.wait_for_voters(&VOTERS);
    cluster.polyarch(["node", "drain", "3"]).exits(3).says("replace it first with `polyarch certify voters`");
    cluster.decided(1, "certify voters 1,2,4").ok();
    cluster.converge();
    cluster.polyarch(["node", "drain", "3"]).ok();
    cluster.commit(4, "a", "v");
}
