//! Every node's queries follow its own documents, whatever has changed them.

use serde_json::{Value, json};

use super::documents::Documents;
use crate::coordination::ring::{SHORT_LOG, WITHIN};
use crate::http::api::{Api, Sites};
use crate::support::clock::Clock;
use crate::support::{Cluster, eventually, gateways};

const INDEX: [&str; 1] = ["/n"];

/// Two sites that have the index.
fn start(settings: &str) -> (Sites, [Documents; 2]) {
    let sites = Sites::start(2, settings);
    let nodes = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
    nodes[0].add_index(&INDEX);
    nodes[1].wait_for_index(&INDEX);
    (sites, nodes)
}

fn with_number(number: u64) -> Value {
    json!({"where": [{"path": "/n", "value": number}], "limit": 2})
}

/// Compares queries with a scan: immediately, when the index may be outdated, and again once it is used.
#[track_caller]
fn check(documents: &Documents, sorted_keys: &str) {
    let sorted = json!({"sort": "/n", "limit": 2});
    let queries = [
        sorted.clone(),
        with_number(3),
        with_number(7),
        json!({"where": [{"path": "/n", "op": "absent"}], "limit": 2}),
        json!({"where": [{"path": "/n", "op": "gt", "value": 2}], "sum": "/n", "by": "/n"}),
    ];
    documents.check(&queries);
    documents.wait_for_index(&INDEX);
    documents.check(&queries);
    assert_eq!(documents.keys(&sorted).join(" "), sorted_keys);
}

#[test]
fn queries_follow_merges_rules_required_members_and_truncation() {
    let (sites, [one, two]) = start("");
    let check_both = |sorted_keys: &str| {
        sites.converge();
        check(&one, sorted_keys);
        check(&two, sorted_keys);
    };
    one.fill_from(&json!({"a": {"name": "a", "n": 5}, "b": {"name": "b", "n": 4}, "c": {"name": "c", "n": 6}}));
    check_both("b a c");
    sites.partition(|| {
        one.edit("a", json!({"patch": {"n": 7}}));
        one.delete("c");
        check(&one, "b a");
        two.edit("a", json!({"patch": {"n": 3}}));
        two.edit("c", json!({"patch": {"n": 8}}));
        check(&two, "a b c");
    });
    // The latest value of an open conflict counts.
    check_both("a b c");
    assert_eq!(one.run(&with_number(3)).items().next().unwrap()["conflicts"]["/n"].as_array().unwrap().len(), 2);
    for (rule, sorted_keys) in [("max", "b a c"), ("min", "a b c")] {
        one.api.send("PUT", &one.path("rules"), json!({"rules": [{"fields": "/n", "rule": rule}]})).ok();
        check(&one, sorted_keys);
        check_both(sorted_keys);
    }
    for (members, sorted_keys) in [(json!(["/name"]), "a b"), (json!([]), "a b c")] {
        one.api.send("PUT", &one.path("required"), json!({"members": members, "force": true})).ok();
        check(&one, sorted_keys);
        check_both(sorted_keys);
    }
    one.post("truncate", json!({})).ok();
    one.put("d", &json!({"n": 3}));
    check_both("d");
}

/// The sweeper deletes nothing during a cut, so no write reports these deadlines to an index.
#[test]
fn queries_follow_the_deadlines_of_documents_and_of_single_fields() {
    let (sites, [one, two]) = start("");
    one.fill_from(&json!({"kept": {"n": 3}, "part": {"n": 7}, "whole": {"n": 7}}));
    sites.converge();
    sites.partition(|| {
        two.edit("part", json!({"patch": {"note": "it outlives the deadline"}}));
        one.edit("part", json!({"ttl": 3}));
        one.edit("whole", json!({"ttl": 3}));
    });
    sites.partition(|| {
        for documents in [&one, &two] {
            eventually("the deadlines", WITHIN, || {
                documents.check(&[with_number(7)]);
                (!documents.scan().contains_key("whole")).then_some(())
            });
            assert_eq!(documents.scan()["part"], json!({"note": "it outlives the deadline"}));
            check(documents, "part kept");
        }
    });
}

#[test]
fn queries_follow_a_snapshot_and_a_restart() {
    let (mut sites, [one, two]) = start(SHORT_LOG);
    one.fill_from(&json!({"changed": {"n": 3}, "deleted": {"n": 7}}));
    sites.converge();
    check(&two, "changed deleted");
    sites.cluster.cut(1, 2);
    one.delete("deleted");
    one.fill_from(&json!({"changed": {"n": 7}, "new": {"n": 3}}));
    two.put("own", &json!({"n": 5}));
    sites.cluster.truncate_logs(&[1]);
    sites.cluster.mend(1, 2);
    eventually("a snapshot", WITHIN, || sites.cluster.has_logged(2, "merged a snapshot").then_some(()));
    sites.converge();
    check(&one, "new own changed");
    check(&two, "new own changed");

    sites.cluster.node(2).kill();
    one.put("new", &json!({"n": 9}));
    sites.cluster.node(2).serve();
    sites.cluster.wait_until_linked(WITHIN);
    check(&Documents::at(sites.admin(2)), "own changed new");
}

