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
