//! Voters that are restored from images and backups.

use std::fs;

use serde_json::json;

use crate::certified::group::{ALL_MEMBERS, FAST_ELECTIONS, VOTERS, certified, member, other_voters};
use crate::coordination::ring::WITHIN;
use crate::support::{Cluster, eventually};

#[test]
fn a_voter_that_a_member_has_seen_further_waits_for_all_voters() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    let image = cluster.node(2).stop_and_take_image();
    cluster.node(2).serve();
    cluster.commit(1, "a", "old");
    // The leader has seen node 2 advance, and if that is node 2, the others have seen its new term.
    let leader = cluster.wait_for_voters(&VOTERS);
    let witness = if leader == 2 { 1 } else { leader };
    let holder = 4 - witness;
    cluster.node(witness).stop();
    cluster.commit(2, "a", "new");
    [2, holder].iter().for_each(|id| cluster.node(*id).kill());

    cluster.node(2).restore_image(&image);
    [2, witness].iter().for_each(|id| cluster.node(*id).serve());
    eventually("the alarm", WITHIN, || cluster.has_alarm(2, "voter-restored").then_some(()));
    cluster.at(2, &format!("confirm --without {witness} --timeout 1s")).says("disk was restored");
    // The next process still knows.
    cluster.node(2).stop();
    cluster.node(2).serve();
    cluster.wait_for_group(2, "node 2 to wait", |status| member(status, 2)["awaited"] == json!([holder]));
    cluster.assert_no_quorum(2);
    cluster.node(holder).serve();
    assert_eq!(cluster.read(2, "a"), "new");
    cluster.wait_for_voters(&VOTERS);
    cluster.assert_one_history(&VOTERS);
}

/// The three faults that the default does not cover.
#[test]
fn two_histories_stop_the_group_until_a_new_one_starts_with_the_commits_of_both() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.decided(1, "put accounts a old --write-concern all").ok();
    let holder = cluster.wait_for_voters(&VOTERS);
    let [restored, stale] = other_voters(holder);
    cluster.node(stale).kill();
    let image = cluster.node(restored).stop_and_take_image();
    cluster.node(holder).kill();
    [holder, restored].iter().for_each(|id| cluster.node(*id).serve());
    // If the other voter leads by now, a commit alone could be in the holder's Raft log only.
    cluster.decided(holder, "put accounts missed v --write-concern 2 --timeout 60s").ok();
    cluster.node(restored).kill();
    cluster.node(holder).stop();

    cluster.node(restored).restore_image(&image);
    [restored, stale].iter().for_each(|id| cluster.node(*id).serve());
    cluster.commit(restored, "b", "v");
    cluster.node(holder).serve();
    assert_stopped_until_a_new_group(&mut cluster);
    assert!(cluster.has_logged(restored, "is concurrent with other certified write sets"));
    assert_eq!(cluster.keys(restored, "accounts"), ["a", "b", "c", "missed"]);
}

#[test]
fn a_voter_that_is_restored_to_a_sole_voter_stops_the_group_when_it_meets_the_others() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.decided(1, "certify voters 1").ok();
    cluster.commit(1, "a", "v");
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.wait_for_voters(&VOTERS);
    cluster.node(1).kill();
    cluster.commit(2, "b", "v");
    [2, 3].iter().for_each(|id| cluster.node(*id).kill());

    cluster.node(1).restore_image(&image);
    cluster.node(1).serve();
    cluster.commit(1, "alone", "v");
    [2, 3].iter().for_each(|id| cluster.node(*id).serve());
    assert_stopped_until_a_new_group(&mut cluster);
    assert_eq!(cluster.keys(1, "accounts"), ["a", "alone", "b", "c"]);
}

#[test]
fn a_sole_voter_continues_after_it_is_restored_from_an_image() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.decided(1, "certify voters 1").ok();
    cluster.wait_for_voters(&[1]);
    cluster.commit(1, "a", "v");
    let image = cluster.node(1).stop_and_take_image();
    cluster.node(1).serve();
    cluster.decided(1, "put accounts b v --write-concern all --timeout 60s").ok();
    cluster.node(1).kill();

    cluster.node(1).restore_image(&image);
    cluster.node(1).serve();
    cluster.commit(1, "c", "v");
    cluster.wait_until_equal(&VOTERS, WITHIN);
    cluster.commit(2, "d", "v");
    assert_eq!(cluster.keys(2, "accounts"), ["a", "b", "c", "d"]);
    assert!(VOTERS.iter().all(|id| !cluster.has_alarm(*id, "voters-diverged")));
}

