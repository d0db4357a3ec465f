//! The conflict ledger: in any order of arrival, nodes with equal applied-sets list the same conflicts, with all their
//! values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, CausalContext, Dot, FieldChange, FieldPath, Hlc, Origin, Record, Sibling};
use polyarch_model::api::Supersede;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::frontier::Frontier;
use polyarch_model::ledger::Settled;
use polyarch_model::ledger::pending::LedgerNotes;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey, element_key};
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_model::storage::{Records, StorageError};
use proptest::prelude::*;

use crate::support::Node;

const SITES: usize = 3;
const KEYSPACE: KeyspaceId = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 1), index: 0 };

/// The conflicting values, by key and resolving write.
type SettledValues = BTreeMap<(RecordKey, Dot), BTreeMap<Dot, Bytes>>;

/// Records, including those of the ledger.
#[derive(Default)]
struct Table {
    records: BTreeMap<RecordKey, Record>,
    notes: LedgerNotes,
}

impl Records for Table {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        Ok(self.records.entry(key.clone()).or_default())
    }

    fn ledger(&mut self) -> Option<&mut LedgerNotes> {
        Some(&mut self.notes)
    }
}

impl Table {
    /// Stores the pending ledger entries as records.
    fn publish(&mut self) {
        for field in self.notes.settled.take().iter() {
            let entry = self.records.entry(Settled::key(&field.record_key(), field.hlc, field.dot())).or_default();
            entry.add_siblings(&field.path().into(), field.values().map(Sibling::from));
        }
    }
}

/// The resolved conflicts in a ledger that is built by applying a node's log.
pub(crate) fn settled_in_log_of(node: &Node) -> Vec<Settled> {
    let mut site = Site::default();
    for bytes in node.replica.storage().log_bytes() {
        site.apply(WriteSet::decode(&bytes).expect("it was written by a replica"), bytes);
    }
    site.table.records.into_iter().filter_map(|(key, entry)| Settled::read(&key, entry)).collect()
}

/// The part of a node that concerns the ledger: its applied write sets and the resulting state.
#[derive(Default)]
struct Site {
    frontier: Frontier,
    table: Table,
    log: Vec<(WriteSet, Bytes)>,
}

#[derive(Debug, Clone)]
enum Step {
    /// A site writes a key, superseding the first `sees` of its values.
    Write { site: usize, key: u8, sees: usize, puts: bool },
    /// A site receives `count` of the write sets that it is missing from another site, in that site's log order.
    Feed { from: usize, to: usize, count: usize },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..SITES, 0..2_u8, 0..4_usize, prop::bool::weighted(0.9))
            .prop_map(|(site, key, sees, puts)| Step::Write { site, key, sees, puts }),
        2 => (0..SITES, 0..SITES, 1..4_usize).prop_map(|(from, to, count)| Step::Feed { from, to, count }),
    ]
}

impl Site {
    fn apply(&mut self, write_set: WriteSet, bytes: Bytes) {
        let _ = self.frontier.apply(&mut self.table, &write_set, &bytes).expect("a table in memory fails never");
        self.table.publish();
        self.log.push((write_set, bytes));
    }

    fn write(&mut self, site: usize, key: u8, sees: usize, puts: bool) {
        let record = self.table.records.get(&RecordKey::new(KEYSPACE, &[key])).cloned().unwrap_or_default();
        let shown = record.siblings(&FieldPath::opaque()).iter().map(|sibling| sibling.dot);
        self.write_over(site, key, shown.take(sees).collect(), puts);
    }

    fn write_over(&mut self, site: usize, key: u8, supersedes: Vec<Dot>, puts: bool) {
        let write_set = self.next_write_set(site, key, supersedes, puts);
        let bytes = write_set.encode();
        self.apply(write_set, bytes);
    }

    fn next_write_set(&self, site: usize, key: u8, supersedes: Vec<Dot>, puts: bool) -> WriteSet {
        let origin = Origin::new(site as u32 + 1, 7);
        let dot = Dot::new(origin, self.frontier.heads.applied().seq(origin) + 1);
        let effect = if puts { Effect::Put(dot.to_string().into()) } else { Effect::Delete };
        let (key, field) = (Bytes::copy_from_slice(&[key]), FieldPath::opaque());
        let change = Change { keyspace: KEYSPACE, key, field, supersedes, effect };
        let dependencies = match dot.seq {
            1 => Dependencies::Whole { predecessor: None, applied: self.frontier.heads.applied().clone() },
            _ => Dependencies::Changed(Default::default()),
        };
        WriteSet { dot, hlc: Hlc::new(1_000 + self.log.len() as u64, 0), dependencies, changes: vec![change] }
    }

