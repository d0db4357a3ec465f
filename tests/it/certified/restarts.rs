//! The restart check, and voters with damaged files.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::certified::group::{ALL_MEMBERS, FAST_ELECTIONS, SLOW_ELECTIONS, VOTERS, certified, member, other_voters};
use crate::coordination::ring::WITHIN;
use crate::support::{Cluster, eventually};

#[test]
fn two_of_three_voters_commit_after_each_has_restarted() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.commit(1, "a", "one");
    cluster.wait_for_voters(&VOTERS);
    cluster.node(3).kill();
    for id in [2, 1] {
        cluster.node(id).kill();
        cluster.node(id).serve();
        cluster.commit(id, "b", &id.to_string());
    }
    [1, 2].iter().for_each(|id| cluster.node(*id).kill());
    [1, 2].iter().for_each(|id| cluster.node(*id).serve());
    assert_eq!([cluster.read(2, "a"), cluster.read(2, "b")], ["one", "1"]);
    cluster.node(3).serve();
    cluster.wait_for_voters(&VOTERS);
    cluster.assert_one_history(&VOTERS);
    assert!(!VOTERS.iter().any(|id| cluster.has_logged(*id, "was restored")));
}

#[test]
fn four_of_five_voters_commit_after_two_have_restarted() {
    let voters = [1, 2, 3, 4, 5];
    let mut cluster = certified(5, FAST_ELECTIONS);
    cluster.decided(1, "certify voters 1,2,3,4,5").ok();
    cluster.wait_for_voters(&voters);
    cluster.node(5).kill();
    for id in [1, 2] {
        cluster.node(id).stop();
        cluster.node(id).serve();
        cluster.commit(id, "a", &id.to_string());
    }
    // Both restarted voters are needed now.
    cluster.node(4).kill();
    cluster.commit(3, "b", "v");
    assert_eq!(cluster.read(1, "a"), "2");
}

#[test]
fn the_restarts_of_a_follower_start_no_term() {
    restart_a_follower(2);
}

