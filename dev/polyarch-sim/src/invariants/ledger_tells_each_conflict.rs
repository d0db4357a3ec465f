//! At the end, every node's ledger reports exactly the conflicts that occurred: different values of one field that one
//! write replaced together, and those that are all still live. The marker of a delete differs from every value, and
//! from no other marker.
//!
//! Source: `docs/data/conflicts.md`; computed from the write sets alone.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_crdt::about::{self, WriterId};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::WriteSet;

use super::{Checked, Violation};
use crate::registers::{FieldKey, Meant, Registers, Shown, Written};

/// The invariant's name.
pub const NAME: &str = "ledger_tells_each_conflict";

/// The conflicts that a ledger reports.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reported {
    /// Records with a field that has different values now.
    pub open: BTreeSet<RecordKey>,
    /// The conflicting writes, by field and resolving write.
    pub settled: BTreeMap<(FieldKey, Dot), BTreeSet<Dot>>,
    /// The conflicting writes whose value the ledger has.
    pub values: BTreeSet<(FieldKey, Dot)>,
}

/// Checks a node's ledger at the end. `applied` has the write sets of all nodes.
pub fn check(server_id: u32, applied: &[&Rc<Written>], reported: &mut Reported) -> Checked {
    let with_values = with_values(applied);
    let (open, settled) = (open(applied), settled(applied, &with_values));
    // Conflicts between elements of sets are never reported.
    let has_value =
        |place: &FieldKey, dots: &BTreeSet<Dot>| dots.iter().any(|dot| with_values.contains(&(place, *dot)));
    reported.settled.retain(|(place, _), dots| has_value(place, dots));
    if reported.open == open && reported.settled == settled {
        return Ok(());
    }
    let what = match reported.open == open {
        false => format!("says {:?} are in conflict, and {open:?} are", reported.open),
        true => {
            let known = |(place, dots): &(&(FieldKey, Dot), &BTreeSet<Dot>)| reported.settled.get(*place) != Some(dots);
            let missing = settled.iter().find(known);
            let invented = reported.settled.iter().find(|(place, dots)| settled.get(*place) != Some(dots));
            format!("lacks the conflict {missing:?} and tells {invented:?}")
        }
    };
    Err(Violation::new(NAME, format!("the ledger of node {server_id} {what}")))
}

/// Checks at the end that some node has each value that only the resolving write replaced. A value that another write
/// replaced too may be pruned before any node knows of the conflict. `applied` has the write sets of all nodes.
/// `is_excused` is true for a write that may have been destroyed, or that is in a node's log, where the node also finds
/// the value.
pub fn check_values(applied: &[&Rc<Written>], reported: &[Reported], is_excused: impl Fn(Dot) -> bool) -> Checked {
    let mut replaced: BTreeMap<(FieldKey, Dot), u32> = BTreeMap::new();
    for written in applied {
        for change in &WriteSet::decode(&written.bytes).expect("it was applied").changes {
            let place = FieldKey::of(change);
            change.supersedes.iter().for_each(|dot| *replaced.entry((place.clone(), *dot)).or_default() += 1);
        }
    }
    let is_known = |value: &(FieldKey, Dot)| {
        reported.iter().any(|reported| reported.values.contains(value)) || is_excused(value.1)
    };
    let named = reported.iter().flat_map(|reported| &reported.settled);
    let mut named = named.flat_map(|((place, _), dots)| dots.iter().map(|dot| (place.clone(), *dot)));
    match named.find(|value| replaced.get(value) == Some(&1) && !is_known(value)) {
        None => Ok(()),
        Some((place, dot)) => Err(Violation::new(NAME, format!("no node has the value that {dot} gave {place:?}"))),
    }
}