    /// The contents of its ledger: the values by key and resolving write, and the keys with open conflicts.
    fn reported(&self) -> (SettledValues, BTreeSet<RecordKey>) {
        let of = |part: KeyspaceId| {
            self.table.records.iter().filter(move |(key, record)| key.keyspace() == part && !record.is_empty())
        };
        let entries: Vec<Settled> =
            of(KeyspaceId::SETTLED).map(|(key, entry)| Settled::read(key, entry.clone()).expect("an entry")).collect();
        let elsewhere = |key: &RecordKey, dot: Dot| {
            let of_key = entries.iter().filter(|entry| entry.key == *key);
            let mut values = of_key.flat_map(|entry| entry.values.siblings(&FieldPath::opaque()));
            values.find(|sibling| sibling.dot == dot && Settled::knows(sibling)).map(|sibling| sibling.value.clone())
        };
        let mut settled = BTreeMap::new();
        for entry in &entries {
            for (_, values) in entry.fields() {
                let value = |sibling: &&polyarch_crdt::Sibling| match Settled::knows(sibling) {
                    false => elsewhere(&entry.key, sibling.dot).expect("it came late, or was replaced a moment ago"),
                    true => sibling.value.clone(),
                };
                let values = values.iter().map(|sibling| (sibling.dot, value(sibling))).collect();
                settled.insert((entry.key.clone(), entry.dot), values);
            }
        }
        let open = of(KeyspaceId::OPEN).filter_map(|(key, _)| RecordKey::from_bytes(key.key()));
        (settled, open.collect())
    }
}

fn feed(sites: &mut [Site], from: usize, to: usize, count: usize) {
    let has = sites[to].frontier.heads.applied().clone();
    let missing: Vec<_> =
        sites[from].log.iter().filter(|(write_set, _)| !has.includes(write_set.dot)).cloned().collect();
    missing.into_iter().take(count).for_each(|(write_set, bytes)| sites[to].apply(write_set, bytes));
}

proptest! {
    #[test]
    fn nodes_with_equal_applied_sets_list_the_same_conflicts(steps in prop::collection::vec(step(), 1..60)) {
        let mut sites: Vec<Site> = (0..SITES).map(|_| Site::default()).collect();
        for step in steps {
            match step {
                Step::Write { site, key, sees, puts } => sites[site].write(site, key, sees, puts),
                Step::Feed { from, to, count } => feed(&mut sites, from, to, count),
            }
        }
        for from in 0..SITES {
            (0..SITES).for_each(|to| feed(&mut sites, from, to, usize::MAX));
        }
        // Derived from the write sets alone: each value is the GTID that put it.
        let mut expected = BTreeMap::new();
        for (write_set, _) in &sites[0].log {
            for change in write_set.changes.iter().filter(|change| change.supersedes.len() > 1) {
                let values: BTreeMap<Dot, Bytes> =
                    change.supersedes.iter().map(|dot| (*dot, dot.to_string().into())).collect();
                expected.insert((change.record_key(), write_set.dot), values);
            }
        }
        let in_conflict = |(key, record): (&RecordKey, &Record)| {
            (key.keyspace() == KEYSPACE && record.siblings(&FieldPath::opaque()).len() > 1).then(|| key.clone())
        };
        for site in &sites {
            let (settled, open) = site.reported();
            prop_assert_eq!(&settled, &expected);
            prop_assert_eq!(open, site.table.records.iter().filter_map(in_conflict).collect::<BTreeSet<_>>());
        }
    }
}

/// Neither node has either value any more when the other's resolving write arrives.
#[test]
fn a_conflict_that_two_nodes_resolve_concurrently_is_resolved_twice_on_both() {
    let mut sites: Vec<Site> = (0..2).map(|_| Site::default()).collect();
    let exchange = |sites: &mut [Site]| {
        feed(sites, 0, 1, usize::MAX);
        feed(sites, 1, 0, usize::MAX);
    };
    (0..2).for_each(|at| sites[at].write(at, 1, 0, true));
    exchange(&mut sites);
    (0..2).for_each(|at| sites[at].write(at, 1, 2, false));
    exchange(&mut sites);
    for site in &sites {
        let (settled, _) = site.reported();
        assert_eq!(settled.len(), 2, "{settled:?}");
        assert!(settled.values().all(|values| values.len() == 2), "{settled:?}");
    }
}

