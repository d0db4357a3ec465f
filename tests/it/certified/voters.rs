//! Replacing voters, and a whole group.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::certified::group::{FAST_ELECTIONS, VOTERS, certified, member, other_voters};
use crate::support::{Cluster, command};

fn listed(voters: &[u32]) -> String {
    voters.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

#[test]
fn a_change_of_the_voters_waits_for_a_node_that_is_about_to_join() {
    let mut cluster = Cluster::prepare(2);
    cluster.node(1).found();
    cluster.node(1).serve();
    cluster.decided(1, "certify voters 1").ok();
    cluster.at(1, "certify voters 2,2 --timeout 1h").exits(3).says("listed twice");

    let mut change = command();
    change.args(["certify", "voters", "1,2", "--timeout", "2m", "--node", &cluster.address(1)]);
    change.env("POLYARCH_PROFILE", cluster.profile()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut change = change.spawn().unwrap();
    let mut notes = BufReader::new(change.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(notes.next().unwrap(), "note: waiting, because server 2 is not a member");
    cluster.node(2).found();
    cluster.node(2).serve();
    let rest: Vec<String> = notes.collect();
    assert!(change.wait().unwrap().success(), "{rest:?}");
    cluster.wait_for_voters(&[1, 2]);
}

#[test]
fn a_live_leader_and_then_a_dead_voter_are_replaced() {
    let mut cluster = certified(4, FAST_ELECTIONS);
    cluster.commit(4, "a", "one");
    cluster.at(4, "certify voters 1,2,9").exits(3).says("server 9 is not a member");
    let leader = cluster.wait_for_voters(&VOTERS);
    cluster.at(4, &format!("node drain {leader}")).exits(3).says("polyarch certify voters");

    let [kept, dead] = other_voters(leader);
    let mut voters = [kept, dead, 4];
    voters.sort_unstable();
    cluster.decided(4, &format!("certify voters {}", listed(&voters))).ok();
    cluster.wait_for_voters(&voters);
    cluster.wait_for_group(4, "the old voter to leave", |status| member(status, leader)["role"] == "non-voter");
    cluster.commit(leader, "b", "two");

    cluster.node(dead).kill();
    cluster.commit(4, "c", "three");
    let mut voters = [kept, leader, 4];
    voters.sort_unstable();
    cluster.decided(kept, &format!("certify voters {}", listed(&voters))).ok();
    cluster.at(kept, &format!("node remove {dead} --force")).ok();
    cluster.wait_for_voters(&voters);

    // The two voters that were added are a majority.
    cluster.node(kept).kill();
    cluster.commit(4, "d", "four");
    cluster.node(kept).serve();
    cluster.wait_for_voters(&voters);
    assert_eq!(cluster.decided(kept, "scan accounts --keys-only").ok().text(), "a\nb\nc\nd\n");
    cluster.assert_one_history(&voters);
}

#[test]
fn after_the_majority_is_lost_for_good_a_new_group_keeps_what_a_survivor_had() {
    let mut cluster = certified(4, FAST_ELECTIONS);
    cluster.isolate(3);
    let written = cluster.decided(4, "put accounts a one --json").ok().json();
    assert_eq!(cluster.read(4, "a"), "one");
    // Of the survivors, only the non-voter has the transaction.
    [1, 2].iter().for_each(|id| cluster.node(*id).kill());
    cluster.mend(3, 4);
    cluster.wait_for_group(3, "the lease to end", |status| status["has_quorum"] == false);
    cluster.at(3, "certify voters 3 --timeout 2s").exits(3).says("no quorum");
    cluster.at(3, "certify voters 3 --new-group --timeout 2s").exits(4).says("1, 2");

    [1, 2].iter().for_each(|id| _ = cluster.at(3, &format!("node remove {id} --force")).ok());
    cluster.decided(3, "certify voters 3 --new-group").ok();
    assert_eq!(cluster.decided(3, "get accounts a --json").ok().json()["siblings"][0]["gtid"], written["gtid"]);
    cluster.decided(4, "put accounts a two --if-absent").exits(3);
    cluster.commit(4, "a", "two");
    cluster.decided(4, "certify voters 3,4").ok();
    cluster.wait_for_voters(&[3, 4]);
    assert_eq!(cluster.read(3, "a"), "two");
    cluster.assert_one_history(&[3, 4]);
}

#[test]
fn a_leader_that_was_just_removed_can_be_added_again_immediately() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    let leader = cluster.wait_for_voters(&VOTERS);
    // A slow start of the group raises the same alarm.
    let log = cluster.node(leader).log();
    let alarms = || {
        let log = std::fs::read_to_string(&log).unwrap();
        ["this node reaches no leader", "this node has no quorum"].map(|text| log.matches(text).count())
    };
    let before = alarms();
    cluster.at(leader, &format!("node remove {leader}")).exits(3).says("it is a voter");
    cluster.decided(leader, &format!("certify voters {}", listed(&other_voters(leader)))).ok();
    cluster.decided(leader, "certify voters 1,2,3").ok();
    assert_eq!(alarms(), before);
    cluster.wait_for_voters(&VOTERS);
}