/// Checks at the end that a node has each value that it has `shown` as a sibling: the value is `live` or in the ledger,
/// whatever happened to the log. A value that its own writer has overwritten need not be kept.
pub fn check_shown<'a>(
    server_id: u32,
    applied: &[&Rc<Written>],
    mut shown: impl Iterator<Item = &'a (FieldKey, Dot)>,
    live: &BTreeMap<FieldKey, BTreeSet<Dot>>,
    reported: &Reported,
) -> Checked {
    let is_live = |(place, dot): &(FieldKey, Dot)| live.get(place).is_some_and(|live| live.contains(dot));
    let overwritten = overwritten_by_their_writers(applied);
    match shown.find(|value| !is_live(value) && !reported.values.contains(value) && !overwritten.contains(value)) {
        None => Ok(()),
        Some((place, dot)) => {
            let what = format!("node {server_id} has shown {dot} of {place:?} beside others, and has it no more");
            Err(Violation::new(NAME, what))
        }
    }
}

/// The values that a write with the same stored writer has replaced singly.
fn overwritten_by_their_writers(applied: &[&Rc<Written>]) -> BTreeSet<(FieldKey, Dot)> {
    let mut writers = BTreeMap::new();
    let mut replaced = Vec::new();
    for written in applied {
        for change in WriteSet::decode(&written.bytes).expect("it was applied").changes {
            match (change.field.as_str(), change.effect.value(), &change.supersedes[..]) {
                (about::FIELD, Some(writer), _) if writer.len() > size_of::<WriterId>() => {
                    writers.insert((change.record_key(), written.dot), writer.clone());
                }
                ("", Some(_), [dot]) => replaced.push((FieldKey::of(&change), *dot, written.dot)),
                _ => {}
            }
        }
    }
    let writer = |place: &FieldKey, dot: Dot| writers.get(&(place.key.clone(), dot));
    replaced.retain(|(place, old, new)| writer(place, *old).is_some_and(|old| Some(old) == writer(place, *new)));
    replaced.into_iter().map(|(place, old, _)| (place, old)).collect()
}

fn is_of_clients(place: &FieldKey) -> bool {
    let is_created = place.key.keyspace().dot != KeyspaceId::SYSTEM.dot;
    is_created && place.field.is_of_the_application()
}

/// Whether a document can show only one of the two fields.
fn are_shapes(one: &FieldKey, other: &FieldKey) -> bool {
    one.key == other.key && (one.field.is_below(&other.field) || other.field.is_below(&one.field))
}

fn open(applied: &[&Rc<Written>]) -> BTreeSet<RecordKey> {
    let registers = Registers::of(applied.iter().copied());
    let agree = |pair: &[Shown]| pair[0].value == pair[1].value || pair.iter().all(Shown::is_marker);
    let differ = |place: &FieldKey| !registers.live(place).windows(2).all(agree);
    let places: Vec<&FieldKey> = registers.live_places().filter(|place| is_of_clients(place)).collect();
    let is_contested = |place: &&&FieldKey| differ(place) || places.iter().any(|other| are_shapes(place, other));
    places.iter().filter(is_contested).map(|place| place.key.clone()).collect()
}

/// The writes that put a non-empty value, with their fields.
fn with_values<'a>(applied: &[&'a Rc<Written>]) -> BTreeSet<(&'a FieldKey, Dot)> {
    let values = applied.iter().flat_map(|written| {
        let put = |change: &&Meant| change.put.as_ref().is_some_and(|value| !value.is_empty());
        written.changes.iter().filter(put).map(|change| (&change.place, written.dot))
    });
    values.collect()
}

/// Takes the replaced dots from the write sets. `supersedes_what_was_shown` checks that the clients had read them.
fn settled(
    applied: &[&Rc<Written>],
    with_values: &BTreeSet<(&FieldKey, Dot)>,
) -> BTreeMap<(FieldKey, Dot), BTreeSet<Dot>> {
    let mut settled = BTreeMap::new();
    for written in applied {
        let write_set = WriteSet::decode(&written.bytes).expect("it was applied");
        let replacing: Vec<_> = write_set.changes.iter().filter(|change| !change.supersedes.is_empty()).collect();
        for change in &replacing {
            let place = FieldKey::of(change);
            let is_settled =
                change.supersedes.len() > 1 || replacing.iter().any(|other| are_shapes(&place, &FieldKey::of(other)));
            if is_settled
                && is_of_clients(&place)
                && change.supersedes.iter().any(|dot| with_values.contains(&(&place, *dot)))
            {
                settled.insert((place, written.dot), change.supersedes.iter().copied().collect());
            }
        }
    }
    settled
}
