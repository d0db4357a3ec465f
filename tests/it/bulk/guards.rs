//! Bulk changes and imports in keyspaces with guards or a history.

use serde_json::json;

use super::{load, numbered};
use crate::support::Cluster;

const SCHEMA: &str = "[keyspaces.orders]
kind = 'doc'
history = { into = 'log' }
guards.final = { when = ['/paid=true'], protect = ['/total'] }
";

/// A node with three orders, of which the second is paid.
fn orders() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.at_with_input(1, "schema apply -", SCHEMA.as_bytes()).ok();
    load(&cluster, "orders", &numbered(3, |n| json!({"paid": n == 1, "total": 9})));
    cluster
}

#[test]
fn a_dry_run_says_that_it_checks_no_guards() {
    let cluster = orders();
    for line in ["update orders --set /total=1", "delete orders --where /total=9", "import orders -"] {
        cluster.at_with_input(1, &format!("{line} --dry-run"), b"").ok().says("does not check guards");
    }
    cluster.at(1, "update orders --rename /total=/amount --dry-run").exits(3).says("guard `final`");
}

#[test]
fn an_administrator_deletes_entries_without_an_undo() {
    let cluster = orders();
    let deleted = cluster.at(1, "delete log --where /kind=write --yes --json").ok();
    assert_eq!(deleted.json()["changed"], 3);
    assert!(deleted.json()["run"].is_null() && !deleted.stderr.contains("undo"));
    assert_eq!(cluster.at(1, "report log").ok().text(), "count\n0\n");
}

#[test]
fn a_guard_skips_one_document_and_a_history_stops_the_run() {
    let cluster = orders();
    cluster.at(1, "update log --set /by=x --yes").exits(3).says("is a history");
    cluster.polyarch(["certs", "client", "--name", "shop", "--dir", cluster.directory().to_str().unwrap()]).ok();
    cluster.at(1, "user add shop --read orders --write orders:0").ok();
    let profile = cluster.directory().join("shop.toml");
    std::fs::write(&profile, std::fs::read_to_string(cluster.profile()).unwrap().replace("admin", "shop")).unwrap();
    let as_shop = |line: &str, input: &str| {
        cluster.at_with_input(1, &format!("{line} --profile {}", profile.display()), input.as_bytes())
    };
    let updated = as_shop("update orders --set /total=1 --yes", "").exits(6).says("changed 2 documents, 1 skipped");
    let imported =
        as_shop("import orders - --replace", "key,/total\n0new,1\n'000001,1\n").exits(3).says("after 1 record");
    for message in [&updated.stderr, &imported.stderr] {
        assert!(message.contains("guard `final`") && !message.contains("nothing was written"), "{message}");
    }
    cluster.at(1, "put orders other {}").ok();
    as_shop("update orders --set /a=1 --yes", "").exits(3).says("--prefix");
}

#[test]
fn guards_are_checked_against_the_stored_documents() {
    let cluster = orders();
    let schema = format!("{SCHEMA}guards.typo = {{ when = ['/paid=yes'], protect = ['/totl'] }}");
    let applied = cluster.at_with_input(1, "schema apply -", schema.as_bytes()).ok();
    applied.says("`final` of `orders` covers 1 of 3 documents").says("no document has `/totl`");
    let listed = cluster.at(1, "guard list orders --json").ok().json_lines();
    let findings = listed.iter().map(|guard| (guard["covered"].clone(), guard["warnings"].as_array().unwrap().len()));
    assert_eq!(findings.collect::<Vec<_>>(), [(json!(1), 0), (json!(0), 2)]);

    let personal = format!("{SCHEMA}guards.own = {{ when = ['/total none-of {{sub}}'] }}");
    cluster.at_with_input(1, "schema apply -", personal.as_bytes()).ok().says("has a string at `/total`");
    let empty = format!("{SCHEMA}guards.never = {{ when = ['/paid=true', '/paid=false'] }}");
    cluster.at_with_input(1, "schema apply -", empty.as_bytes()).exits(3).says("no value meets");
}

#[test]
fn a_longer_retention_extends_the_stored_entries_and_a_shorter_one_leaves_them() {
    const DAY_MS: u64 = 86_400_000;
    let cluster = Cluster::start(1);
    let apply = |keep: &str| {
        let schema = SCHEMA.replace("'log'", &format!("'log', keep = '{keep}'"));
        cluster.at_with_input(1, "schema apply -", schema.as_bytes()).ok();
    };
    apply("1d");
    load(&cluster, "orders", &numbered(600, |n| json!({"total": n})));
    let entries = cluster.at(1, "find log --json").ok().json_lines();
    let days_left = || {
        [&entries[0], &entries[599]].map(|entry| {
            let lifetime = cluster.polyarch(["ttl", "log", entry["key"].as_str().unwrap(), "--json"]).ok().json();
            lifetime["ttl_ms"].as_u64().map(|ttl_ms| ttl_ms.div_ceil(DAY_MS))
        })
    };
    apply("30d");
    assert_eq!(days_left(), [Some(30); 2]);
    apply("2d");
    assert_eq!(days_left(), [Some(30); 2]);
    cluster.at(1, "keyspace history orders --into log").ok().says("600 stored changes");
    assert_eq!(days_left(), [None; 2]);
}

#[test]
fn a_bulk_delete_of_large_documents_keeps_each_in_its_entry() {
    let cluster = orders();
    let text = "x".repeat(500_000);
    load(&cluster, "orders", &numbered(40, |_| json!({"text": text, "total": 1})));
    cluster.at(1, "delete orders --where /total=1 --yes").ok();
    let entries = cluster.at(1, "history orders 000039 --json").ok().json_lines();
    assert_eq!(entries[0]["changes"][0]["old"][0]["text"], text);
}
