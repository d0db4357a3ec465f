//! Documents, sets and counters on the command line, and the output of `explain`, `merge` and `doctor` for concurrent
//! writes.

use serde_json::json;

use crate::support::{Cluster, EQUAL_MAX, eventually};

/// More than a few conflicts per minute raise an alarm, whatever their share of the writes.
const CONFLICTS: usize = 12;

#[test]
fn documents_sets_and_counters_are_changed_explained_and_merged() {
    let cluster = Cluster::start(1);
    for kind in ["doc", "set", "counter", "lww"] {
        cluster.polyarch(["keyspace", "create", kind, "--kind", kind]).ok();
    }
    elements_and_amounts_are_added_and_removed(&cluster);
    explain_names_the_writer_and_the_rule_of_each_field(&cluster);
    a_doctor_names_the_keyspace_the_cause_and_the_remedy(&cluster);
}

fn elements_and_amounts_are_added_and_removed(cluster: &Cluster) {
    cluster.polyarch(["add", "set", "post", "rust", "-1", "databases"]).ok().keeps_silent();
    for command in ["add", "remove"] {
        cluster.polyarch([command, "set", "post", "-"]).ok().says("`-` is the element");
    }
    cluster.polyarch(["remove", "set", "post", "rust"]).ok().keeps_silent();
    let gone = cluster.polyarch(["remove", "set", "post", "rust", "--json"]).ok().json();
    assert_eq!(gone["gtid"], json!(null), "there was nothing to do");
    let elements = cluster.polyarch(["get", "set", "post", "--json"]).ok().json();
    let elements: Vec<_> = elements["siblings"].as_array().unwrap().iter().map(|element| &element["value"]).collect();
    assert_eq!(elements, ["-1", "databases"]);

    cluster.polyarch(["increment", "counter", "visits"]).ok();
    cluster.polyarch(["increment", "counter", "visits", "-4"]).ok().keeps_silent();
    assert_eq!(cluster.polyarch(["get", "counter", "visits"]).ok().text(), "-3");
    cluster.polyarch(["increment", "counter", "visits", "many"]).exits(2);
    cluster.polyarch(["add", "counter", "visits", "x"]).exits(3).says("counter");
}

fn explain_names_the_writer_and_the_rule_of_each_field(cluster: &Cluster) {
    let put = |document: &str| cluster.polyarch(["put", "doc", "ada", document, "--nothing-seen"]).ok();
    put(r#"{"name": "Ada", "visits": 3, "city": "London"}"#);
    put(r#"{"visits": 5, "city": "Paris"}"#);
    let explained = || cluster.polyarch(["explain", "doc", "ada"]).ok().text();
    let text = explained();
    assert!(text.contains("/city = \"Paris\", the latest of 2 concurrent values\n"), "{text}");
    assert!(text.contains("/name = \"Ada\"\n  \"Ada\"  by server 1 at "), "{text}");

    cluster.polyarch(["merge", "set", "doc", "/visits=max"]).ok();
    let text = explained();
    assert!(text.contains("/visits = 5, made by rule `max` of\n  3  by server 1 at "), "{text}");
    let listed = cluster.polyarch(["merge", "list", "doc", "--json"]).ok().json();
    assert_eq!(listed["rules"], json!([{"fields": "/visits", "rule": "max", "unlawful": false}]));
    cluster.polyarch(["merge", "set", "doc", "/visits=most"]).exits(3).says("this node has no merge rule `most`");
    cluster.polyarch(["merge", "set", "doc", "visits=max"]).exits(2);
    cluster.polyarch(["merge", "check", "max", "--keyspace", "doc"]).ok();
    let fields = cluster.polyarch(["explain", "doc", "ada", "--json"]).ok().json()["fields"].clone();
    let outcomes: Vec<_> = fields.as_array().unwrap().iter().map(|field| [&field["path"], &field["outcome"]]).collect();
    assert_eq!(outcomes, [["/city", "kept"], ["/name", "agreed"], ["/visits", "merged"]]);
    cluster.polyarch(["explain", "doc", "bob"]).exits(1);
}

fn a_doctor_names_the_keyspace_the_cause_and_the_remedy(cluster: &Cluster) {
    let put = |key: &str, value: &str| json!({"op": "put", "keyspace": "lww", "key": key, "value": value, "nothing_seen": true});
    for value in ["mine", "yours"] {
        let lines: Vec<String> = (0..CONFLICTS).map(|at| put(&format!("key-{at}"), value).to_string()).collect();
        cluster.polyarch_with_input(["batch", "-"], lines.join("\n").as_bytes()).ok();
    }
    let same = put("same", "both").to_string();
    (0..2).for_each(|_| _ = cluster.polyarch_with_input(["batch", "-"], same.as_bytes()).ok());
    let of_lww = eventually("the alarm", EQUAL_MAX, || {
        let told = cluster.polyarch(["doctor", "--json"]).ok().json_lines();
        told.into_iter().find(|line| line["keyspace"] == "lww" && line["alarm"] == true)
    });
    assert_eq!(of_lww["cause"], "stale-context", "{of_lww}");
    assert_eq!(of_lww["total"], json!({"writes": 2 * CONFLICTS + 2, "conflicts": CONFLICTS, "benign": 1}));
    let text = cluster.polyarch(["doctor"]).ok().text();
    let part = &text[text.find("keyspace lww, on node 1\n").expect("it is told of")..];
    assert!(part.contains("ALARM") && part.contains("write with the context of that read"), "{text}");
    cluster.polyarch(["alarms"]).exits(1).text().find("conflict-rate").expect("the alarm is among them");
}
