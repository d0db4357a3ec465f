//! Stored merge rules, and changes of single assignments.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind, RuleDefinition};

use crate::support::{Cluster, Node, config};

fn define(rule: &str, source: &str) -> Command {
    Command::DefineRule { rule: rule.to_owned(), definition: RuleDefinition::new(source, Vec::new()) }
}

fn undefine(rule: &str) -> Command {
    Command::UndefineRule { rule: rule.to_owned() }
}

fn assign(pattern: &str, rule: &str) -> Command {
    Command::AssignRule { keyspace: "d".to_owned(), assignment: FieldRule::new(pattern, rule) }
}

fn unassign(pattern: &str) -> Command {
    Command::UnassignRule { keyspace: "d".to_owned(), pattern: pattern.to_owned() }
}

fn assignments(node: &Node) -> Vec<String> {
    let catalog = node.replica.catalog();
    let rules = catalog.field_rules(catalog.keyspace("d").expect("it exists").0);
    rules.iter().map(|rule| format!("{}={}", rule.pattern, rule.rule)).collect()
}

fn source(node: &Node) -> Option<&str> {
    node.replica.catalog().stored_rule("r").map(|rule| rule.definition.source.as_str())
}

/// Two members with the keyspace `d` and the rule `r`, which cannot reach each other.
fn parted() -> Cluster {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    cluster.command(0, define("r", "return 0")).expect("it is valid");
    cluster.heal();
    cluster.part(&[0]);
    cluster
}

#[test]
fn an_added_assignment_keeps_the_others_and_is_not_hidden_by_them() {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    for (pattern, rule) in [("/a", "max"), ("**", "lww"), ("/b/*", "min"), ("/b/c", "union"), ("/a", "longest")] {
        node.command(assign(pattern, rule)).expect("it is valid");
    }
    assert_eq!(assignments(&node), ["/a=longest", "/b/c=union", "/b/*=min", "**=lww"]);
    node.command(unassign("/**")).expect("it is the same pattern");
    node.command(unassign("/b/c")).expect("it is assigned");
    assert_eq!(assignments(&node), ["/a=longest", "/b/*=min"]);
}

#[test]
fn an_invalid_change_of_rules_is_rejected_and_writes_nothing() {
    let merge_rules = vec![("stock".to_owned(), 1)];
    let mut node = Node::with(polyarch_protocol::ReplicaConfig { merge_rules, ..config(1, 1) });
    node.found();
    node.run_ms(3_000);
    node.create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    node.command(define("r", "return 0")).expect("it is valid");
    node.command(assign("/a", "r")).expect("it is defined");
    let before = node.applied();
    let long = " ".repeat(RuleDefinition::SOURCE_BYTES_MAX + 1);
    for (command, reason) in [
        (define("max", ""), "binary has a merge rule"),
        (define("stock", ""), "binary has a merge rule"),
        (define("R.lua", ""), "not a valid merge rule name"),
        (define("r", &long), "the limit is"),
        (undefine("r"), "keyspace `d` uses merge rule `r` for `/a`"),
        (undefine("max"), "no stored merge rule"),
        (assign("/a", "other"), "no merge rule `other`"),
        (assign("a", "r"), "not a field pattern"),
        (unassign("/b"), "no merge rule with the pattern"),
    ] {
        let result = node.command(command);
        assert!(
            matches!(&result, Err(Refusal::FieldRules(text)) if text.to_string().contains(reason)),
            "{reason}: {result:?}"
        );
    }
    assert_eq!(node.applied(), before);
}

#[test]
fn of_concurrent_definitions_one_wins_everywhere_and_the_other_raises_an_alarm() {
    let mut cluster = parted();
    cluster.command(0, define("r", "return 1")).expect("it is valid");
    cluster.live_ms(1_000);
    cluster.command(1, define("r", "return 2")).expect("it is valid");
    cluster.heal();
    for node in &cluster.nodes {
        assert_eq!(source(node), Some("return 2"));
        assert_eq!(node.alarms(), ["rule-definition-lost"]);
        assert_eq!(node.count(|event| matches!(event, Event::RuleDefinitionLost { .. })), 1);
    }
    cluster.command(0, define("r", "return 2")).expect("it is valid");
    cluster.heal();
    assert!(cluster.nodes.iter().all(|node| node.alarms().is_empty()));
}

#[test]
fn equal_concurrent_definitions_raise_no_alarm() {
    let mut cluster = parted();
    (0..2).for_each(|at| _ = cluster.command(at, define("r", "return 1")).expect("it is valid"));
    cluster.heal();
    assert!(cluster.nodes.iter().all(|node| source(node) == Some("return 1") && node.alarms().is_empty()));
}

#[test]
fn a_rule_that_is_removed_and_assigned_concurrently_is_reported_until_it_is_defined_again() {
    let mut cluster = parted();
    cluster.command(0, undefine("r")).expect("it is not in use here");
    cluster.command(1, assign("/a", "r")).expect("it is defined here");
    cluster.heal();
    for node in &cluster.nodes {
        assert_eq!((source(node), node.alarms()), (None, vec!["rule-not-applied"]));
    }
    cluster.command(1, define("r", "return 1")).expect("it is valid");
    cluster.heal();
    assert!(cluster.nodes.iter().all(|node| node.alarms().is_empty()));
}