fn check_sessions(settings: &str) {
    let (sites, nodes) = start(settings);
    for number in 0..10 {
        let writer = number as usize % 2;
        let written = nodes[writer].put(&format!("k{number}"), &json!({"n": number}));
        for reader in [writer, 1 - writer] {
            let pages =
                nodes[reader].with("Polyarch-Token", written.header("polyarch-token")).run(&with_number(number));
            assert_eq!(pages.keys(), [format!("k{number}")]);
        }
    }
    sites.partition(|| {
        nodes[0].put("apart", &json!({"n": 99}));
        // The token of a query covers what it has returned.
        let found = nodes[0].post("find", with_number(99)).is(200);
        let session = nodes[1].with("Polyarch-Token", found.header("polyarch-token"));
        session.with("Polyarch-Timeout-Ms", "100").post("find", with_number(99)).fails(503, "behind");
    });
}

#[test]
fn a_session_finds_its_own_write_at_any_node() {
    check_sessions("");
}

#[test]
fn a_session_finds_its_own_write_before_it_is_synced() {
    check_sessions("[storage]\ndurability = 'interval'\n");
}

#[test]
fn concurrent_additions_of_indexes_are_all_kept() {
    let (sites, [one, two]) = start("");
    sites.partition(|| {
        for (documents, own) in [(&one, "/a"), (&two, "/b")] {
            documents.add_index(&[own]);
            documents.add_index(&["/both"]);
        }
        one.remove_index(&INDEX);
    });
    let listed = |documents: &Documents| {
        let mut paths: Vec<String> = documents.indexes().iter().map(|index| index["paths"].to_string()).collect();
        paths.sort();
        paths.concat()
    };
    for documents in [&one, &two] {
        assert_eq!(listed(documents), r#"["/a"]["/b"]["/both"]"#);
        ["/a", "/b", "/both"].into_iter().for_each(|path| documents.wait_for_index(&[path]));
    }
    two.add_index(&["/a"]);
    two.remove_index(&["/both"]);
    sites.converge();
    assert_eq!(listed(&one), r#"["/a"]["/b"]"#);
}

#[test]
fn a_placement_has_its_own_documents_and_indexes() {
    let cluster = Cluster::start_holding(&["eu", "eu"], &gateways::settings("http", "anonymous_role = 'write'"));
    cluster.create_placement("eu", &[1, 2]);
    cluster.at(1, "keyspace create doc --kind doc").ok();
    cluster.at(1, "keyspace create doc --kind doc --placement eu").ok();
    cluster.at(1, "user add chief --role admin --placement eu").ok();
    let token = cluster.at(1, "user token chief --placement eu").ok().text();
    let api = |server_id| Api::new(format!("http://{}/v1", cluster.gateway(server_id, "http")));
    let root = Documents::at(api(1));
    let holders = [1, 2].map(|server_id| Documents::at(api(server_id).bearer(token.trim())));
    holders[0].add_index(&INDEX);
    holders[0].fill_from(&json!({"a": {"n": 7}, "b": {"n": 3}}));
    root.put("of-root", &json!({"n": 3}));
    cluster.wait_until_equal_in("eu", &[1, 2]);
    holders.iter().for_each(|documents| check(documents, "b a"));
    assert_eq!(root.keys(&with_number(3)), ["of-root"]);
    assert!(root.indexes().is_empty());
}

#[test]
fn a_certified_query_needs_the_leader_and_an_index_ends_only_with_its_keyspace() {
    let sites = Sites::start(2, "");
    let [one, two] = [1, 2].map(|server_id| Documents { api: sites.admin(server_id), name: "bank" });
    let create = || {
        one.api.send("PUT", "/keyspaces/bank", json!({"kind": "doc", "certified": true})).is(201);
        sites.converge();
    };
    one.api.send("PUT", "/voters", json!({"voters": [1]})).ok();
    create();
    one.add_index(&INDEX);
    two.wait_for_index(&INDEX);
    for number in 0..10 {
        one.put("k", &json!({"n": number}));
        assert_eq!(two.keys(&with_number(number)), ["k"], "the read needs no session token");
    }
    sites.partition(|| {
        two.with("Polyarch-Timeout-Ms", "100").post("find", with_number(9)).fails(503, "no-quorum");
        assert_eq!(two.keys(&json!({"sort": "/n", "limit": 2, "stale": true})), ["k"]);
    });

    one.post("truncate", json!({})).ok();
    one.put("new", &json!({"n": 3}));
    sites.converge();
    check(&one, "new");
    check(&two, "new");
    one.api.call("DELETE", "/keyspaces/bank", "").ok();
    create();
    for documents in [&one, &two] {
        assert!(documents.indexes().is_empty());
        assert!(documents.keys(&with_number(3)).is_empty());
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs libfaketime, named by POLYARCH_FAKETIME"]
    fn an_index_that_was_built_under_a_wrong_clock_has_every_document() {
        let mut sites = Sites::start(2, "");
        let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
        let clock = Clock::of(&mut sites.cluster, 2, &library);
        sites.cluster.node(2).stop();
        sites.cluster.node(2).serve();
        sites.cluster.wait_until_linked(WITHIN);
        let [one, two] = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
        one.put("kept", &json!({"n": 3}));
        one.edit("expiring", json!({"document": {"n": 7}, "ttl": 900}));
        sites.converge();
        let wait_for_documents = |count| eventually("the clock", WITHIN, || (two.scan().len() == count).then_some(()));

        clock.set_ahead(1_800);
        wait_for_documents(1);
        one.add_index(&INDEX);
        check(&two, "kept");
        check(&one, "kept expiring");
        clock.set_ahead(0);
        wait_for_documents(2);
        check(&two, "kept expiring");
    }
}
