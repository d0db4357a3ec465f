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
    assert_eq!(cluster.at(1, "find log --count").ok().text(), "0\n");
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
