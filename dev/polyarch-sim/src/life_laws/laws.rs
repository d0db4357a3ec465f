//! What clients may rely on. The checks use only the operations, the true time and the reads that they judge.

use super::lives::{Known, Operation};
use super::requests::{Object, Read, Subject, Verb};
use crate::invariants::Violation;

/// Law 1: a creation never yields to a removal that did not see it.
pub const CREATIONS_STAY: &str = "creations_stay";
/// Law 2: an edit of a removed document or list element always yields, and is a listed remnant.
pub const EDITS_OF_THE_REMOVED_ARE_REMNANTS: &str = "edits_of_the_removed_are_remnants";
/// Law 3: concurrent creations merge field by field. An edit stays while any life that it builds on lasts.
pub const EDITS_STAY_WITH_THEIR_LIVES: &str = "edits_stay_with_their_lives";
/// Law 4: no read or list of remnants depends on when the sweeper ran.
pub const SWEEPS_CHANGE_NO_READ: &str = "sweeps_change_no_read";
/// Law 5: a document's cost follows its live contents and remnants, however long a member is away.
pub const COST_FOLLOWS_CONTENTS: &str = "cost_follows_contents";
/// Law 6: a renewal extends only the lives that its writer had, or a timely overwrite of them.
pub const WRITES_END_WITH_THEIR_LIVES: &str = "writes_end_with_their_lives";
/// Law 7: a write into a key with a deadline keeps that deadline, without a clock.
pub const DEADLINES_NEED_NO_CLOCK: &str = "deadlines_need_no_clock";

/// The violations in a read of a key, at a site that has these operations.
pub(super) fn check(subject: Subject, known: &Known<'_>, read: &Read) -> Vec<Violation> {
    let violation = |write: &Operation| {
        let (Verb::Create(member) | Verb::Edit(member)) = write.request.verb else { return None };
        let law = if subject.is_document() {
            broken_in_document(known, write, member, read)
        } else {
            broken_in_redis(subject, known, write, read)
        };
        Some(Violation::new(law?, format!("atom {} is wrong in {read:?}", write.atom)))
    };
    known.all().filter_map(violation).collect()
}

fn broken_in_document(known: &Known<'_>, write: &Operation, member: &'static str, read: &Read) -> Option<&'static str> {
    let object = write.request.object;
    let lives = if object == Object::Key { &write.basis.key } else { &write.basis.element };
    let stands = |lasts: &dyn Fn(usize) -> bool| lives.iter().any(|life| known.stands(*life, lasts));
    if read.shown.contains(&write.atom) {
        if !stands(&|_| true) {
            return Some(EDITS_OF_THE_REMOVED_ARE_REMNANTS);
        }
        return (!stands(&|life| known.may_last(life))).then(|| law_of_deadline(write, read));
    }
    let mut later = known.all().filter(|one| one.follows(write)).map(|one| one.request);
    if later.any(|one| one.verb == Verb::Edit(member) && one.object == object) {
        return None;
    }
    if stands(&|life| known.must_last(life)) {
        return Some(law_of_survival(write));
    }
    // A remnant can expire, and a later removal or creation discards it.
    let can_discard = |one: &Operation| {
        let is_about = one.request.object == Object::Key || one.request.object == object;
        let discards = matches!(one.request.verb, Verb::Remove | Verb::Create(_)) && is_about && one.follows(write);
        discards || one.request.ttl_ms.is_some()
    };
    let is_lost = !read.remnants.contains(&write.atom) && !known.all().any(can_discard);
    is_lost.then_some(EDITS_OF_THE_REMOVED_ARE_REMNANTS)
}

/// A Redis write survives a concurrent delete, and a deadline that came before it and that it did not know. A life for which
/// nobody has stated a lifetime can take any deadline of its key.
fn broken_in_redis(subject: Subject, known: &Known<'_>, write: &Operation, read: &Read) -> Option<&'static str> {
    let overwrites = |one: &Operation| subject == Subject::String && matches!(one.request.verb, Verb::Create(_));
    let states = |one: &&Operation| overwrites(one) || one.request.verb == Verb::Renew || one.request.ttl_ms.is_some();
    let is_stated = |life: &usize| known.statements(*life).iter().any(states);
    let stated: Vec<usize> = write.basis.key.iter().copied().filter(is_stated).collect();
    if read.shown.contains(&write.atom) {
        let covers = |one: &Operation| {
            one.atom == write.atom || write.follows(one) || (!write.is_undated && write.at_ms < one.deadline_ms())
        };
        let has_ended = |life: &usize| !known.may_last(*life) && known.statements(*life).into_iter().all(covers);
        return (!stated.is_empty() && stated.iter().all(has_ended)).then(|| law_of_deadline(write, read));
    }
    let is_replaced =
        known.all().any(|one| one.follows(write) && (overwrites(one) || one.request.verb == Verb::Remove));
    let is_permanent = known.all().all(|one| one.request.ttl_ms.is_none());
    (!is_replaced && (is_permanent || stated.iter().any(|life| known.must_last(*life)))).then(|| law_of_survival(write))
}

/// The clock is not the cause if a creation has outlasted the deadline too.
fn law_of_deadline(write: &Operation, read: &Read) -> &'static str {
    let is_alone = write.basis.key.is_disjoint(&read.shown);
    if write.is_undated && is_alone { DEADLINES_NEED_NO_CLOCK } else { WRITES_END_WITH_THEIR_LIVES }
}

fn law_of_survival(write: &Operation) -> &'static str {
    if matches!(write.request.verb, Verb::Create(_)) { CREATIONS_STAY } else { EDITS_STAY_WITH_THEIR_LIVES }
}
