//! Concurrent changes of declarations, by operators and by programs.

use polyarch_model::api::admin::Command;
use polyarch_model::api::event::Event;
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::cluster::catalog::{FieldRule, FieldRules, KeyspaceKind};
use polyarch_protocol::Input;

use crate::support::{Cluster, Node};

fn rules(text: &str) -> FieldRules {
    let pairs = text.split_whitespace().map(|one| one.split_once('=').unwrap());
    FieldRules { rules: pairs.map(|(pattern, rule)| FieldRule::new(pattern, rule)).collect() }
}

/// Runs a command of `polyarch merge`, and returns whether it has written anything.
fn merge(node: &mut Node, line: &str) -> bool {
    let keyspace = "d".to_owned();
    let request = match line.split_once(' ').unwrap() {
        ("add", text) => node.ask_command(Command::AssignRule { keyspace, assignment: rules(text).rules.remove(0) }),
        ("remove", text) => node.ask_command(Command::UnassignRule { keyspace, pattern: text.to_owned() }),
        (_, text) => node.ask(|tag| Input::SetFieldRules(tag, keyspace, rules(text))),
    };
    node.written(request).unwrap().dot.is_some()
}

fn schema(node: &Node) -> KeyspaceSchema {
    KeyspaceSchema::of(node.replica.catalog(), "d").unwrap()
}

fn losses(node: &Node) -> usize {
    let catalog = node.replica.catalog();
    catalog.fields(catalog.keyspace("d").unwrap().0).lost().len() + catalog.field_rules_losers().len()
}

fn after(earlier: &str, later: &str) -> Cluster {
    let mut cluster = Cluster::connected(2);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
    merge(&mut cluster.nodes[0], "set /a=max");
    cluster.heal();
    cluster.part(&[0]);
    merge(&mut cluster.nodes[0], earlier);
    cluster.run_ms(100);
    merge(&mut cluster.nodes[1], later);
    cluster.heal();
    assert_eq!(schema(&cluster.nodes[0]), schema(&cluster.nodes[1]));
    cluster
}

#[test]
fn concurrent_changes_of_different_settings_all_stay() {
    for (earlier, later, expected) in [
        ("add /sold=@sum", "add /a=max", "/a=max /sold=@sum"),
        ("add /a=@sum", "add /a=@integer", "/a=max /a=@integer /a=@sum"),
        ("add /b/c=min", "add **=lww", "/a=max /b/c=min **=lww"),
        ("remove /a", "add /b=min", "/b=min"),
        ("add /b=min", "set /c=lww", "/c=lww /b=min"),
        ("set /a=max /b=min", "set /c=lww /a=max", "/c=lww /a=max /b=min"),
        ("add /b=@number", "add /b=@integer", "/a=max /b=@number"),
        ("add /b=min", "add /b=min", "/a=max /b=min"),
    ] {
        let node = &mut after(earlier, later).nodes[0];
        assert_eq!((schema(node).fields.into(), losses(node)), (rules(expected), 0), "{earlier}, {later}");
        assert!(!merge(node, &format!("set {expected}")), "a repetition writes nothing");
    }
}

/// Only whole lists have an order, so it is unknown which writer has changed it.
#[test]
fn concurrent_lists_whose_orders_have_different_effects_are_reported() {
    let node = &after("add /b=@set", "set **=lww /a=max").nodes[0];
    assert_eq!((schema(node).fields.into(), losses(node)), (rules("**=lww /a=max /b=@set"), 1));
}

#[test]
fn a_lost_change_is_reported_until_an_operator_decides() {
    for (earlier, later, decision, alarm) in [
        ("add /a=min", "add /a=lww", "add /a=lww", "`/a=lww` applies, and `/a=min` by"),
        ("add /a=min", "remove /a", "remove /a", "a removal applies, and `/a=min` by"),
        ("add /o/n=@sum", "add /o=@whole", "remove /o", "`/o=@whole` applies, and `/o/n=@sum` by"),
        ("add /b=@sum", "add /b=@text", "add /b=@sum", "`/b=@sum` applies, and `/b=@text` by"),
    ] {
        let node = &mut after(earlier, later).nodes[0];
        assert_eq!(node.count(|event: &Event| event.to_string().contains(alarm)), 1, "{alarm}");
        merge(node, "add /other=lww");
        assert_eq!(losses(node), 1);
        merge(node, decision);
        assert_eq!(losses(node), 0);
    }
}

