//! Counters: sums that stay exact across concurrent increments, restarts and resets.
//!
//! Each origin keeps a running total of its increments in its own sibling, which only that origin supersedes. The
//! counter is the sum of all totals (the state-based PN-counter of Shapiro et al. 2011, with the origin as the
//! replica). An origin is one process of a server, never the server: the writes of a lost process can reappear, and
//! then count once, because no later process has included them in its own total.
//!
//! A reset records a *mark* with the total that it saw for each origin, and the sum subtracts that. Of two marks for
//! one origin, the one with the later write counts. Two concurrent resets therefore subtract once, and increments that
//! neither had seen remain.
//!
//! A put is a reset that also stores its number as an `lww` value. The totals add to the winner, so two concurrent puts do
//! not add up. Before upgrade level 10, a put adds its number to its origin's total instead.
//!
//! A sibling of the unnamed field or of the field `totals` is a decimal number. A sibling of `marks` is a sequence of `Mark`
//! in postcard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::document::FieldWrite;
use crate::{Dot, FieldPath, Origin, Record, Sibling, lww, seeded_bug};

/// The field with each origin's total. Its name is not a JSON Pointer, so its siblings are not a conflict.
const TOTALS: &str = "totals";
/// The field with the marks of resets.
const MARKS: &str = "marks";

/// An origin's last total that a reset saw, and the write that stored it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    dot: Dot,
    total: i128,
}

/// A counter's value; `None` if there was no put and no increment since the last reset.
pub fn value(record: &Record) -> Option<i128> {
    lww(record.unnamed()).map(total).into_iter().chain(increments(record)).reduce(i128::wrapping_add)
}

/// The sum of the increments since the last put or reset, if there was one.
pub fn increments(record: &Record) -> Option<i128> {
    let (totals, marks) = (record.siblings(&TOTALS.into()), marks(record));
    let marked = |origin: Origin| marks.get(&origin).map_or(0, |mark| mark.total);
    let added = totals.iter().map(|sibling| total(sibling).wrapping_sub(marked(sibling.dot.origin)));
    (!totals.is_empty()).then(|| added.fold(0, i128::wrapping_add))
}

/// The value as text, with the dot and timestamp of the counter's last write.
pub fn shown(record: &Record) -> Option<Sibling> {
    let last = record.fields().iter().flat_map(|field| field.siblings()).max_by_key(|s| (s.hlc, s.dot))?;
    Some(Sibling { value: value(record)?.to_string().into(), ..last.clone() })
}

/// The number of the last put and each origin's increments, each with the write that stored it.
pub fn parts(record: &Record) -> Vec<(Sibling, i128)> {
    let marks = marks(record);
    let part = |sibling: &Sibling| {
        let marked = marks.get(&sibling.dot.origin).map_or(0, |mark| mark.total);
        (sibling.clone(), total(sibling).wrapping_sub(marked))
    };
    let put = lww(record.unnamed()).map(|put| (put.clone(), total(put)));
    put.into_iter().chain(record.siblings(&TOTALS.into()).iter().map(part)).collect()
}

/// The field writes that add to a counter. `origin` is the writing process, and is `None` before its very first write.
pub fn add(record: &Record, origin: Option<Origin>, amount: i64) -> Vec<FieldWrite> {
    if seeded_bug("increment-replaces-the-sum") {
        let total = value(record).unwrap_or(0).wrapping_add(amount.into());
        let put = Some(total.to_string().into());
        return vec![FieldWrite { path: TOTALS.into(), supersedes: dots(record, TOTALS), put }];
    }
    let own = own(record, origin);
    let total = own.total.wrapping_add(amount.into());
    let supersedes = own.dot.into_iter().collect();
    vec![FieldWrite { path: TOTALS.into(), supersedes, put: Some(total.to_string().into()) }]
}

/// The field writes that reset a counter: they remove its puts, and mark and remove all current totals.
pub fn reset(record: &Record) -> Vec<FieldWrite> {
    overwrite(record, None)
}

/// The field writes that set a counter to a number.
pub fn set(record: &Record, number: i128) -> Vec<FieldWrite> {
    overwrite(record, Some(number))
}

fn overwrite(record: &Record, number: Option<i128>) -> Vec<FieldWrite> {
    let mut writes = Vec::new();
    if number.is_some() || !record.unnamed().is_empty() {
        let put = number.map(|number| number.to_string().into());
        writes.push(FieldWrite { path: FieldPath::opaque(), supersedes: dots(record, ""), put });
    }
    if !record.siblings(&TOTALS.into()).is_empty() {
        writes.extend([FieldWrite { path: TOTALS.into(), supersedes: dots(record, TOTALS), put: None }, mark(record)]);
    }
    writes
}

/// The greatest number to which a counter can be set; its negative is the least. Another 2^62 increments of the
/// greatest amount still fit.
pub const NUMBER_MAX: i128 = 1 << 126;

/// Like [`set`] before upgrade level 10: a reset followed by an increment. Two concurrent sets add up.
pub fn set_by_total(record: &Record, origin: Option<Origin>, number: i128) -> Vec<FieldWrite> {
    let total = own(record, origin).total.wrapping_add(number);
    let total =
        FieldWrite { path: TOTALS.into(), supersedes: dots(record, TOTALS), put: Some(total.to_string().into()) };
    vec![total, mark(record)]
}

/// An origin's total so far, and the dot of the sibling that holds it.
struct Own {
    dot: Option<Dot>,
    total: i128,
}

fn own(record: &Record, origin: Option<Origin>) -> Own {
    let totals = record.siblings(&TOTALS.into());
    if let Some(own) = totals.iter().find(|sibling| Some(sibling.dot.origin) == origin) {
        return Own { dot: Some(own.dot), total: total(own) };
    }
    // An origin without a total continues from the one that a reset saw.
    let seen = origin.and_then(|origin| marks(record).get(&origin).copied());
    Own { dot: None, total: seen.map_or(0, |mark| mark.total) }
}

/// Marks all current totals, and replaces the existing marks.
fn mark(record: &Record) -> FieldWrite {
    let totals = record.siblings(&TOTALS.into());
    let mut marks = marks(record);
    marks.extend(totals.iter().map(|s| (s.dot.origin, Mark { dot: s.dot, total: total(s) })));
    let marks: Vec<Mark> = marks.into_values().collect();
    let bytes = postcard::to_vec(&marks).expect("a Vec takes all that is written");
    FieldWrite { path: MARKS.into(), supersedes: dots(record, MARKS), put: Some(bytes.into()) }
}

fn dots(record: &Record, field: &str) -> Vec<Dot> {
    record.siblings(&field.into()).iter().map(|sibling| sibling.dot).collect()
}

/// The latest mark of each origin.
fn marks(record: &Record) -> BTreeMap<Origin, Mark> {
    let mut newest: BTreeMap<Origin, Mark> = BTreeMap::new();
    for sibling in record.siblings(&MARKS.into()) {
        // A value that is not a list of marks was not written by this code, and is ignored.
        let marks: Vec<Mark> = postcard::from_bytes(&sibling.value).unwrap_or_default();
        for mark in marks {
            let known = newest.entry(mark.dot.origin).or_insert(mark);
            if known.dot.seq < mark.dot.seq {
                *known = mark;
            }
        }
    }
    newest
}

fn total(sibling: &Sibling) -> i128 {
    std::str::from_utf8(&sibling.value).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
