//! What clients may rely on, whatever the clocks show.

use std::collections::BTreeSet;

use polyarch_crdt::expiry::{self, NEVER};
use polyarch_crdt::{AppliedSet, Dot, Hlc};
use polyarch_model::api::{Refusal, Response};

use super::forms::{Contents, Form, Request};
use crate::invariants::{Checked, Violation, require};
use crate::sites::{Site, Sites};

/// Contents that were renewed in time survive a write at a node that did not know it, and a sweep.
pub const RENEWED_CONTENTS_SURVIVE: &str = "renewed_contents_survive";
/// A write stays until a deadline that follows it. That deadline is early by at most the error of a clock whose node could
/// not tell that it was wrong. No clock therefore affects a key that never had a deadline.
pub const NOTHING_VANISHES_EARLY: &str = "nothing_vanishes_early";
/// A clock that was confirmed, and has run without a step since, is never overruled.
pub const CONFIRMED_CLOCKS_STAND: &str = "confirmed_clocks_stand";
/// A login is judged by the later of two disputed times.
pub const LOGINS_USE_THE_LATER_TIME: &str = "logins_use_the_later_time";
/// A command that reports success has its effect.
pub const COMMANDS_HAVE_THEIR_EFFECT: &str = "commands_have_their_effect";
/// A site rejects nothing but a lifetime, and that only while its clock is behind its last write.
pub const PLAIN_WRITES_ARE_ACCEPTED: &str = "plain_writes_are_accepted";

/// An acknowledged request.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    request: Request,
    form: Form,
    dot: Option<Dot>,
    hlc: Hlc,
    saw: AppliedSet,
    /// The earliest and the latest time that the request may be taken for.
    early_ms: u64,
    late_ms: u64,
    true_ms: u64,
    was_behind: bool,
    before: Contents,
    after: Contents,
}

/// A key with the requests that have changed it.
#[derive(Debug, Clone)]
pub(super) struct Key {
    pub(super) form: Form,
    pub(super) name: String,
    operations: Vec<Operation>,
}

impl Operation {
    pub(super) fn begin(sites: &Sites, site: &Site, key: &Key, request: Request) -> Self {
        // A node that distrusts its clock can use that of any other.
        let was_behind = site.can_tell() || site.time_ms() != site.now().wall_ms;
        let (least_ms, greatest_ms) =
            if was_behind { sites.undetected_errors_ms } else { (site.error_ms, site.error_ms) };
        Self {
            request,
            form: key.form,
            dot: None,
            hlc: Hlc::default(),
            saw: site.applied().clone(),
            early_ms: site.true_ms.saturating_add_signed(least_ms.min(0)),
            late_ms: site.true_ms.saturating_add_signed(greatest_ms.max(0)),
            true_ms: site.true_ms,
            was_behind: site.has_gone_back(),
            before: key.form.read(site, &key.name),
            after: Contents::default(),
        }
    }

    pub(super) fn finish(&mut self, dot: Dot, hlc: Hlc, after: Contents) {
        self.dot = Some(dot);
        self.hlc = hlc;
        self.after = after;
    }

    pub(super) fn check_outcome(&self, result: &Result<Response, Refusal>, after: &Contents) -> Checked {
        if let Err(refusal) = result {
            let is_allowed = self.was_behind && self.ttl_ms().is_some_and(|ttl_ms| ttl_ms != NEVER);
            return require(PLAIN_WRITES_ARE_ACCEPTED, is_allowed, || refusal.to_string());
        }
        let has_atoms = match self.request {
            Request::Add { atom, .. } if self.form.overwrites() => after.atoms.contains(&atom),
            Request::Add { atom, .. } => after.atoms == &self.before.atoms | &BTreeSet::from([atom]),
            Request::Renew(_) => after.atoms == self.before.atoms,
        };
        let applies_to_all = !self.form.has_own_lifetimes() || matches!(self.request, Request::Renew(_));
        let stated = self.ttl_ms().filter(|_| applies_to_all).zip(after.deadline_ms);
        let has_deadline = stated.is_none_or(|(ttl_ms, deadline_ms)| {
            self.was_behind
                || (self.early_ms.saturating_add(ttl_ms)..=self.late_ms.saturating_add(ttl_ms)).contains(&deadline_ms)
        });
        require(COMMANDS_HAVE_THEIR_EFFECT, has_atoms && has_deadline, || format!("it had {}", self.before))
    }

