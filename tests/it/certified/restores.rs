//! Voters that are restored from images and backups.

use std::fs;

use serde_json::json;

use crate::certified::group::{FAST_ELECTIONS, VOTERS, certified, member};
use crate::coordination::ring::WITHIN;
use crate::support::Cluster;

#[test]
fn a_voter_from_an_old_image_forms_no_majority_that_lacks_a_commit() {
    let mut cluster = certified(3, FAST_ELECTIONS);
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