#[test]
fn a_value_in_a_context_does_not_conflict_with_the_value_that_replaced_it() {
    let mut node = Node::founded(1);
    // The client read at another node, whose value has not arrived.
    let context = node.context_of("l/k", &[Dot::new(Origin::new(9, 9), 4)]);
    for value in ["1", "2"] {
        node.put_over("l/k", value, Supersede::Shown(context.clone())).expect("it is writable");
    }
    assert_eq!(settled_in_log_of(&node), []);
}

/// Otherwise the order in which the two writes arrive would determine whether the conflict is listed.
#[test]
fn a_conflict_that_was_read_is_resolved_even_if_its_values_were_replaced_since() {
    for replaced in 0..=2 {
        let mut node = Node::founded(1);
        let mut put = |value| node.put_over("k", value, Supersede::Nothing).expect("it is writable").dot;
        let shown = ["x", "y"].map(|value| put(value).expect("it is written"));
        for dot in &shown[..replaced] {
            let alone = node.context_of("k", &[*dot]);
            node.put_over("k", "alone", Supersede::Shown(alone)).expect("it is writable");
        }
        let both = node.context_of("k", &shown);
        node.put_over("k", "over both", Supersede::Shown(both)).expect("it is writable");
        let settled = settled_in_log_of(&node);
        let reported = settled.iter().flat_map(Settled::fields).flat_map(|(_, values)| values);
        assert_eq!(reported.map(|value| &value.value).collect::<Vec<_>>(), ["x", "y"], "{replaced} were replaced");
    }
}

/// Otherwise a client that keeps retrying would push everything else out of the ledger.
#[test]
fn a_reused_context_resolves_nothing_again() {
    let mut node = Node::founded(1);
    let mut put = |value| node.put_over("k", value, Supersede::Nothing).expect("it is writable").dot;
    let shown = ["x", "y"].map(|value| put(value).expect("it is written"));
    let both = node.context_of("k", &shown);
    for value in ["1", "2", "3"] {
        node.put_over("k", value, Supersede::Shown(both.clone())).expect("it is writable");
    }
    assert_eq!(settled_in_log_of(&node).len(), 1);
}

fn with_documents() -> Node {
    let mut node = Node::founded(1);
    node.create_keyspace("d", KeyspaceKind::Doc).expect("it is new");
    node
}