    /// The lifetime that the request states, which may be [`NEVER`].
    fn ttl_ms(&self) -> Option<u64> {
        match self.request {
            Request::Add { ttl_ms, .. } => ttl_ms,
            Request::Renew(ttl_ms) => Some(ttl_ms.unwrap_or(NEVER)),
        }
    }

    /// The earliest and the latest time at which that lifetime may end.
    fn deadline_ms(&self) -> Option<(u64, u64)> {
        self.ttl_ms().map(|ttl_ms| (self.early_ms.saturating_add(ttl_ms), self.late_ms.saturating_add(ttl_ms)))
    }

    /// Whether this is `other`, or was sent to a site that had it.
    fn follows(&self, other: &Self) -> bool {
        self.dot == other.dot || other.dot.is_some_and(|dot| self.saw.includes(dot))
    }

    fn is_add(&self) -> bool {
        matches!(self.request, Request::Add { .. })
    }

    /// Whether it has replaced the atom of `other`, which its site returned.
    fn overwrites(&self, other: &Self) -> bool {
        let Request::Add { atom, .. } = other.request else { return false };
        self.form.overwrites() && self.is_add() && self.before.atoms.contains(&atom)
    }

    /// Whether it states the lifetime of an atom. `PERSIST` returns 0 for a key without a deadline, and states nothing.
    fn renews(&self, atom: usize) -> bool {
        let is_of_another = matches!(self.request, Request::Add { atom: own, .. } if own != atom);
        let is_in_time = self.before.deadline_ms.is_none_or(|deadline_ms| self.true_ms < deadline_ms);
        let had_none = self.request == Request::Renew(None) && self.before.deadline_ms == Some(NEVER);
        let is_ignored = had_none && matches!(self.form, Form::Redis(_));
        is_in_time
            && !is_ignored
            && self.after.atoms.contains(&atom)
            && !(is_of_another && self.form.has_own_lifetimes())
    }
}

