use std::cell::Cell;

use polyarch_crdt::document::Declarations;
use polyarch_crdt::query::{Condition, Filter, Operator};
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record, Sibling};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::model::keyspace::element_key;

use super::*;

fn dot(seq: u64) -> Dot {
    Dot::new(Origin::new(1, 1), seq)
}

fn keyspace(index: u16) -> KeyspaceId {
    KeyspaceId { dot: dot(1), index }
}

fn mark(seq: u64) -> Mark {
    Mark { applied: Arc::new([dot(seq)].into_iter().collect()), position: LogPosition { segment: 1, offset: seq } }
}

fn subscribe(listeners: &Listeners, index: u16, kind: KeyspaceKind, prefixes: &[&'static str]) -> Subscription {
    let subscription =
        listeners.subscribe(keyspace(index), kind, prefixes.iter().copied().map(Bytes::from).collect(), Interest::All);
    listeners.registry.lock().listeners.get_mut(&subscription.id).unwrap().pending = None;
    subscription
}

/// The offset from which a listener has to read, and the last write set that it needs.
fn pending(subscription: &Subscription) -> Option<(Option<u64>, u64)> {
    let registry = subscription.listeners.registry.lock();
    let Pending { from, until } = registry.listeners[&subscription.id].pending.as_ref()?;
    Some((from.as_ref().map(|from| from.position.offset), until.seq(dot(1).origin)))
}

fn publish(listeners: &Listeners, seq: u64, index: u16, key: &[u8], is_durable: bool) {
    let concerned = listeners.concerned_by([&RecordKey::new(keyspace(index), key)].into_iter(), |_, _| None);
    listeners.note_published(concerned, mark(seq), is_durable);
}

#[test]
fn a_write_concerns_only_the_listeners_of_its_keyspace_and_prefix() {
    let listeners = Listeners::new(mark(1));
    let all = subscribe(&listeners, 0, KeyspaceKind::Doc, &[""]);
    let some = subscribe(&listeners, 0, KeyspaceKind::Doc, &["a/", "b/1"]);
    let sets = subscribe(&listeners, 1, KeyspaceKind::Set, &["a\0"]);
    publish(&listeners, 2, 0, b"b/", true);
    publish(&listeners, 3, 1, &element_key(b"a", b"x"), true);
    assert_eq!([&all, &some, &sets].map(pending), [Some((Some(1), 2)), None, None]);
    publish(&listeners, 4, 0, b"b/1", true);
    publish(&listeners, 5, 1, &element_key(b"a\0b", b"x"), true);
    assert_eq!([&all, &some, &sets].map(pending), [Some((Some(1), 4)), Some((Some(3), 4)), Some((Some(4), 5))]);
    drop((all, some, sets));
    assert!(listeners.registry.lock().keyspaces.is_empty());
}

#[test]
fn a_listener_skips_only_what_is_on_disk() {
    let listeners = Listeners::new(mark(1));
    let [first, second] = ["a", "b"].map(|prefix| subscribe(&listeners, 0, KeyspaceKind::Mv, &[prefix]));
    publish(&listeners, 2, 0, b"c", false);
    publish(&listeners, 3, 0, b"a", false);
    listeners.note_durable();
    publish(&listeners, 4, 0, b"b", false);
    assert_eq!([&first, &second].map(pending), [Some((Some(1), 3)), Some((Some(3), 4))]);
}

#[test]
fn a_listener_that_joins_during_a_publication_reads_it() {
    let listeners = Listeners::new(mark(1));
    let concerned = listeners.concerned_by([&RecordKey::new(keyspace(0), b"a")].into_iter(), |_, _| None);
    let late = listeners.subscribe(keyspace(0), KeyspaceKind::Mv, vec!["a".into()], Interest::All);
    listeners.note_published(concerned, mark(2), true);
    assert_eq!(pending(&late), Some((None, 2)));
}

#[test]
fn listeners_share_a_rendering_until_the_record_the_catalog_or_a_deadline_changes() {
    let listeners = Listeners::new(mark(1));
    let _two = [0, 0].map(|index| subscribe(&listeners, index, KeyspaceKind::Doc, &[""]));
    let catalogs = [Arc::default(), Arc::default()];
    let renderings = Cell::new(0);
    for (seq, catalog, deadline_ms, expected) in [(1, 0, 9, 1), (1, 0, 9, 1), (2, 0, 9, 2), (2, 1, 9, 3), (2, 1, 10, 4)]
    {
        let mut record = Record::default();
        record.add_siblings(&FieldPath::opaque(), [Sibling { dot: dot(seq), hlc: Hlc::default(), value: "1".into() }]);
        let rendering = Rendering { record: Arc::new(record), catalog: Arc::clone(&catalogs[catalog]), deadline_ms };
        listeners.render(&RecordKey::new(keyspace(0), b"a"), rendering, 1, || {
            renderings.set(renderings.get() + 1);
            RecordRead::default()
        });
        assert_eq!(renderings.get(), expected);
    }
}

#[test]
fn a_change_concerns_the_views_of_its_old_and_new_value_and_of_its_own_key() {
    let listeners = Listeners::new(mark(1));
    let subscribe =
        |interest: Interest<'_>| listeners.subscribe(keyspace(0), KeyspaceKind::Doc, vec!["k".into()], interest);
    let views = [0, 1, 2, 3].map(|owner| {
        let shared = Condition::of_text("/done", Operator::Absent, None);
        subscribe(Interest::Matching(
            &Filter::new(&[shared, Condition::new("/owner", Operator::Equal, &owner.into())]).unwrap(),
        ))
    });
    let of_key = subscribe(Interest::Key);
    let record = |owners: &[u64]| {
        let sibling = |owner: &u64| Sibling { dot: dot(*owner), hlc: Hlc::default(), value: owner.to_string().into() };
        let mut record = Record::default();
        record.add_siblings(&"/owner".into(), owners.iter().map(sibling));
        record
    };
    let concerned = |key: &[u8], old: &[u64], new: &[u64]| {
        let keys_at =
            |_: &RecordKey, path: &QueryPath| possible_keys([&record(old), &record(new)], path, &Declarations::NONE);
        let mut ids = listeners.concerned_by([&RecordKey::new(keyspace(0), key)].into_iter(), keys_at).ids;
        ids.sort_unstable();
        ids
    };
    assert_eq!(concerned(b"k1", &[1], &[3]), [0, 1, 3], "only the first view waits for the shared value");
    assert_eq!(concerned(b"k", &[8], &[9]), [0, of_key.id]);
    assert_eq!(concerned(b"k1", &[8], &[8, 9]), [0, 1, 2, 3], "a rule can merge siblings into any value");
    drop((views, of_key));
    assert!(listeners.registry.lock().keyspaces.is_empty());
}
