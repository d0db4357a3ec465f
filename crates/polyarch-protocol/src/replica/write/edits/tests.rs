//! The changes that edits, conditions and reviews produce.

use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::KeyspaceId;

use super::*;
use crate::replica::Now;
use crate::replica::write::fixture::{NOW, Node};

/// A node with the keyspace `a`.
fn node(kind: KeyspaceKind) -> Node {
    Node::new(&[("a", kind)])
}

/// An edit of the key `k`.
fn edit(action: Action, supersede: Supersede) -> Edit {
    Edit { keyspace: "a".to_owned(), key: "k".into(), action, supersede }
}

fn put(value: &'static str) -> Edit {
    edit(Action::Put(value.into()), Supersede::Held)
}

fn changes(node: &mut Node, edits: Vec<Edit>) -> Result<Vec<Change>, Refusal> {
    node.editor().changes(edits, &[], Writer::Application, Vec::new()).map(|edited| edited.changes)
}

fn write(node: &mut Node, edit: Edit) -> polyarch_crdt::Dot {
    let changes = changes(node, vec![edit]).unwrap();
    node.write(changes)
}

fn violation(node: &mut Node, check: Check) -> Option<Refusal> {
    let condition = Condition { keyspace: "a".to_owned(), key: "k".into(), check };
    let subject = node.editor().subject(&condition).unwrap();
    node.editor().violation(&condition, subject, None).unwrap()
}

fn claim(node: &mut Node, reviewer: &str, takes_over: bool) -> Result<Vec<Change>, Refusal> {
    let action = ReviewAction::Claim { for_ms: 1_000, takes_over };
    let request = ReviewRequest { keyspace: "a".to_owned(), key: "k".into(), action };
    let (review, _) = node.editor().accept_review(reviewer, request, NOW)?;
    review.changes(None, node.view())
}

#[test]
fn a_put_that_has_read_nothing_replaces_nothing() {
    for kind in [KeyspaceKind::Lww, KeyspaceKind::Mv] {
        let mut node = node(kind);
        write(&mut node, put("1"));
        let changes = changes(&mut node, vec![edit(Action::Put("2".into()), Supersede::Nothing)]).unwrap();
        assert_eq!(changes[0].supersedes, [], "{kind:?}");
    }
}

#[test]
fn a_delete_of_an_absent_key_has_no_effect_and_leaves_a_marker_only_in_lww() {
    for (kind, is_marked) in [(KeyspaceKind::Lww, true), (KeyspaceKind::Mv, false)] {
        let edits = vec![edit(Action::Delete, Supersede::Held)];
        let edited = node(kind).editor().changes(edits, &[], Writer::Application, Vec::new()).unwrap();
        assert_eq!((edited.has_effect, !edited.changes.is_empty()), (false, is_marked), "{kind:?}");
    }
}

