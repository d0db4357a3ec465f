//! Reviews of conflicts: which client may resolve those of a key, and which review records no node may write.

use bytes::Bytes;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Refusal, Supersede, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::Input;

use crate::ledger::settled_in_log_of;
use crate::support::{Cluster, Node, commit_of, config, with_ttl};

const MINUTE_MS: u64 = 60_000;

fn review(node: &mut Node, by: &str, key: &[u8], action: ReviewAction) -> Result<Written, Refusal> {
    let review = ReviewRequest { keyspace: "m".to_owned(), key: Bytes::copy_from_slice(key), action };
    let request = node.ask(|tag| Input::Review(tag, by.to_owned(), review));
    node.written(request)
}

fn claim(takes_over: bool) -> ReviewAction {
    ReviewAction::Claim { for_ms: MINUTE_MS, takes_over }
}

#[track_caller]
fn assert_is_of(holder: &str, answer: &Result<Written, Refusal>) {
    assert!(matches!(answer, Err(Refusal::Claimed(held)) if held.by == holder), "{answer:?}");
}

#[test]
fn a_claim_excludes_others_until_it_expires_or_is_taken_over_or_released() {
    let mut node = Node::founded(1);
    review(&mut node, "ada", b"k", claim(false)).expect("nobody has claimed it");
    let settle = ReviewAction::Resolve { action: Action::Put("v".into()), supersede: Supersede::Held };
    for action in [claim(false), ReviewAction::Release, settle] {
        assert_is_of("ada", &review(&mut node, "bob", b"k", action));
    }
    node.advance(MINUTE_MS);
    review(&mut node, "bob", b"k", claim(false)).expect("that claim has ended");
    review(&mut node, "ada", b"k", claim(true)).expect("it is taken over");
    assert_is_of("ada", &review(&mut node, "bob", b"k", ReviewAction::Release));
    review(&mut node, "ada", b"k", ReviewAction::Release).expect("it is her own");
    review(&mut node, "bob", b"k", claim(false)).expect("it was taken back");
}

#[test]
fn the_resolving_reviewer_is_recorded_by_each_node_and_leaves_no_record() {
    let mut node = Node::founded(1);
    for value in ["a", "b"] {
        node.put_over("k", value, Supersede::Nothing).expect("it is writable");
    }
    review(&mut node, "ada", b"k", claim(false)).expect("nobody has claimed it");
    let settle = ReviewAction::Resolve { action: Action::Put("c".into()), supersede: Supersede::Held };
    let settled = review(&mut node, "ada", b"k", settle).expect("it is her own");
    let storage = node.replica.storage();
    let reviews = storage.all_records().iter().filter(|(key, _)| key.keyspace() == KeyspaceId::REVIEWS);
    assert!(
        reviews.clone().count() > 0 && reviews.clone().all(|(_, record)| record.is_empty()),
        "the claim went with it"
    );

    let entries = settled_in_log_of(&node);
    let noted: Vec<_> =
        entries.iter().map(|entry| (Some(entry.dot), entry.fields().count(), entry.reviewer())).collect();
    assert_eq!(noted, [(settled.dot, 1, Some("ada".to_owned()))]);
}

#[test]
fn a_key_that_is_too_long_for_a_review_record_is_not_claimed() {
    let mut config = config(1, 1);
    config.limits.key_bytes_max = wire::KEY_BYTES_MAX;
    let mut node = Node::with(config);
    node.found();
    let (key, max) = (vec![b'k'; wire::KEY_BYTES_MAX], wire::KEY_BYTES_MAX as u64);
    let refused = review(&mut node, "ada", &key, claim(false));
    assert_eq!(refused, Err(Refusal::KeyTooLong { len: max + 18, max }));
    assert_eq!(review(&mut node, "ada", b"", claim(false)), Err(Refusal::KeyEmpty));
    review(&mut node, "ada", &key[18..], claim(false)).expect("it has room");
    assert_eq!(node.last_own().changes[0].key.len(), wire::KEY_BYTES_MAX, "and is read");
}

