//! Cuts, kills and changes of the cluster.

use serde_json::json;

use crate::support::{Cluster, EQUAL_MAX};

#[test]
fn both_sides_of_a_cut_keep_their_edits_of_a_document() {
    let cluster = Cluster::start(2);
    cluster.at(1, "keyspace create shop --kind doc --require /name").ok();
    cluster.at(1, "merge set shop /stock=@sum /tags=@set /items=@list:id").ok();
    cluster.at(1, r#"put shop jam {"name":"Jam"}"#).ok();
    cluster.everywhere(r#"put shop tea {"name":"Tea","stock":10,"tags":[],"items":[{"id":1}]}"#);
    cluster.cut(1, 2);
    for (server_id, site) in [(1, "paris"), (2, "rome")] {
        cluster.at(server_id, "increment shop tea -1 --field /stock").ok();
        let patch = json!({"note": site, "tags": [site], "items": [{"id": 1, site: true}]});
        cluster.at(server_id, &format!("patch shop tea {patch}")).ok();
    }
    cluster.at(1, "delete shop jam").ok();
    cluster.at(2, r#"patch shop jam {"price":2}"#).ok();
    cluster.mend(1, 2);
    cluster.at(1, "diff 2 --wait 60").ok();

    cluster.at(2, "get shop jam").exits(1).says("remnant");
    cluster.at(2, "get shop tea").ok().says("concurrent values in /note");
    cluster.everywhere("conflicts resolve --replace shop/tea --field /note --value both");
    let items = json!([{"id": 1, "paris": true, "rome": true}]);
    let merged = json!({"name": "Tea", "note": "both", "stock": 8, "tags": ["paris", "rome"], "items": items});
    assert_eq!(cluster.at(2, "get shop tea").ok().keeps_silent().json(), merged);
}

#[test]
fn a_killed_node_keeps_its_write_and_receives_the_one_that_it_missed() {
    let mut cluster = Cluster::start(2);
    cluster.everywhere("keyspace create k --kind mv");
    cluster.on_end(1, 2, &["cut"]);
    cluster.at(2, "put k key before").ok();
    cluster.node(2).kill();
    cluster.at(1, "put k key meanwhile").ok();
    cluster.node(2).serve();
    cluster.on_end(1, 2, &["heal", "--no-wait"]);
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.prints(2, "get k key", "meanwhile\nbefore");
    cluster.stop();
    cluster.verify_equal_histories();
}

#[test]
fn each_topology_replicates_and_a_member_leaves() {
    let cluster = Cluster::start(3);
    cluster.at(1, "keyspace create k --kind counter").ok();
    for topology in ["ring", "star --hubs 2", "custom --edges 1-3,3-2", "mesh"] {
        cluster.at(1, &format!("topology set {topology}")).ok();
        cluster.everywhere("increment k changes 1");
    }
    cluster.prints(3, "get k changes", "4");
    cluster.at(1, "node drain 3").ok();
    cluster.at(1, "node remove 3").ok();
    assert!(cluster.at(1, "node list").ok().text().contains("removed"));
}
