//! A slow voter.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;

use crate::certified::group::{FAST_ELECTIONS, VOTERS, member, monitored, other_voters};
use crate::coordination::ring::WITHIN;
use crate::support::programs::send_signal;
use crate::support::{Cluster, eventually};

/// A sample of a node's metrics.
fn sample(cluster: &Cluster, server_id: u32, name: &str) -> Option<f64> {
    let (mut stream, mut response) = (TcpStream::connect(cluster.metrics_address(server_id)).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[test]
fn a_paused_voter_delays_only_write_concern_all_and_its_lag_is_a_metric_and_an_alarm() {
    let mut cluster = monitored(FAST_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    let [paused, follower] = other_voters(leader);
    let running = [leader, follower];
    cluster.node(paused).pause();
    for (count, id) in running.into_iter().cycle().take(10).enumerate() {
        cluster.commit(id, "a", &count.to_string());
        assert_eq!(cluster.read(id, "a"), count.to_string());
    }
    cluster.decided(follower, "put accounts b v --write-concern majority").ok();
    let late = cluster.decided(follower, "put accounts c v --write-concern all --timeout 3s --json").exits(5).json();
    assert_eq!(late["missing"], json!([paused]));
    assert_eq!(cluster.read(leader, "c"), "v");

    let lag =
        |cluster: &Cluster, id, unit| sample(cluster, id, &format!("polyarch_voter_lag_{unit}{{voter=\"{paused}\"}}"));
    eventually("the leader to report the lag", WITHIN, || {
        running.into_iter().find(|id| {
            lag(&cluster, *id, "entries") >= Some(12.0)
                && lag(&cluster, *id, "seconds") >= Some(10.0)
                && cluster.has_alarm(*id, "voter-lagging")
        })
    });
    cluster.wait_for_group(leader, "the lag", |status| member(status, paused)["lag_entries"].as_u64() >= Some(12));

    let pid = cluster.node(paused).pid().unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| cluster.decided(follower, "put accounts d v --write-concern all --timeout 60s"));
        eventually("the commit", WITHIN, || (cluster.at(leader, "get accounts d").code == Some(0)).then_some(()));
        let has_waited = !waiting.is_finished();
        send_signal("CONT", pid);
        waiting.join().unwrap().ok();
        assert!(has_waited);
    });
    assert_eq!(cluster.at(paused, "get accounts d --stale").ok().text(), "v");
    eventually("the lag to end", WITHIN, || {
        let has_ended = running.iter().all(|id| !cluster.has_alarm(*id, "voter-lagging"));
        let is_current = |id: &u32| *id == paused || lag(&cluster, *id, "entries") == Some(0.0);
        (has_ended && is_current(&cluster.wait_for_voters(&VOTERS))).then_some(())
    });
}