impl Key {
    pub(super) fn new(form: Form, number: usize) -> Self {
        Self { form, name: format!("key-{number}"), operations: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.operations.len()
    }

    pub(super) fn lifetimes(&self) -> usize {
        self.operations.iter().filter(|operation| operation.ttl_ms().is_some()).count()
    }

    pub(super) fn push(&mut self, operation: Operation) {
        self.operations.push(operation);
    }

    pub(super) fn is_complete_at(&self, site: &Site) -> bool {
        self.known_at(site).len() == self.len()
    }

    fn known_at(&self, site: &Site) -> Vec<&Operation> {
        let is_known = |operation: &&Operation| operation.dot.is_some_and(|dot| site.applied().includes(dot));
        self.operations.iter().filter(is_known).collect()
    }

    /// Checks that a site has every atom that nothing can have removed.
    pub(super) fn check_contents(&self, sites: &Sites, site: &Site) -> Checked {
        let known = self.known_at(site);
        let atoms = self.form.read(site, &self.name).atoms;
        let now_ms = site.time_ms().max(sites.swept_ms);
        // A write ends the lifetimes that its site has found expired, if their deadlines are near.
        let reached_ms = |operation: &Operation| {
            let later = known.iter().filter(|other| other.dot != operation.dot && other.follows(operation));
            later.map(|other| other.late_ms).fold(now_ms, u64::max).min(now_ms + expiry::EARLY_MS_MAX)
        };
        for write in &known {
            let Request::Add { atom, .. } = write.request else { continue };
            if atoms.contains(&atom) || known.iter().any(|other| other.overwrites(write)) {
                continue;
            }
            if self.form == Form::Lww && is_in_expired_conflict(write, &known, reached_ms) {
                continue;
            }
            let law = if !can_have_expired(write, &known, reached_ms) {
                NOTHING_VANISHES_EARLY
            } else if known.iter().any(|renewal| renewal.renews(atom) && holds(renewal, &known, reached_ms)) {
                RENEWED_CONTENTS_SURVIVE
            } else {
                continue;
            };
            let server_id = site.node.server_id;
            return Err(Violation::new(
                law,
                format!("site {}: {} has {atoms:?}, not {atom}", server_id - 1, self.name),
            ));
        }
        Ok(())
    }

    pub(super) fn check_swept(&self, site: &Site) -> Checked {
        let left = site.records_named(self.form.keyspace(site), &self.name);
        // The sweeper waits for the deadline of a fast clock, even if that lifetime has ended.
        let is_due = self.operations.iter().all(|operation| operation.late_ms <= site.true_ms);
        require(COMMANDS_HAVE_THEIR_EFFECT, left.is_empty() || !is_due, || format!("{} leaves {left:?}", self.name))
    }
}

/// Whether a deadline has passed that can remove a write: one whose site had the write, or that is later than the write.
fn can_have_expired(write: &Operation, known: &[&Operation], reached_ms: impl Fn(&Operation) -> u64) -> bool {
    let written_ms = known.iter().filter(|other| other.follows(write)).map(|other| other.early_ms).min().unwrap_or(0);
    known.iter().any(|other| {
        let Some((early_ms, late_ms)) = other.deadline_ms() else { return false };
        let applies = other.follows(write) || written_ms < late_ms;
        applies && reached_ms(write).max(reached_ms(other)) >= early_ms
    })
}

/// Whether an `lww` value can be gone with the winner of its conflict. An expired winner hides its losers, and a put that
/// finds the key absent replaces them all.
fn is_in_expired_conflict(write: &Operation, known: &[&Operation], reached_ms: impl Fn(&Operation) -> u64) -> bool {
    let adds = || known.iter().copied().filter(|other| other.is_add() && other.dot != write.dot);
    let hides = |winner: &Operation| {
        (winner.hlc, winner.dot) > (write.hlc, write.dot)
            && !write.follows(winner)
            && can_have_expired(winner, known, &reached_ms)
    };
    let ends_conflict = |put: &Operation| {
        let is_overwritten = |rival: &Operation| adds().any(|other| put.follows(other) && other.overwrites(rival));
        let is_rival = |rival: &Operation| rival.dot != put.dot && put.follows(rival) && !is_overwritten(rival);
        put.follows(write) && put.before.atoms.is_empty() && adds().any(is_rival)
    };
    adds().any(hides) || (can_have_expired(write, known, &reached_ms) && adds().any(ends_conflict))
}

/// Whether a renewal still holds. Only a later statement can shorten it, or a concurrent deadline for which it came too
/// late. `reached_ms` is the time by which the lifetime of a request is judged.
fn holds(renewal: &Operation, known: &[&Operation], reached_ms: impl Fn(&Operation) -> u64) -> bool {
    let ends_it = |other: &&Operation| {
        let Some((early_ms, _)) = other.deadline_ms() else { return false };
        // A change of a sum gives the document's deadline to its site's whole total.
        let inherits = |patch: &&Operation| {
            let is_in_time = patch.ttl_ms().is_none() && patch.early_ms < early_ms;
            patch.form == Form::Sum && is_in_time && patch.follows(other) && !renewal.follows(patch)
        };
        let is_concurrent = !renewal.follows(other) || known.iter().any(inherits);
        let is_too_late = is_concurrent && early_ms <= renewal.late_ms;
        (other.follows(renewal) || is_too_late) && reached_ms(renewal).max(reached_ms(other)) >= early_ms
    };
    renewal.ttl_ms().is_some() && !known.iter().any(ends_it)
}

/// Checks the times that a site uses.
pub(super) fn check_clock(site: &Site) -> Checked {
    let wall_ms = site.now().wall_ms;
    let time = site.replica().corrected_time(site.now());
    let describe = || format!("site {} has {time:?} at {wall_ms}", site.node.server_id - 1);
    require(CONFIRMED_CLOCKS_STAND, !site.is_confirmed || time.is_none(), describe)?;
    let login_ms = time.map_or(wall_ms, |time| time.now_ms.max(time.presumed_ms.unwrap_or(0)));
    let disputed_ms = if site.can_tell() && site.is_alone() { site.last_write_ms() } else { 0 };
    require(LOGINS_USE_THE_LATER_TIME, login_ms >= wall_ms.max(disputed_ms), describe)
}