#[test]
fn a_write_to_an_lww_key_during_a_review_is_not_replaced_by_the_resolution() {
    let mut node = Node::founded(1);
    let [read, meanwhile] =
        ["read", "meanwhile"].map(|value| node.put_over("l/k", value, Supersede::Held).unwrap().dot);
    let supersede = Supersede::Shown(node.context_of("l/k", read.as_slice()));
    let action = ReviewAction::Resolve { action: Action::Put("decided".into()), supersede };
    let review = ReviewRequest { keyspace: "l".to_owned(), key: "k".into(), action };
    let request = node.ask(|tag| Input::Review(tag, "ada".to_owned(), review));
    let decided = node.written(request).expect("nobody has claimed it").dot;
    node.put_over("l/k", "later", Supersede::Held).expect("it is writable");
    let entries = settled_in_log_of(&node);
    let values = entries.iter().flat_map(|entry| entry.fields()).flat_map(|(_, values)| values);
    assert_eq!(values.map(|value| Some(value.dot)).collect::<Vec<_>>(), [meanwhile, decided]);
}

#[test]
fn the_resolution_of_a_field_expires_only_if_all_its_values_did() {
    for (ttl_ms, remaining) in [(None, 1), (Some(MINUTE_MS), 0)] {
        let mut cluster = Cluster::connected(2);
        cluster.nodes[0].create_keyspace("d", KeyspaceKind::Doc).unwrap();
        cluster.settle();
        cluster.isolate(&[1]);
        let put = |text: &'static str| commit_of("d/k", Action::Put(text.into()));
        cluster.commit(0, with_ttl(put(r#"{"plan": "paid"}"#), "d/k", ttl_ms)).unwrap();
        cluster.commit(1, with_ttl(put(r#"{"plan": "trial"}"#), "d/k", Some(MINUTE_MS))).unwrap();
        cluster.heal();
        cluster.live_ms(5_000);
        let action = Action::Patch(r#"{"plan": "paid"}"#.into());
        let action = ReviewAction::Resolve { action, supersede: Supersede::Held };
        let review = ReviewRequest { keyspace: "d".to_owned(), key: "k".into(), action };
        let request = cluster.nodes[0].ask(|tag| Input::Review(tag, "ada".to_owned(), review));
        cluster.nodes[0].written(request).expect("nobody has claimed it");
        let record = cluster.nodes[0].record("d/k");
        assert_eq!(record.siblings(&"/plan".into()).len(), 1);
        assert_eq!(record.visible(u64::MAX - 1).siblings(&"/plan".into()).len(), remaining, "{ttl_ms:?}");
    }
}

#[test]
fn confirming_that_a_key_is_absent_does_not_beat_a_later_put() {
    let mut cluster = Cluster::connected(2);
    cluster.isolate(&[1]);
    cluster.nodes[1].put("l/k", "old login").unwrap();
    cluster.live_ms(100);
    cluster.nodes[0].commit(commit_of("l/k", Action::Delete)).unwrap();
    cluster.heal();
    cluster.isolate(&[1]);
    cluster.live_ms(100);
    cluster.nodes[1].put("l/k", "new login").unwrap();
    cluster.live_ms(100);
    let action = ReviewAction::Resolve { action: Action::Delete, supersede: Supersede::all() };
    let review = ReviewRequest { keyspace: "l".to_owned(), key: "k".into(), action };
    let request = cluster.nodes[0].ask(|tag| Input::Review(tag, "ada".to_owned(), review));
    assert!(cluster.nodes[0].written(request).unwrap().dot.is_some());
    assert_eq!(cluster.nodes[0].record("l/k").unnamed().len(), 1);
    cluster.heal();
    for node in &mut cluster.nodes {
        assert_eq!(node.shown("l/k"), ["new login"]);
    }
}

#[test]
fn a_chosen_value_keeps_its_own_deadline() {
    for (chosen, is_left) in [("brief", false), ("permanent", true), ("merged", true)] {
        let mut node = Node::founded(1);
        node.commit(with_ttl(commit_of("m/k", Action::Put("brief".into())), "m/k", Some(MINUTE_MS))).unwrap();
        node.put_over("m/k", "permanent", Supersede::Nothing).unwrap();
        let supersede = Supersede::Shown(node.context("m/k"));
        review(&mut node, "ada", b"k", ReviewAction::Resolve { action: Action::Put(chosen.into()), supersede })
            .unwrap();
        node.advance(MINUTE_MS);
        assert_eq!(node.shown("m/k") == [chosen], is_left, "{chosen}");
    }
}
