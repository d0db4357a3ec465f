//! The sums of a document as they would be without the reverted writes.
//!
//! A stored total carries all earlier changes of its process, including reverted ones. Once a reverted write has touched
//! a sum, the wanted record therefore has a total of its own for each change that stays, and no marks. A reset that
//! stays removes those that it has seen. Reads add up such a record like any other.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::document::{defaults, sums};
use polyarch_crdt::totals::Amount;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Origin, Record, Sibling};
use polyarch_model::model::write_set::Change;

use crate::cell::{Stamp, UNKNOWN};

/// The sums that reverted writes have touched, by the path of their number. All others equal the live ones.
#[derive(Default)]
pub(crate) struct WantedSums(BTreeMap<FieldPath, SumHistory>);

#[derive(Default)]
struct SumHistory {
    /// The last stored total of each process, whether or not it is still live.
    totals: BTreeMap<Origin, (Dot, Decimal)>,
    /// The write sets that any reset has seen.
    reset: AppliedSet,
    /// The same for the resets that stay.
    kept_reset: AppliedSet,
}

impl WantedSums {
    pub(crate) fn numbers(&self) -> impl Iterator<Item = &FieldPath> {
        self.0.keys()
    }

    pub(crate) fn has(&self, number: &FieldPath) -> bool {
        self.0.contains_key(number)
    }

    /// Records reverted changes, before they are applied to `live`.
    pub(crate) fn apply_reverted(&mut self, wanted: &mut Record, live: &Record, dot: Dot, changes: &[&Change]) {
        for change in changes {
            let Some(number) = sums::number_of_field(&change.field) else { continue };
            let history = self.0.entry(number.into()).or_insert_with(|| SumHistory::begin(wanted, live, number));
            if sums::number_of_totals(&change.field).is_some() {
                reset_by(dot, change).into_iter().for_each(|total| history.reset.reach(total));
                history.note_total(dot, change);
            }
        }
    }

    /// Applies changes that stay, after they were applied to `live`. `replaces` returns whether they replace a number.
    pub(crate) fn apply_kept(
        &mut self,
        wanted: &mut Record,
        live: &Record,
        stamp: Stamp<'_>,
        changes: &[&Change],
        replaces: impl Fn(&FieldPath) -> bool,
    ) {
        let Stamp { dot, hlc, seen } = stamp;
        for change in changes {
            let Some(number) = sums::number_of_field(&change.field) else { continue };
            match self.0.get_mut(number) {
                Some(history) if sums::number_of_totals(&change.field).is_some() => {
                    history.apply_kept(wanted, live, number, stamp, change);
                }
                Some(_) => {}
                None => _ = wanted.apply(dot, hlc, &change.as_field_change(), seen),
            }
        }
        for (number, history) in self.0.iter().filter(|(number, _)| replaces(number)) {
            // The writer would also have seen the changes that a reverted write has reset.
            let is_reset =
                |one: Dot| history.kept_reset.includes(one) || (history.reset.includes(one) && seen.includes(one));
            let field = sums::totals_field(number.as_str());
            wanted.retain_siblings(|path, one| *path != field || !is_reset(one.dot));
        }
    }

    /// Gives up the reverted changes of the sums that a writer has seen and kept.
    pub(crate) fn forget(&mut self, wanted: &mut Record, live: &Record, stamp: Stamp<'_>) {
        for (number, history) in &mut self.0 {
            let totals = live.siblings(&sums::totals_field(number.as_str()));
            if totals.iter().any(|total| stamp.seen.includes(total.dot)) {
                *history = SumHistory::begin(wanted, live, number.as_str());
            }
        }
    }
}

impl SumHistory {
    /// Replaces the totals and marks of a number in `wanted` with what each process has added in `live`.
    fn begin(wanted: &mut Record, live: &Record, number: &str) -> Self {
        let field = sums::totals_field(number);
        wanted.retain_siblings(|path, _| sums::number_of_field(path) != Some(number));
        let amounts = sums::changes(live, number).into_iter();
        wanted.add_siblings(&field, amounts.map(|(total, sum)| Sibling { value: encoded(total.dot, sum), ..*total }));
        let stored = live.fields().iter().filter(|stored| sums::number_of_field(stored.path()) == Some(number));
        let mut unknown = stored.flat_map(|stored| stored.siblings()).filter(|one| one.hlc == UNKNOWN);
        if let Some(unknown) = unknown.next().filter(|_| !live.siblings(&field).is_empty()) {
            wanted.retain_siblings(|path, one| *path != field || one.dot != unknown.dot);
            wanted.add_siblings(&field, [unknown.clone()]);
        }
        let known = |total: &Sibling| Some((total.dot.origin, (total.dot, sums::decode_total(&total.value)?.sum)));
        Self { totals: live.siblings(&field).iter().filter_map(known).collect(), ..Self::default() }
    }

    fn apply_kept(&mut self, wanted: &mut Record, live: &Record, number: &str, stamp: Stamp<'_>, change: &Change) {
        let Stamp { dot, hlc, .. } = stamp;
        for total in reset_by(dot, change) {
            self.reset.reach(total);
            self.kept_reset.reach(total);
        }
        let before = self.note_total(dot, change);
        // The context of a reset can be ahead of its node.
        let Some((_, sum)) =
            self.totals.get(&dot.origin).filter(|(own, _)| *own == dot && !self.kept_reset.includes(dot))
        else {
            return;
        };
        let amount = match before {
            _ if !continues(dot, change) => Some(sum.clone()),
            Some(before) => Some(sum.minus(&before)),
            // The earlier total was reset before the first reverted write, and has a mark.
            None => sums::changes(live, number).into_iter().find(|(total, _)| total.dot == dot).map(|(_, added)| added),
        };
        keep_default(wanted, live, &number.into());
        wanted.add_siblings(&change.field, amount.map(|amount| Sibling { dot, hlc, value: encoded(dot, amount) }));
    }

    /// Records the total that a change stores. Returns the previous sum of its process.
    fn note_total(&mut self, dot: Dot, change: &Change) -> Option<Decimal> {
        let sum = sums::decode_total(change.effect.value()?)?.sum;
        self.totals.insert(dot.origin, (dot, sum)).map(|(_, before)| before)
    }
}

/// Without the reverted change that stored the default of a sum, the next change would have stored it.
fn keep_default(wanted: &mut Record, live: &Record, number: &FieldPath) {
    let bases = live.siblings(number);
    let is_blank =
        wanted.siblings(number).iter().all(|one| matches!(defaults::unmarked(&one.value), b"null" | b"\"\""));
    if is_blank && !bases.is_empty() && bases.iter().all(|base| defaults::is_default(&base.value)) {
        wanted.retain_siblings(|path, _| path != number);
        wanted.add_siblings(number, bases.iter().cloned());
    }
}

/// The totals that a change supersedes, other than the one that it continues.
pub(crate) fn reset_by(dot: Dot, change: &Change) -> Vec<Dot> {
    let own = change.supersedes.iter().filter(|one| one.origin == dot.origin).max();
    let continued = own.filter(|_| continues(dot, change));
    change.supersedes.iter().filter(|one| Some(*one) != continued).copied().collect()
}

fn continues(dot: Dot, change: &Change) -> bool {
    change.effect.value().is_some_and(|total| sums::decode_total(total).is_none_or(|total| total.start != dot.seq))
}

fn encoded(dot: Dot, sum: Decimal) -> Bytes {
    sums::encode_total(dot.seq, sum, true)
}
