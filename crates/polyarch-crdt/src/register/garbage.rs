//! What the sweeper removes of a register.

use super::{Entry, Register, State};
use crate::document::FieldWrite;
use crate::expiry::{self, Deadlines};
use crate::{Dot, FieldPath, Record, Sibling, about, outlived, seeded_bug};

/// A nonexistent field. Its delete lists the swept siblings that no read has returned since a delete, so that watches skip
/// them.
pub const SWEPT_FIELD: &str = "swept";

/// The deletes of a register's garbage, which belong into one write set. Every member must have passed `expired_by_ms`.
/// `is_confirmed` returns whether every member has a sibling, and this node has what they wrote before.
///
/// An absent key is removed whole, because its markers and expired values hide its losers. Of any other key, only the
/// expired values that hide nothing are garbage.
pub fn garbage(record: &Record, expired_by_ms: u64, is_confirmed: &dyn Fn(&Sibling) -> bool) -> Vec<FieldWrite> {
    let register = Register::with(Deadlines::of(record), expired_by_ms);
    let mut siblings = record.fields().iter().flat_map(|field| field.siblings());
    let is_whole = register.is_absent() && (siblings.all(is_confirmed) || seeded_bug("marker-swept-unconfirmed"));
    let (removed, staying): (Vec<&Entry<'_>>, Vec<_>) =
        register.entries.iter().partition(|entry| is_whole || !entry.is_contender());
    let dots = |is_wanted: &dyn Fn(&Entry<'_>) -> bool| -> Vec<Dot> {
        removed.iter().filter(|entry| is_wanted(entry)).map(|entry| entry.dot()).collect()
    };
    let staying: Vec<Dot> = staying.into_iter().map(Entry::dot).collect();
    let has_siblings = register.entries.len() > 1;
    let is_deleted = register.latest().is_some_and(Entry::is_marker);
    let is_reported = |entry: &Entry<'_>| entry.state == State::Expired || (entry.has_expired() && !is_deleted);
    let writers = about::siblings(record).iter().map(|about| about.dot).filter(|dot| !staying.contains(dot));
    let expiries = if is_whole {
        record.siblings(&expiry::FIELD.into()).iter().map(|expiry| expiry.dot).collect()
    } else {
        register.deadlines.unneeded(&staying, None, expired_by_ms, true)
    };
    let deletes = [
        delete(FieldPath::opaque(), dots(&|_| true)),
        outlived::marker("", dots(&|entry| has_siblings && !entry.is_contender())),
        delete(about::FIELD.into(), writers.collect()),
        delete(expiry::FIELD.into(), expiries),
        delete(SWEPT_FIELD.into(), dots(&|entry| !is_reported(entry))),
    ];
    deletes.into_iter().flatten().collect()
}

fn delete(path: FieldPath, supersedes: Vec<Dot>) -> Option<FieldWrite> {
    (!supersedes.is_empty()).then_some(FieldWrite { path, supersedes, put: None })
}
