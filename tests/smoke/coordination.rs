//! Features for which nodes wait for each other.

use crate::shared::{cluster, cluster_with};

#[test]
fn only_one_node_creates_a_certified_key() {
    let cluster = cluster();
    cluster.everywhere("keyspace create accounts --kind lww --certified");
    cluster.at(2, "put accounts ada 100 --if-absent").ok();
    cluster.at(3, "put accounts ada 200 --if-absent").exits(3);
    cluster.prints(3, "get accounts ada", "100");
}

#[test]
fn a_write_is_forwarded_to_the_owner_of_its_key() {
    let cluster = cluster_with("seats", "lww");
    cluster.everywhere("ranges set seats --integer 1-1000=2");
    let written = cluster.at(3, "put seats 7 ada --json").ok().json();
    assert!(written["gtid"].as_str().unwrap().starts_with("2-"), "{written}");
}

#[test]
fn two_nodes_insert_under_distinct_ids() {
    let cluster = cluster_with("tickets", "lww");
    let ids = [1, 2].map(|server_id| cluster.at(server_id, "insert tickets new").ok().text());
    assert_ne!(ids[0], ids[1]);
    cluster.prints(2, &format!("get tickets {}", ids[1].trim()), "new");
}

#[test]
fn a_quiesce_stops_the_writes_of_every_node() {
    let cluster = cluster_with("paused", "lww");
    cluster.at(1, "quiesce paused").ok();
    cluster.at(3, "put paused k v").exits(3).says("quiesce");
    cluster.at(1, "quiesce --release").ok();
    cluster.at(1, "put paused k v").ok();
}

#[test]
fn a_keyspace_is_renamed_and_dropped_and_the_drop_is_audited() {
    let cluster = cluster_with("carts", "lww");
    cluster.at(1, "put carts ada tea").ok();
    cluster.at(1, "keyspace rename carts baskets").ok();
    cluster.prints(1, "get baskets ada", "tea");
    cluster.at(1, "keyspace drop baskets --yes").ok();
    cluster.at(1, "get baskets ada").exits(3);
    assert!(cluster.at(1, "audit --action keyspace-drop").ok().text().contains("baskets"));
}

#[test]
fn a_placement_is_stored_only_by_its_holders() {
    let cluster = cluster();
    cluster.create_placement("eu", &[1, 2]);
    cluster.everywhere("put k key stays-in-europe --placement eu");
    cluster.prints(2, "get k key --placement eu", "stays-in-europe");
    assert!(cluster.directory_of("eu", 2).exists());
    assert!(!cluster.directory_of("eu", 3).exists());
}
