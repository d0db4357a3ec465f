//! In the end the ledger of every node tells the same conflicts, and just those that there were: different values of one
//! field that one write replaced together, and those that are all still there.
//!
//! Source: `docs/conflicts.md`; computed from the write sets alone.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_protocol::{KeyspaceId, RecordKey, WriteSet};

use super::{Checked, Violation};
use crate::registers::{FieldKey, Meant, Registers, Written};

/// The invariant's name.
pub const NAME: &str = "ledger_tells_each_conflict";

/// What a ledger tells.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// Records with a field that has different values now.
    pub open: BTreeSet<RecordKey>,
    /// By field and the write that settled them: the writes that were in conflict.
    pub settled: BTreeMap<(FieldKey, Dot), BTreeSet<Dot>>,
    /// Of those writes the ones whose value it has.
    pub values: BTreeSet<(FieldKey, Dot)>,
}

/// In the end: `applied` is what all nodes have, `told` what a node's ledger says.
pub fn check(server_id: u32, applied: &[&Rc<Written>], told: &mut Told) -> Checked {
    let with_values = with_values(applied);
    let (open, settled) = (open(applied), settled(applied, &with_values));
    // Of elements of sets nothing is told to anybody.
    let has_value =
        |place: &FieldKey, dots: &BTreeSet<Dot>| dots.iter().any(|dot| with_values.contains(&(place, *dot)));
    told.settled.retain(|(place, _), dots| has_value(place, dots));
    if told.open == open && told.settled == settled {
        return Ok(());
    }
    let what = match told.open == open {
        false => format!("says {:?} are in conflict, and {open:?} are", told.open),
        true => {
            let known = |(place, dots): &(&(FieldKey, Dot), &BTreeSet<Dot>)| told.settled.get(*place) != Some(dots);
            let missing = settled.iter().find(known);
            let invented = told.settled.iter().find(|(place, dots)| settled.get(*place) != Some(dots));
            format!("lacks the conflict {missing:?} and tells {invented:?}")
        }
    };
    Err(Violation::new(NAME, format!("the ledger of node {server_id} {what}")))
}

/// In the end some node has each value that only the write replaced which settled its conflict. What another had
/// replaced too may be gone before anybody knows of the conflict. `applied` is what all nodes have; `is_excused`:
/// whether a write may have been destroyed, or is in the log of a node, which finds the value there too.
pub fn check_values(applied: &[&Rc<Written>], told: &[Told], is_excused: impl Fn(Dot) -> bool) -> Checked {
    let mut replaced: BTreeMap<(FieldKey, Dot), u32> = BTreeMap::new();
    for written in applied {
        for change in &WriteSet::decode(&written.bytes).expect("it was applied").changes {
            let place = FieldKey::of(change);
            change.supersedes.iter().for_each(|dot| *replaced.entry((place.clone(), *dot)).or_default() += 1);
        }
    }
    let is_known = |value: &(FieldKey, Dot)| told.iter().any(|told| told.values.contains(value)) || is_excused(value.1);
    let named = told.iter().flat_map(|told| &told.settled);
    let mut named = named.flat_map(|((place, _), dots)| dots.iter().map(|dot| (place.clone(), *dot)));
    match named.find(|value| replaced.get(value) == Some(&1) && !is_known(value)) {
        None => Ok(()),
        Some((place, dot)) => Err(Violation::new(NAME, format!("no node has the value that {dot} gave {place:?}"))),
    }
}

/// In the end a node has each value that it has `shown` beside others: it is `live`, or in its ledger, whatever became of
/// its log.
pub fn check_shown<'a>(
    server_id: u32,
    mut shown: impl Iterator<Item = &'a (FieldKey, Dot)>,
    live: &BTreeMap<FieldKey, BTreeSet<Dot>>,
    told: &Told,
) -> Checked {
    let is_live = |(place, dot): &(FieldKey, Dot)| live.get(place).is_some_and(|live| live.contains(dot));
    match shown.find(|value| !is_live(value) && !told.values.contains(value)) {
        None => Ok(()),
        Some((place, dot)) => {
            let what = format!("node {server_id} has shown {dot} of {place:?} beside others, and has it no more");
            Err(Violation::new(NAME, what))
        }
    }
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
    let differ = |place: &FieldKey| registers.live(place).windows(2).any(|pair| pair[0].value != pair[1].value);
    let places: Vec<&FieldKey> = registers.live_places().filter(|place| is_of_clients(place)).collect();
    let is_contested = |place: &&&FieldKey| differ(place) || places.iter().any(|other| are_shapes(place, other));
    places.iter().filter(is_contested).map(|place| place.key.clone()).collect()
}

/// The writes that put a value which is not empty, with where.
fn with_values<'a>(applied: &[&'a Rc<Written>]) -> BTreeSet<(&'a FieldKey, Dot)> {
    let values = applied.iter().flat_map(|written| {
        let put = |change: &&Meant| change.put.as_ref().is_some_and(|value| !value.is_empty());
        written.changes.iter().filter(put).map(|change| (&change.place, written.dot))
    });
    values.collect()
}

/// What a write replaces is in its write set; that this is what its client was shown, `supersedes_what_was_shown` says.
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