fn restart_a_follower(rounds: u32) {
    let mut cluster = certified(3, SLOW_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    let [follower, _] = other_voters(leader);
    let term = cluster.term(leader);
    for round in 0..rounds {
        cluster.node(follower).kill();
        cluster.commit(leader, "a", &round.to_string());
        cluster.node(follower).serve();
        assert_eq!(cluster.wait_for_voters(&VOTERS), leader);
    }
    assert_eq!(cluster.term(leader), term);
}

#[test]
fn with_all_members_a_voter_that_restarts_while_another_is_dead_waits_for_an_operator() {
    let mut cluster = certified(3, &format!("{FAST_ELECTIONS}{ALL_MEMBERS}"));
    cluster.commit(1, "a", "one");
    cluster.node(3).kill();
    cluster.node(2).stop();
    cluster.node(2).serve();
    cluster.wait_for_group(1, "node 2 to wait for node 3", |status| {
        let restarted = member(status, 2);
        status["has_quorum"] == false && restarted["role"] == "checking" && restarted["awaited"] == json!([3])
    });
    cluster.assert_no_quorum(2);
    cluster.at(2, "put accounts b v --timeout 2s").exits(3).says("waits for member 3").says("confirm --without 3");
    cluster.at(2, "confirm --without 3").ok();
    cluster.commit(2, "b", "two");
    assert_eq!(cluster.read(1, "a"), "one");
    cluster.node(3).serve();
    assert_eq!(cluster.read(3, "b"), "two");
    cluster.assert_one_history(&VOTERS);
}

#[test]
fn with_trust_disk_a_restarted_voter_waits_only_if_it_has_lost_its_raft_log() {
    let mut cluster = certified(3, &format!("{FAST_ELECTIONS}restart_check = \"trust-disk\"\n"));
    cluster.commit(1, "a", "one");
    cluster.wait_for_voters(&VOTERS);
    VOTERS.iter().for_each(|id| cluster.node(*id).kill());
    [1, 2].iter().for_each(|id| cluster.node(*id).serve());
    assert_eq!(cluster.read(2, "a"), "one");
    cluster.commit(2, "b", "two");

    cluster.node(2).stop();
    fs::remove_dir_all(cluster.raft_directory(2)).unwrap();
    cluster.node(2).serve();
    cluster.wait_for_group(1, "node 2 to wait for node 3", |status| member(status, 2)["awaited"] == json!([3]));
    cluster.node(3).serve();
    assert_eq!(cluster.read(3, "b"), "two");
    cluster.assert_one_history(&VOTERS);
}

/// Changes a byte of the first copy of `text` in the files of a directory.
fn corrupt(directory: &Path, text: &str) {
    let damaged = fs::read_dir(directory).unwrap().flatten().find_map(|file| {
        let mut bytes = fs::read(file.path()).ok()?;
        let at = bytes.windows(text.len()).position(|window| window == text.as_bytes())?;
        bytes[at] ^= 0xff;
        fs::write(file.path(), bytes).ok()
    });
    assert!(damaged.is_some(), "no file of {} contains `{text}`", directory.display());
}

/// Returns with voter 3 stopped, and a value `early-value` well before the end of its logs.
fn stopped_voter() -> Cluster {
    let mut cluster = certified(3, FAST_ELECTIONS);
    for (key, value) in [("a", "early-value"), ("b", "two"), ("c", "three")] {
        cluster.decided(1, &format!("put accounts {key} {value} --write-concern all")).ok();
        cluster.wait_for_voters(&VOTERS);
    }
    cluster.node(3).stop();
    cluster
}

/// Asserts that voter 3 is needed for a commit, and has all data.
fn assert_votes_again(cluster: &mut Cluster) {
    cluster.wait_for_voters(&VOTERS);
    cluster.assert_one_history(&VOTERS);
    cluster.node(1).kill();
    cluster.commit(3, "z", "last");
    assert_eq!(cluster.read(3, "a"), "early-value");
}

#[test]
fn a_damaged_raft_log_stops_only_the_voter_until_an_operator_deletes_the_log() {
    let mut cluster = stopped_voter();
    corrupt(&cluster.raft_directory(3), "early-value");
    cluster.node(3).serve();
    eventually("the alarm", WITHIN, || cluster.has_alarm(3, "voter-failed").then_some(()));
    let status = cluster.wait_for_group(1, "the failure", |status| member(status, 3)["role"] == "failed");
    assert!(member(&status, 3)["failure"].as_str().unwrap().contains("Raft log"), "{status}");
    cluster.at(3, "put notes n v").ok();
    cluster.commit(3, "d", "four");
    assert_eq!(cluster.read(3, "d"), "four");

    cluster.node(3).stop();
    fs::remove_dir_all(cluster.raft_directory(3)).unwrap();
    cluster.node(3).serve();
    assert_votes_again(&mut cluster);
}

#[test]
fn a_voters_directory_is_verified_and_repaired_like_any_other() {
    let mut cluster = stopped_voter();
    let directory = cluster.node(3).data_dir();
    let verify = |cluster: &Cluster| cluster.polyarch(["verify", "--json", directory.to_str().unwrap()]);
    assert_eq!(verify(&cluster).ok().json()["clean"], true);
    assert_eq!(cluster.offline(3, &["repair", "--json"]).ok().json()["repaired"], false);
    corrupt(&directory.join("log"), "early-value");
    verify(&cluster).exits(3);
    assert_eq!(cluster.offline(3, &["repair", "--json"]).ok().json()["repaired"], true);
    verify(&cluster).ok();
    cluster.commit(1, "d", "four");
    cluster.node(3).serve();
    assert_votes_again(&mut cluster);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn many_restarts_of_a_follower_start_no_term() {
        restart_a_follower(6);
    }
}
