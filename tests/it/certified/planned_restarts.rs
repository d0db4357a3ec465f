//! Stops by SIGTERM, and readiness.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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

/// Restarts each voter under load, and returns the longest time without a commit. During the seconds in which a voter
/// becomes ready, each client waits for `pause` before a write.
async fn restart_in_turn(settings: &str, downtime: Duration, pause: Duration) -> Duration {
    let mut cluster = monitored(settings);
    cluster.wait_for_voters(&VOTERS);
    let term = cluster.term(1);
    let is_paced = Arc::new(AtomicBool::new(false));
    let shared = is_paced.clone();
    let load = Load::start(VOTERS.map(|id| cluster.client_of(id)), move |client, key| {
        let is_paced = shared.load(Ordering::Relaxed);
        async move {
            if is_paced {
                tokio::time::sleep(pause).await;
            }
            let is_committed = client.put("accounts", &key, "v").await.is_ok();
            (is_committed, is_committed.then(|| (Instant::now(), key)))
        }
    });
    for id in VOTERS {
        load.advance(20);
        cluster.node(id).stop();
        load.advance(20);
        tokio::time::sleep(downtime).await;
        is_paced.store(!pause.is_zero(), Ordering::Relaxed);
        cluster.node(id).serve();
        await_ready(&cluster, id);
        is_paced.store(false, Ordering::Relaxed);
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
    restart_in_turn(SLOW_ELECTIONS, Duration::ZERO, Duration::from_millis(50)).await;
}

/// Three voters that advertise the name `localhost`, which is outdated once they have [moved](move_to_new_address).
fn named_voters(heartbeat: &str) -> Cluster {
    let mut cluster = Cluster::prepare(3);
    for id in VOTERS {
        let metrics = cluster.metrics_address(id);
        let address = cluster.address(id);
        let node = cluster.node(id);
        node.configure(&format!("[metrics]\nlisten = '{metrics}'"));
        node.set_environment("POLYARCH_ADVERTISE", &address.replace("127.0.0.1", "localhost"));
    }
    cluster.begin(&format!("{heartbeat}ready_wait_ms = 600000"));
    cluster.start_group();
    cluster.wait_for_voters(&VOTERS);
    cluster
}

/// Starts a stopped node at another IP address, as a new pod has.
fn move_to_new_address(cluster: &mut Cluster, server_id: u32) {
    let old: SocketAddr = cluster.address(server_id).parse().unwrap();
    let new = SocketAddr::from(([127, 0, 0, 20 + server_id as u8], old.port()));
    // The variable overrides the advertised address.
    cluster.node(server_id).place(new, new, &[]);
    cluster.node(server_id).serve();
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_rolling_restart_needs_only_handovers_although_the_names_keep_their_old_addresses() {
    let mut cluster = named_voters(SLOW_ELECTIONS);
    let term = cluster.term(1);
    for id in VOTERS {
        cluster.node(id).stop();
        for other in other_voters(id) {
            cluster.commit(other, &format!("without-{id}-at-{other}"), "v");
        }
        move_to_new_address(&mut cluster, id);
        await_ready(&cluster, id);
        let status = cluster.status(id).unwrap();
        assert!(status["peers"].as_array().unwrap().iter().all(|peer| peer["linked"] == true), "{status}");
    }
    cluster.commit(3, "last", "v");
    assert!(!cluster.has_logged(3, &format!("is the leader of term {}", term + 4)));
    cluster.assert_one_history(&VOTERS);
}

#[test]
fn a_starting_voter_is_not_ready_while_it_has_no_link_to_a_running_voter() {
    let mut cluster = named_voters(FAST_ELECTIONS);
    let readiness = |cluster: &Cluster| http(cluster.metrics_address(1), "GET /readyz", "", "");
    cluster.node(1).stop();
    cluster.on_end(2, 1, &["cut"]);
    cluster.on_end(3, 1, &["cut"]);
    cluster.node(1).serve();
    // The alarm takes longer than a voter waits for a leader.
    eventually("the alarm", WITHIN, || cluster.has_alarm(1, "no-quorum").then_some(()));
    assert_eq!(readiness(&cluster), Some(503));

    // If node 2 stopped now, the other two would have no quorum.
    cluster.on_end(2, 1, &["heal", "--no-wait"]);
    cluster.commit(1, "a", "v");
    cluster.wait_for_voters(&VOTERS);
    assert_eq!(readiness(&cluster), Some(503));
    cluster.on_end(3, 1, &["heal", "--no-wait"]);
    await_ready(&cluster, 1);
}

#[test]
fn a_stopped_cluster_starts_one_ready_node_after_another() {
    let mut cluster = monitored(&format!("{FAST_ELECTIONS}ready_wait_ms = 3000"));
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

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a measurement"]
    async fn measure_the_pauses_of_a_rolling_restart() {
        let longest = restart_in_turn(SLOW_ELECTIONS, Duration::from_secs(10), Duration::ZERO).await;
        println!("longest pause: {longest:.2?}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_rolling_restart_under_full_load_needs_only_handovers() {
        restart_in_turn(SLOW_ELECTIONS, Duration::ZERO, Duration::ZERO).await;
    }
}