#[test]
fn document_shapes_that_were_read_are_resolved_even_if_they_were_replaced_since() {
    let mut node = with_documents();
    let [alone, both] = [r#"{"a": 1}"#, r#"{"a": {"b": 2}}"#].map(|document| {
        node.put_over("d/k", document, Supersede::Nothing).expect("it is writable");
        let shown = CausalContext::of(&node.record("d/k"));
        Supersede::Shown(node.seal("d/k", &shown))
    });
    node.put_over("d/k", r#"{"a": {"c": 3}}"#, alone).expect("it is writable");
    assert_eq!(settled_in_log_of(&node).len(), 1, "the shape that was replaced alone is kept");
    node.put_over("d/k", r#"{"a": 4}"#, both).expect("it is writable");
    let settled = settled_in_log_of(&node);
    let reported = settled.iter().flat_map(Settled::fields).map(|(path, values)| (path.as_str(), &values[0].value[..]));
    assert_eq!(reported.collect::<Vec<_>>(), [("/a", &b"1"[..]), ("/a/b", b"2")]);
}

/// This also holds if the other shape is from the same write.
#[test]
fn values_that_are_replaced_in_order_are_in_no_entry() {
    let mut node = with_documents();
    for document in [r#"{"a": 1}"#, r#"{"a": {"b": 2}}"#, r#"{"a": 3}"#, r#"{"a": 4}"#] {
        node.put_over("d/k", document, Supersede::Held).expect("it is writable");
    }
    assert_eq!(settled_in_log_of(&node), []);
}

#[test]
fn values_that_leave_a_conflict_one_by_one_are_kept_for_clients_that_read_it() {
    // After a delete the other is alone when it is replaced.
    for puts in [true, false] {
        let mut site = Site::default();
        (0..2).for_each(|_| site.write(0, 1, 0, true));
        let shown: Vec<Dot> = site.log.iter().map(|(write_set, _)| write_set.dot).collect();
        shown.iter().for_each(|dot| site.write_over(0, 1, vec![*dot], puts));
        assert_eq!(site.reported().0, BTreeMap::new(), "nobody has settled anything");
        // As after a restart.
        site.table.notes = LedgerNotes::default();
        site.write_over(0, 1, shown.clone(), true);
        let values = shown.iter().map(|dot| (*dot, Bytes::from(dot.to_string()))).collect();
        assert_eq!(site.reported().0.into_values().collect::<Vec<_>>(), [values]);
    }
}

#[test]
fn an_empty_value_is_treated_like_any_other() {
    let mut node = Node::founded(1);
    for supersede in [Supersede::Nothing, Supersede::Nothing, Supersede::all()] {
        node.put_over("k", "", supersede).expect("it is writable");
    }
    assert_eq!(settled_in_log_of(&node).len(), 1);
}

/// A snapshot merge needs this, because it finds such values without applying their write sets.
#[test]
fn a_late_value_is_recorded_under_its_own_gtid_if_it_was_in_a_conflict() {
    let (key, path) = (RecordKey::new(KEYSPACE, b"k"), FieldPath::opaque());
    let value = Sibling { dot: Dot::new(Origin::new(1, 7), 3), hlc: Hlc::new(5, 1), value: "v".into() };
    let hlc = Hlc::new(9, 0);
    let settled = Settled::of_value(&key, &path, &value, hlc).expect("it is a client's value");
    assert_eq!((&settled.key, settled.dot, settled.hlc), (&key, value.dot, hlc));
    assert_eq!(settled.values.siblings(&path), std::slice::from_ref(&value));
    let empty = Sibling { value: Bytes::new(), ..value.clone() };
    assert!(Settled::of_value(&key, &path, &empty, hlc).is_some());
    // Set elements have no values, and operators' settings are not in the ledger.
    assert_eq!(Settled::of_value(&RecordKey::new(KEYSPACE, &element_key(b"k", b"e")), &path, &empty, hlc), None);
    assert_eq!(Settled::of_value(&RecordKey::new(KeyspaceId::SYSTEM, b"k"), &path, &value, hlc), None);
}

proptest! {
    #[test]
    fn entries_of_a_key_are_ordered_newest_first(
        stamps in prop::collection::btree_set((0..600_u64, any::<u16>()).prop_map(|(ms, n)| Hlc::new(1 << 40 | ms, n)), 1..60),
    ) {
        let (of, dot) = (RecordKey::new(KEYSPACE, b"k\0k"), Dot::new(Origin::new(1, 7), 3));
        let keys: BTreeSet<RecordKey> = stamps.iter().map(|hlc| Settled::key(&of, *hlc, dot)).collect();
        let read = keys.iter().map(|key| Settled::read(key, Record::default()));
        let wanted = stamps.into_iter().rev().map(|hlc| Some(Settled { key: of.clone(), dot, hlc, values: Record::default() }));
        prop_assert!(read.eq(wanted));
    }
}

/// No node writes this, but the format allows it.
#[test]
fn a_write_that_names_another_twice_resolves_it_once_with_its_value() {
    let mut site = Site::default();
    site.write(0, 1, 0, true);
    site.write(0, 1, 0, true);
    let superseded: Vec<Dot> = site.log.iter().map(|(write_set, _)| write_set.dot).collect();
    let supersedes = superseded.iter().flat_map(|dot| [*dot, *dot]).collect();
    let change = Change {
        keyspace: KEYSPACE,
        key: Bytes::from_static(&[1]),
        field: FieldPath::opaque(),
        supersedes,
        effect: Effect::Delete,
    };
    let dependencies = Dependencies::Changed(AppliedSet::new());
    let dot = Dot::new(superseded[0].origin, 3);
    let write_set = WriteSet { dot, hlc: Hlc::new(2_000, 0), dependencies, changes: vec![change] };
    let bytes = write_set.encode();
    site.apply(write_set, bytes);
    let (settled, _) = site.reported();
    let values = superseded.iter().map(|dot| (*dot, Bytes::from(dot.to_string()))).collect();
    assert_eq!(settled, BTreeMap::from([((RecordKey::new(KEYSPACE, &[1]), dot), values)]));
}

/// Documents have thousands of fields, and one write may supersede all of them.
#[test]
fn a_write_that_resolves_every_field_of_a_document_visits_each_once() {
    const FIELDS: usize = 30_000;
    let (key, supersedes) = (Bytes::from("k"), [1, 2].map(|server_id| Dot::new(Origin::new(server_id, 7), 1)));
    let change = |field: usize| Change {
        keyspace: KEYSPACE,
        key: key.clone(),
        field: format!("/{field:05}").as_str().into(),
        supersedes: supersedes.to_vec(),
        effect: Effect::Delete,
    };
    let dependencies = Dependencies::Whole { predecessor: None, applied: AppliedSet::new() };
    let (dot, changes) = (Dot::new(Origin::new(3, 7), 1), (0..FIELDS).map(change).collect());
    let write_set = WriteSet { dot, hlc: Hlc::new(1, 0), dependencies, changes };
    let bytes = write_set.encode();
    let (mut site, begun) = (Site::default(), Instant::now());
    site.apply(write_set, bytes);
    let took = begun.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
    let mut entries = site.table.records.iter().filter_map(|(key, entry)| Settled::read(key, entry.clone()));
    assert_eq!(entries.next().map(|entry| entry.fields().count()), Some(FIELDS));
}

/// A member may send what no correct node writes. A quadratic comparison would block a node for minutes.
#[test]
fn a_write_set_that_names_very_many_writes_in_any_order_does_not_block_the_node() {
    const LIVE: u64 = 300_000;
    let (origin, field, value) = (Origin::new(1, 7), FieldPath::opaque(), Bytes::from_static(b"v"));
    let mut site = Site::default();
    let record = site.table.records.entry(RecordKey::new(KEYSPACE, b"k")).or_default();
    for seq in 1..=LIVE {
        let change = FieldChange { path: &field, supersedes: &[], put: Some(&value) };
        let _ = record.apply(Dot::new(origin, seq), Hlc::new(seq, 0), &change, &AppliedSet::new());
    }
    // The same number of superseded writes has not arrived.
    let supersedes = (1..=2 * LIVE).rev().map(|seq| Dot::new(origin, seq)).collect();
    let change = Change { keyspace: KEYSPACE, key: "k".into(), field, supersedes, effect: Effect::Delete };
    let dependencies = Dependencies::Whole { predecessor: None, applied: AppliedSet::new() };
    let dot = Dot::new(Origin::new(2, 7), 1);
    let write_set = WriteSet { dot, hlc: Hlc::new(LIVE, 1), dependencies, changes: vec![change] };
    let bytes = write_set.encode();
    let begun = Instant::now();
    site.apply(write_set, bytes);
    let took = begun.elapsed();
    assert!(took < Duration::from_secs(10), "{took:?}");
    let mut entries = site.table.records.iter().filter_map(|(key, entry)| Settled::read(key, entry.clone()));
    let noted = entries.next().map(|entry| entry.values.siblings(&FieldPath::opaque()).len() as u64);
    assert_eq!(noted, Some(2 * LIVE));
}

/// A feed delivers thousands of such writes before the next publication.
#[test]
fn short_writes_that_repeatedly_resolve_the_same_long_values_use_bounded_memory() {
    let mut site = Site::default();
    let long = [0, 1].map(|writer| {
        let mut write_set = site.next_write_set(writer, 0, Vec::new(), true);
        write_set.changes[0].effect = Effect::Put(vec![writer as u8; 400_000].into());
        let (dot, bytes) = (write_set.dot, write_set.encode());
        site.apply(write_set, bytes);
        dot
    });
    for _ in 0..100 {
        let write_set = site.next_write_set(2, 0, long.to_vec(), false);
        let _ = site.frontier.apply(&mut site.table, &write_set, &write_set.encode()).unwrap();
    }
    let bytes = site.table.notes.settled.filled_bytes();
    assert!(bytes < 17 << 20, "{bytes}");
    site.table.publish();
    let (settled, _) = site.reported();
    assert_eq!(settled.len(), 100);
    assert!(settled.values().all(|values| values.values().map(Bytes::len).eq([400_000; 2])));
}
