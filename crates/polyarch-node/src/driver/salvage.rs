//! Applies the write sets that a repair recovered, in parts, while the node replicates.
//!
//! Each pass reads the salvage from start to end. It applies the write sets that are due, and remembers each origin's
//! first write set that is not. The next pass begins when one of those may be due. A pass reads everything, so the
//! delay between passes is a multiple of the last pass's duration. A node that is loading, or has nothing else to
//! receive, skips that delay when missing dependencies arrive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::event::Event;
use polyarch_model::api::health::SalvageView;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogPosition;
use polyarch_protocol::Input;
use polyarch_store::Salvage;
use tracing::{info, warn};

use super::committer::Committer;
use crate::telemetry::events::EventLog;

/// Bytes of write sets that are passed to the replica at a time, which bounds the work of one sync.
const BATCH_BYTES: usize = 1 << 20;
/// The minimum delay between two passes, as a duration and as a multiple of the last pass's duration.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_TIMES: u32 = 10;
/// The maximum delay, which is reached when passes change nothing.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The waiting write sets are reported as stuck after no member has had more than this node for this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The most origins that a view lists.
const NAMED_MAX: usize = 16;

/// The driver's part that applies what a repair recovered.
#[derive(Default)]
pub(super) struct SalvageReplay {
    pending: Option<Salvaging>,
    /// The alarm that the salvage cannot be read, if so.
    alarm: Option<Event>,
}

impl SalvageReplay {
    /// `salvage` is what a repair left, or the reason why it cannot be read.
    pub(super) fn new(committer: &mut Committer, salvage: Result<Option<Salvage>, String>) -> Self {
        let mut replay = Self::default();
        committer.replica.set_salvage_waits(!matches!(salvage, Ok(None)));
        match salvage {
            Ok(salvage) => replay.pending = salvage.map(Salvaging::new),
            Err(reason) => replay.give_up_salvage(committer, reason),
        }
        replay
    }

    /// Whether a pass is in progress and can continue immediately.
    pub(super) fn is_due(&self, committer: &Committer) -> bool {
        Self::may_continue(committer) && self.pending.as_ref().is_some_and(Salvaging::is_in_a_pass)
    }

    pub(super) fn view(&self) -> Option<SalvageView> {
        self.pending.as_ref().map(Salvaging::view)
    }

    pub(super) fn alarms(&self) -> impl Iterator<Item = Event> {
        self.pending.as_ref().and_then(Salvaging::stuck).into_iter().chain(self.alarm.clone())
    }

    /// The salvage is removed only when all of it is durable in the log.
    fn may_continue(committer: &Committer) -> bool {
        !committer.failed && !committer.replica.is_full() && !committer.is_staged()
    }

    /// Passes the next part to the replica, if any write set may be due. Returns whether it did.
    pub(super) fn advance(&mut self, committer: &mut Committer) -> bool {
        if !Self::may_continue(committer) {
            return false;
        }
        let Some(mut salvaging) = self.pending.take() else { return false };
        let mut is_handed_over = false;
        let replica = &committer.replica;
        if salvaging.is_unblocked(replica.frontier().heads.applied())
            && (replica.is_loading() || replica.has_all_that_is_known())
        {
            salvaging.pass = Some(PassState::begin());
        }
        match salvaging.next(replica.frontier().heads.applied()) {
            Pass::Nothing => {}
            Pass::WriteSets(write_sets) => {
                committer.handle(Input::Salvaged(write_sets.clone()));
                salvaging.note_unapplied(&write_sets, committer.replica.frontier().heads.applied());
                is_handed_over = true;
            }
            Pass::Done => {
                committer.replica.set_salvage_waits(false);
                salvaging.remove(&mut committer.events);
                return false;
            }
            // The salvage still counts as waiting, because it may be the only copy.
            Pass::Unreadable(reason) => {
                self.give_up_salvage(committer, reason);
                return false;
            }
        }
        if !salvaging.is_in_a_pass() && !salvaging.is_unblocked(committer.replica.frontier().heads.applied()) {
            salvaging.log_if_stuck(committer.replica.has_all_that_is_known(), &mut committer.events);
        }
        self.pending = Some(salvaging);
        is_handed_over
    }

    fn give_up_salvage(&mut self, committer: &mut Committer, reason: String) {
        let alarm = Event::SalvageUnreadable { reason };
        committer.events.log(&alarm);
        self.alarm = Some(alarm);
    }
}

/// A salvage that is being applied.
pub(crate) struct Salvaging {
    salvage: Salvage,
    pass: Option<PassState>,
    /// The write sets that were waiting when the last pass ended.
    unapplied: Unapplied,
    /// Whether all of them were missing dependencies then.
    was_blocked: bool,
    next_pass: Instant,
    /// The delay before the next pass.
    pause: Duration,
    caught_up_since: Option<Instant>,
    is_logged: bool,
}

/// A pass that is in progress.
struct PassState {
    began: Instant,
    at: LogPosition,
    unapplied: Unapplied,
}

/// The write sets that were not due.
#[derive(Default)]
struct Unapplied {
    write_sets: u64,
    /// The first write set of each origin, with its dependencies.
    first: BTreeMap<Origin, (Dot, AppliedSet)>,
}

/// The next step of the salvage.
pub(crate) enum Pass {
    /// Nothing for now.
    Nothing,
    /// Pass these write sets to the replica.
    WriteSets(Vec<Bytes>),
    /// All write sets are applied.
    Done,
    /// The salvage cannot be read.
    Unreadable(String),
}