#[test]
fn an_edit_cannot_undo_an_earlier_one_of_its_batch() {
    let elements = |text: &'static str| vec![text.into()];
    for (kind, first, second, is_rejected) in [
        (KeyspaceKind::Set, Action::Add(elements("x")), Action::Remove(elements("x")), true),
        (KeyspaceKind::Set, Action::Put("x".into()), Action::Delete, true),
        (KeyspaceKind::Counter, Action::Increment(3), Action::Delete, true),
        (KeyspaceKind::Doc, Action::Put(r#"{"a":1}"#.into()), Action::Delete, true),
        (KeyspaceKind::Doc, Action::Patch(r#"{"a":1}"#.into()), Action::Put(r#"{"b":1}"#.into()), true),
        (KeyspaceKind::Set, Action::Add(elements("x")), Action::Remove(elements("y")), false),
        (KeyspaceKind::Set, Action::Put("x".into()), Action::Put("y".into()), false),
        (KeyspaceKind::Set, Action::Delete, Action::Add(elements("x")), false),
    ] {
        let edits = vec![edit(first, Supersede::Held), edit(second, Supersede::Held)];
        let error = changes(&mut node(kind), edits.clone()).err();
        assert_eq!(error, is_rejected.then_some(Refusal::DuplicateKey), "{edits:?}");
    }
}

#[test]
fn invalid_edits_are_rejected() {
    let mut node = node(KeyspaceKind::Mv);
    assert_eq!(changes(&mut node, vec![put("1"), put("2")]), Err(Refusal::DuplicateKey));
    let increment = edit(Action::Increment(1), Supersede::Held);
    assert!(matches!(changes(&mut node, vec![increment]), Err(Refusal::WrongKind { .. })));
    node.config.limits.value_bytes_max = 2;
    let request = [put("123")];
    assert_eq!(node.view().check_size(&request), Err(Refusal::ValueTooLong { len: 3, max: 2 }));
    node.config.limits.siblings_max = 1;
    write(&mut node, put("1"));
    let sibling = edit(Action::Put("2".into()), Supersede::Nothing);
    assert_eq!(changes(&mut node, vec![sibling]), Err(Refusal::TooManySiblings { siblings: 1, max: 1 }));
    node.storage.is_unreadable = true;
    assert_eq!(changes(&mut node, vec![put("2")]), Err(Refusal::Unreadable("bad sector".to_owned())));
}

#[test]
fn a_condition_that_fails_names_the_present_value() {
    let mut node = node(KeyspaceKind::Lww);
    assert_eq!(violation(&mut node, Check::Absent), None);
    let dot = write(&mut node, put("1"));
    let changed = Some(Refusal::Changed { keyspace: "a".to_owned(), key: "k".into(), dots: vec![dot] });
    assert_eq!(violation(&mut node, Check::Absent), changed);
    assert_eq!(violation(&mut node, Check::Value("2".into())), changed);
    assert_eq!(violation(&mut node, Check::Value("1".into())), None);
}

#[test]
fn a_set_is_absent_again_after_its_delete() {
    let mut node = node(KeyspaceKind::Set);
    write(&mut node, edit(Action::Add(vec!["x".into(), "y".into()]), Supersede::Held));
    assert!(violation(&mut node, Check::Absent).is_some());
    write(&mut node, edit(Action::Delete, Supersede::Held));
    assert_eq!(violation(&mut node, Check::Absent), None);
}

#[test]
fn the_first_deadline_marks_the_keyspace_and_the_value_expires() {
    let mut node = node(KeyspaceKind::Lww);
    let expiry = KeyExpiry { keyspace: "a".to_owned(), key: "k".into(), ttl_ms: Some(1_000) };
    let changes = node.editor().changes(vec![put("1")], &[expiry], Writer::Application, Vec::new()).unwrap().changes;
    assert_eq!(changes.last().unwrap().keyspace, KeyspaceId::SYSTEM);
    node.write(changes);
    assert!(violation(&mut node, Check::Absent).is_some());
    node.state.note_time(Now { wall_ms: NOW.wall_ms + 2_000, mono_ms: 2_000 });
    assert_eq!(violation(&mut node, Check::Absent), None);
}

#[test]
fn a_blind_certified_write_requires_an_absent_key() {
    let mut commit = Commit::from(vec![edit(Action::Put("1".into()), Supersede::Nothing)]);
    assert!(!needs_sync(&commit));
    contexts_to_conditions(&mut commit);
    assert_eq!(commit.edits, [put("1")]);
    assert_eq!(commit.conditions, [Condition { keyspace: "a".to_owned(), key: "k".into(), check: Check::Absent }]);
    assert!(needs_sync(&commit));
}

#[test]
fn a_claim_stops_other_reviewers_unless_they_take_over() {
    let mut node = node(KeyspaceKind::Mv);
    let changes = claim(&mut node, "first", false).unwrap();
    let claimed = node.write(changes);
    assert!(matches!(claim(&mut node, "second", false), Err(Refusal::Claimed(claim)) if claim.by == "first"));
    assert_eq!(claim(&mut node, "second", true).unwrap()[0].supersedes, [claimed]);
}

#[test]
fn a_resolution_ends_the_claim_only_if_it_has_an_effect() {
    let mut node = node(KeyspaceKind::Mv);
    let claims = claim(&mut node, "first", false).unwrap();
    let claimed = node.write(claims);
    let resolution = changes(&mut node, vec![put("1")]).unwrap();
    let mut resolve = |resolution| {
        let action = ReviewAction::Resolve { action: Action::Delete, supersede: Supersede::Held };
        let request = ReviewRequest { keyspace: "a".to_owned(), key: "k".into(), action };
        let (review, _) = node.editor().accept_review("first", request, NOW).unwrap();
        review.changes(Some(resolution), node.view()).unwrap()
    };
    assert_eq!(resolve(Vec::new()), []);
    assert_eq!(resolve(resolution).last().unwrap().supersedes, [claimed]);
}