/// Also commits the key `c` in the new group.
fn assert_stopped_until_a_new_group(cluster: &mut Cluster) {
    let await_alarm = |cluster: &Cluster, is_active: bool| {
        let all_agree = || VOTERS.iter().all(|id| cluster.has_alarm(*id, "voters-diverged") == is_active);
        eventually("the alarm to change", WITHIN, || all_agree().then_some(()));
    };
    await_alarm(cluster, true);
    VOTERS.iter().for_each(|id| cluster.node(*id).kill());
    VOTERS.iter().for_each(|id| cluster.node(*id).serve());
    await_alarm(cluster, true);
    VOTERS.iter().for_each(|id| cluster.assert_no_quorum(*id));

    let repair = "certify voters 1,2,3 --new-group";
    cluster.at(2, "put accounts refused v --timeout 2s").says(repair);
    cluster.wait_for_links(WITHIN);
    cluster.decided(2, repair).ok();
    await_alarm(cluster, false);
    cluster.wait_for_voters(&VOTERS);
    cluster.commit(1, "c", "v");
    cluster.wait_until_equal(&VOTERS, WITHIN);
}

#[test]
fn with_all_members_a_voter_from_an_old_image_forms_no_majority_that_lacks_a_commit() {
    let mut cluster = certified(3, &format!("{FAST_ELECTIONS}{ALL_MEMBERS}"));
    cluster.commit(1, "a", "old");
    let image = cluster.node(2).stop_and_take_image();
    cluster.node(2).serve();
    cluster.wait_for_voters(&VOTERS);
    cluster.node(3).kill();
    cluster.commit(1, "a", "new");
    [1, 2].iter().for_each(|id| cluster.node(*id).kill());

    // Only node 1 has the commit now, and the other two would be a majority.
    cluster.node(2).restore_image(&image);
    [2, 3].iter().for_each(|id| cluster.node(*id).serve());
    cluster.wait_for_group(2, "both voters to wait for node 1", |status| {
        [2, 3].iter().all(|id| member(status, *id)["awaited"] == json!([1]))
    });
    cluster.assert_no_quorum(2);
    cluster.node(1).serve();
    assert_eq!(cluster.read(2, "a"), "new");
    cluster.wait_for_voters(&VOTERS);
    cluster.assert_one_history(&VOTERS);
    cluster.node(1).kill();
    cluster.commit(2, "b", "v");
    assert_eq!(cluster.read(3, "a"), "new");
}

fn back_up(cluster: &Cluster, server_id: u32, name: &str) -> String {
    let backup = cluster.directory().join(name).display().to_string();
    cluster.at(server_id, &format!("backup {backup}")).ok();
    backup
}

fn restore(cluster: &mut Cluster, server_id: u32, backup: &str) {
    fs::remove_dir_all(cluster.node(server_id).data_dir()).unwrap();
    cluster.offline(server_id, &["restore", backup]).ok();
    assert!(!cluster.raft_directory(server_id).exists());
    cluster.node(server_id).serve();
}

#[test]
fn one_voter_from_a_backup_rejoins_and_all_voters_from_backups_need_a_new_group() {
    let mut cluster = certified(3, FAST_ELECTIONS);
    cluster.decided(1, "put accounts a monday --write-concern all").ok();
    let monday = back_up(&cluster, 1, "monday");
    cluster.decided(1, "put accounts a tuesday --write-concern all").ok();
    let tuesday = back_up(&cluster, 2, "tuesday");
    let lost = cluster.commit(1, "a", "wednesday");

    let leader = cluster.wait_for_voters(&VOTERS);
    cluster.node(leader).kill();
    restore(&mut cluster, leader, &monday);
    assert_eq!(cluster.read(leader, "a"), "wednesday");
    cluster.wait_for_voters(&VOTERS);

    VOTERS.iter().for_each(|id| cluster.node(*id).kill());
    for (id, backup) in [(1, &monday), (2, &monday), (3, &tuesday)] {
        restore(&mut cluster, id, backup);
    }
    cluster.wait_for_links(WITHIN);
    cluster.assert_no_quorum(1);
    cluster.decided(1, "certify voters 1,2,3 --new-group").ok();
    assert_eq!(cluster.read(1, "a"), "tuesday");
    assert_ne!(cluster.commit(2, "a", "thursday")["gtid"], lost["gtid"]);
    cluster.wait_for_voters(&VOTERS);
    cluster.assert_one_history(&VOTERS);
    cluster.stop();
    cluster.verify_equal_histories();
}
