//! The catalogs that administrators' commands produce.

use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::{FieldRule, KeyspaceKind, MemberStatus, RuleDefinition};
use polyarch_model::model::range::{KeyRange, Owner};
use polyarch_model::model::sequence::Sequence;

use super::*;
use crate::replica::write::fixture::Node;

fn id(node: &Node, name: &str) -> KeyspaceId {
    node.view().keyspace_id(name).unwrap()
}

fn owner(node: &Node, key: &str) -> Owner {
    node.catalog.ownership(id(node, "a")).unwrap().owner(key.as_bytes())
}

fn range(first: &str, last: &str) -> KeyRange {
    KeyRange::bytes(first, last).unwrap()
}

#[test]
fn a_name_is_free_again_after_a_drop_and_gets_a_new_id() {
    let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
    let create = |node: &mut Node| {
        node.run(|editor| editor.create_keyspace("a".to_owned(), KeyspaceKind::Lww, Sequence::default()))
    };
    assert_eq!(create(&mut node), Err(Refusal::KeyspaceExists("a".to_owned())));
    let old = id(&node, "a");
    let before = Catalog::load(&node.storage.keyspace_records(KeyspaceId::SYSTEM).unwrap());
    assert_eq!(node.run(|editor| editor.drop_keyspace("a")), Ok(true));
    assert_eq!(change_events(&before, &node.catalog), [Event::KeyspaceDropped { keyspace: "a".to_owned() }]);
    assert_eq!(create(&mut node), Ok(true));
    assert_ne!(id(&node, "a"), old);
}

#[test]
fn a_rename_keeps_the_id_and_a_change_of_kind_needs_a_quiesce() {
    let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
    let old = id(&node, "a");
    assert_eq!(node.run(|editor| editor.rename_keyspace("a", "b".to_owned())), Ok(true));
    assert_eq!(id(&node, "b"), old);
    assert_eq!(node.run(|editor| editor.alter_keyspace("b", KeyspaceKind::Mv, true)), Ok(false));
    let altered = node.run(|editor| editor.alter_keyspace("b", KeyspaceKind::Mv, false));
    assert_eq!(altered, Err(Refusal::NotQuiesced { keyspace: "b".to_owned() }));
}

#[test]
fn a_certified_keyspace_is_proposed() {
    let mut node = Node::new(&[]);
    let editor = node.catalog_editor();
    let decision = editor.create_keyspace_as("a".to_owned(), KeyspaceKind::Lww, Sequence::default(), true);
    assert!(matches!(decision, Ok(Decision::Propose(_))));
}

#[test]
fn a_move_changes_only_its_range_and_a_truncation_keeps_the_owners() {
    let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
    let ranges = || vec![(range("a", "m"), 1), (range("n", "s"), 2)];
    assert_eq!(node.run(|editor| editor.set_ranges("a", ranges())), Ok(true));
    assert_eq!(node.run(|editor| editor.set_ranges("a", ranges())), Ok(false));
    assert_eq!(node.run(|editor| editor.move_range("a", range("c", "d"), 3)), Ok(true));
    let old = id(&node, "a");
    assert_eq!(node.run(|editor| editor.truncate_keyspace("a")), Ok(true));
    assert_ne!(id(&node, "a"), old);
    let owners = ["b", "c", "e", "o", "z"].map(|key| owner(&node, key));
    assert_eq!(owners, [Owner::Server(1), Owner::Server(3), Owner::Server(1), Owner::Server(2), Owner::Nobody]);
}

#[test]
fn overlapping_ranges_and_unknown_owners_are_rejected() {
    let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
    for ranges in [vec![(range("a", "m"), 1), (range("m", "s"), 2)], vec![(range("a", "m"), 9)]] {
        assert!(matches!(node.run(|editor| editor.set_ranges("a", ranges)), Err(Refusal::InvalidRange(_))));
    }
}

#[test]
fn a_stored_rule_cannot_be_removed_while_it_is_assigned() {
    let mut node = Node::new(&[("a", KeyspaceKind::Doc)]);
    let assign = |node: &mut Node| node.run(|editor| editor.assign_rule("a", FieldRule::new("/total", "mine")));
    assert!(matches!(assign(&mut node), Err(Refusal::FieldRules(_))));
    let definition = RuleDefinition::new("return 1", Vec::new());
    assert_eq!(node.run(|editor| editor.define_rule("mine", definition)), Ok(true));
    assert_eq!(assign(&mut node), Ok(true));
    assert!(matches!(node.run(|editor| editor.undefine_rule("mine")), Err(Refusal::FieldRules(_))));
    assert_eq!(node.run(|editor| editor.unassign_rule("a", "/total")), Ok(true));
    assert_eq!(node.run(|editor| editor.undefine_rule("mine")), Ok(true));
    assert!(node.catalog.stored_rule("mine").is_none());
}

#[test]
fn custom_rules_are_announced_once() {
    let mut node = Node::new(&[]);
    node.config.merge_rules = vec![("mine".to_owned(), 1)];
    let announcement = |node: &Node| rules::announcement(&node.config, &node.catalog, &node.admission());
    let record = announcement(&node).unwrap();
    node.run(|editor| editor.put(polyarch_model::cluster::catalog::member_rules_key(1), &record)).unwrap();
    assert!(announcement(&node).is_none());
}

#[test]
fn a_size_limit_creates_its_database() {
    let mut node = Node::new(&[]);
    let name = DatabaseId::default().keyspace();
    assert_eq!(node.run(|editor| editor.set_size_limit(name, None)), Ok(false));
    assert_eq!(node.run(|editor| editor.set_size_limit(name, Some(1 << 20))), Ok(true));
    assert_eq!(node.catalog.size_limit(id(&node, name)), Some(1 << 20));
    assert_eq!(node.run(|editor| editor.set_size_limit(name, None)), Ok(true));
    assert_eq!(size_limit::size_limit_of(&node.catalog, name), Ok(None));
}

#[test]
fn a_placement_is_advertised_only_when_its_status_changes() {
    let mut node = Node::new(&[]);
    let active = Some(MemberStatus::Active);
    let written = [active, active, None, None].map(|status| node.run(|editor| editor.advertise("eu", status)).unwrap());
    assert_eq!(written, [true, false, true, false]);
}

#[test]
fn an_unreadable_system_record_is_a_storage_failure() {
    let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
    node.storage.is_unreadable = true;
    assert_eq!(node.run(|editor| editor.drop_keyspace("a")), Err(Refusal::StorageFailed("bad sector".to_owned())));
}