fn ensure(node: &mut Node, objects: &[&str], required: &[&str], fields: &str) {
    let mut wanted = Box::new(KeyspaceSchema::new(Some(KeyspaceKind::Doc)));
    wanted.model.objects = objects.iter().map(ToString::to_string).collect();
    wanted.model.required = required.iter().map(ToString::to_string).collect();
    wanted.fields = rules(fields).into();
    node.command(Command::Ensure { keyspace: "d".to_owned(), wanted }).unwrap();
}

fn old_program(node: &mut Node) {
    ensure(node, &[""], &["/name"], "/stock=@sum");
}

fn new_program(node: &mut Node) {
    ensure(node, &["", "/ship"], &["/name", "/sku", "/ship/city"], "/stock=@sum /sold=@sum");
}

fn required(node: &Node) -> String {
    Vec::from_iter(schema(node).required).join(" ")
}

#[test]
fn two_versions_of_a_program_require_only_what_both_write() {
    let old: fn(&mut Node) = old_program;
    for (first, second, is_cut) in
        [(old, new_program as fn(&mut Node), true), (new_program, old, true), (old, new_program, false)]
    {
        let mut cluster = Cluster::connected(2);
        cluster.part(&[0]);
        first(&mut cluster.nodes[0]);
        cluster.run_ms(100);
        second(&mut cluster.nodes[usize::from(is_cut)]);
        cluster.heal();
        for node in &mut cluster.nodes {
            let before = node.applied();
            new_program(node);
            old_program(node);
            assert_eq!(node.applied(), before);
            assert_eq!(required(node), "/name /ship/city");
            assert_eq!((schema(node).fields.into(), losses(node)), (rules("/stock=@sum /sold=@sum"), 0));
        }
    }
}

#[test]
fn nothing_is_required_of_a_program_without_a_model_that_created_the_keyspace_too() {
    let mut cluster = Cluster::connected(2);
    cluster.part(&[0]);
    cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
    new_program(&mut cluster.nodes[1]);
    cluster.heal();
    new_program(&mut cluster.nodes[1]);
    assert_eq!(required(&cluster.nodes[1]), "");
}

#[test]
fn a_field_that_an_operator_has_released_stays_optional_also_after_a_truncation() {
    let mut node = Node::founded(1);
    new_program(&mut node);
    node.command(Command::Require { keyspace: "d".to_owned(), members: vec!["/name".to_owned()] }).unwrap();
    let before = schema(&node);
    node.command(Command::Truncate { keyspace: "d".to_owned() }).unwrap();
    assert_eq!(schema(&node), before);
    new_program(&mut node);
    assert_eq!(required(&node), "/name");
}

#[test]
fn a_truncation_does_not_make_the_fields_of_a_model_binding_for_another() {
    let mut cluster = Cluster::connected(2);
    cluster.part(&[0]);
    old_program(&mut cluster.nodes[0]);
    new_program(&mut cluster.nodes[1]);
    for node in &mut cluster.nodes {
        node.command(Command::Truncate { keyspace: "d".to_owned() }).unwrap();
    }
    cluster.heal();
    assert_eq!(required(&cluster.nodes[0]), "/name /ship/city");
}

#[test]
fn an_added_pattern_does_not_hide_a_wanted_rule() {
    let mut node = Node::founded(1);
    ensure(&mut node, &[], &[], "**=lww");
    ensure(&mut node, &[], &[], "/a/x=lww /a/*=max");
    assert_eq!(FieldRules::from(schema(&node).fields), rules("/a/x=lww /a/*=max **=lww"));
}