impl Salvaging {
    pub(crate) fn new(salvage: Salvage) -> Self {
        info!("write sets recovered by a repair are waiting for their dependencies");
        Self {
            salvage,
            pass: Some(PassState::begin()),
            unapplied: Unapplied::default(),
            was_blocked: false,
            next_pass: Instant::now(),
            pause: PAUSE_MIN,
            caught_up_since: None,
            is_logged: false,
        }
    }

    pub(crate) fn is_in_a_pass(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether dependencies that the last pass was missing have arrived.
    fn is_unblocked(&self, applied: &AppliedSet) -> bool {
        self.pass.is_none() && self.was_blocked && self.unapplied.may_be_due(applied)
    }

    /// The next step at this applied-set.
    pub(crate) fn next(&mut self, applied: &AppliedSet) -> Pass {
        if self.pass.is_none() {
            if Instant::now() < self.next_pass || !self.unapplied.may_be_due(applied) {
                return Pass::Nothing;
            }
            self.pass = Some(PassState::begin());
        }
        let Some(pass) = &mut self.pass else { return Pass::Nothing };
        match self.salvage.read(pass.at, BATCH_BYTES) {
            Err(error) => Pass::Unreadable(error.to_string()),
            Ok((write_sets, _)) if write_sets.is_empty() => self.end_pass(applied),
            Ok((write_sets, next)) => {
                pass.at = next;
                Pass::WriteSets(write_sets)
            }
        }
    }

    fn end_pass(&mut self, applied: &AppliedSet) -> Pass {
        let Some(pass) = self.pass.take() else { return Pass::Nothing };
        // A write set may be due and still not be applied, for example if its origin is quarantined. Its retries back
        // off.
        let is_unchanged = pass.unapplied.write_sets == self.unapplied.write_sets;
        self.pause = if is_unchanged { (self.pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
        self.next_pass = Instant::now() + self.pause.max(pass.began.elapsed() * PAUSE_TIMES);
        self.unapplied = pass.unapplied;
        // The dependencies may have arrived during the pass. Only a pass without progress shows that they do not help.
        self.was_blocked = !is_unchanged || !self.unapplied.may_be_due(applied);
        match self.unapplied.write_sets {
            0 => Pass::Done,
            _ => Pass::Nothing,
        }
    }

    /// Records the write sets of a part that are still not applied.
    pub(crate) fn note_unapplied(&mut self, write_sets: &[Bytes], applied: &AppliedSet) {
        let Some(pass) = &mut self.pass else { return };
        write_sets.iter().for_each(|bytes| pass.unapplied.note(bytes, applied));
    }

    pub(crate) fn view(&self) -> SalvageView {
        let unapplied = match &self.pass {
            Some(pass) if self.unapplied.write_sets == 0 => &pass.unapplied,
            _ => &self.unapplied,
        };
        SalvageView { write_sets: unapplied.write_sets, first: unapplied.dots().take(NAMED_MAX).collect() }
    }

    /// Logs that no member can supply the missing dependencies. The alarm repeats only after a member has had more
    /// again.
    pub(crate) fn log_if_stuck(&mut self, has_all_that_is_known: bool, events: &mut EventLog) {
        if !has_all_that_is_known {
            (self.caught_up_since, self.is_logged) = (None, false);
            return;
        }
        if self.is_logged {
            return;
        }
        let since = *self.caught_up_since.get_or_insert_with(Instant::now);
        if since.elapsed() >= STUCK_AFTER {
            self.is_logged = true;
            if let Some(alarm) = self.stuck() {
                events.log(&alarm);
            }
        }
    }

    /// The alarm that no member can supply the missing dependencies, once it has been logged.
    pub(crate) fn stuck(&self) -> Option<Event> {
        let first = self.unapplied.dots().collect();
        self.is_logged.then_some(Event::SalvageStuck { write_sets: self.unapplied.write_sets, first })
    }

    /// Removes the salvage after all of it is durably applied.
    pub(crate) fn remove(self, events: &mut EventLog) {
        if let Err(error) = self.salvage.remove() {
            warn!(%error, "cannot remove the recovered write sets after applying them; the next start removes them");
        }
        events.log(&Event::SalvageApplied);
    }
}

impl PassState {
    fn begin() -> Self {
        Self { began: Instant::now(), at: LogPosition::default(), unapplied: Unapplied::default() }
    }
}

impl Unapplied {
    fn note(&mut self, bytes: &Bytes, applied: &AppliedSet) {
        // A write set without a dot can never be applied.
        let Ok(dot) = WriteSet::peek_dot(bytes) else { return };
        if applied.includes(dot) {
            return;
        }
        self.write_sets += 1;
        let is_first = self.first.get(&dot.origin).is_none_or(|(first, _)| dot.seq < first.seq);
        if is_first {
            // An unreadable write set is retried whenever it is the next of its origin.
            let needs =
                WriteSet::decode(bytes).map_or_else(|_| AppliedSet::new(), |w| w.dependencies.applied().clone());
            self.first.insert(dot.origin, (dot, needs));
        }
    }

    /// Whether any origin's first write set has become due or is applied.
    fn may_be_due(&self, applied: &AppliedSet) -> bool {
        self.first.values().any(|(dot, needs)| {
            applied.includes(*dot) || applied.seq(dot.origin) + 1 == dot.seq && applied.includes_all(needs)
        })
    }

    fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.first.values().map(|(dot, _)| *dot)
    }
}
