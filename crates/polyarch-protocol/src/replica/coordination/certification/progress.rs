//! Detects certified data that makes no progress although the voters have a leader.
//!
//! It watches what waits instead of known causes, so it also reports an unforeseen cause.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::api::event::Event;
use polyarch_model::api::voter::VoterRole;
use polyarch_model::model::write_set::{WriteSet, WriteSetError};

use super::Certification;
use crate::replica::Now;

/// How long work may wait without any progress before that is an alarm.
const ALARM_AFTER_MS: u64 = 10_000;
/// The most time that one tick counts. In a longer gap, the group had no leader or this process was paused.
const INTERVAL_MS_MAX: u64 = 1_000;

/// The step that certified data waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// This node has not applied a committed write set.
    Apply(Unapplied),
    /// This leader accepts no requests, and no other voter has taken over.
    Handover,
    /// This node has applied no write set of the leader of this term.
    FirstCommit { term: u64 },
    /// A proposal of this leader is not committed.
    Commit,
    /// No majority has confirmed this leader for a read.
    Confirmation,
}

/// A write set that Raft has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unapplied {
    dot: Dot,
    error: Option<WriteSetError>,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The first committed write set that this node could not apply. It may have been applied since.
    unapplied: Option<Unapplied>,
    /// The last certified write set that this node has applied.
    head: Option<Dot>,
    updated_ms: u64,
    waiting: Option<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    step: Step,
    waited_ms: u64,
}

impl Progress {
    /// Records the first of these committed write sets that the node has not applied.
    pub(super) fn note_committed(&mut self, write_sets: &[Bytes], applied: &AppliedSet) {
        if self.unapplied(applied).is_some() {
            return;
        }
        self.unapplied = write_sets.iter().find_map(|bytes| {
            let dot = WriteSet::peek_dot(bytes).ok().filter(|dot| !applied.includes(*dot))?;
            Some(Unapplied { dot, error: WriteSet::decode(bytes).err() })
        });
    }

    /// Records that Raft has advanced. That is no progress while the node cannot apply what Raft commits.
    pub(super) fn note_part_committed(&mut self) {
        self.waiting.take_if(|waiting| !matches!(waiting.step, Step::Apply(_)));
    }

    pub(super) fn note_confirmation(&mut self) {
        self.waiting.take_if(|waiting| waiting.step == Step::Confirmation);
    }

    /// Records the last certified write set that the node has applied.
    pub(super) fn note_head(&mut self, head: Option<Dot>) {
        if std::mem::replace(&mut self.head, head) != head {
            self.waiting = None;
        }
    }

    /// Counts the time since the previous call as waiting for `step`. Call it only while the voters have a leader: a missing
    /// leader has its own alarm, and the waits under leaders that come and go add up.
    pub(super) fn wait_for(&mut self, step: Option<Step>, now: Now) {
        let elapsed_ms = now.mono_ms.saturating_sub(self.updated_ms).min(INTERVAL_MS_MAX);
        self.updated_ms = now.mono_ms;
        let Some(step) = step else {
            self.waiting = None;
            return;
        };
        let Some(waiting) = &mut self.waiting else {
            self.waiting = Some(Waiting { step, waited_ms: 0 });
            return;
        };
        // An alarm is logged again only if it can name a write set, and not for each of a series of leaders.
        if waiting.waited_ms < ALARM_AFTER_MS || matches!(step, Step::Apply(_)) {
            waiting.step = step;
        }
        waiting.waited_ms += elapsed_ms;
    }

    /// Ends the wait, because another alarm explains it.
    pub(super) fn end_wait(&mut self) {
        self.waiting = None;
    }

    pub(super) fn alarm(&self) -> Option<Event> {
        let waiting = self.waiting.as_ref().filter(|waiting| waiting.waited_ms >= ALARM_AFTER_MS)?;
        Some(Event::CertifiedStalled { reason: waiting.step.reason() })
    }

    fn unapplied(&self, applied: &AppliedSet) -> Option<&Unapplied> {
        self.unapplied.as_ref().filter(|unapplied| !applied.includes(unapplied.dot))
    }
}

impl Step {
    fn reason(&self) -> String {
        match self {
            Self::Apply(Unapplied { dot, error: Some(error) }) => {
                format!("this node cannot read the committed write set {dot}: {error}")
            }
            Self::Apply(Unapplied { dot, error: None }) => {
                format!("this node has not applied the committed write set {dot}")
            }
            Self::Handover => "this node leads but accepts no requests, and no voter has taken over".to_owned(),
            Self::FirstCommit { term } => format!("this node has applied no write set of the leader of term {term}"),
            Self::Commit => "the voters have not committed this leader's write sets".to_owned(),
            Self::Confirmation => "no majority of the voters has confirmed this leader for a read".to_owned(),
        }
    }
}

impl Certification<'_> {
    /// The earliest step that certified data waits for on this node.
    pub(super) fn awaited_step(&self, accepts_writes: bool) -> Option<Step> {
        if let Some(unapplied) = self.state.progress.unapplied(self.applied) {
            return Some(Step::Apply(unapplied.clone()));
        }
        let status = &self.state.status;
        let first_commit = Step::FirstCommit { term: status.term };
        let Some(leadership) = &self.state.leadership else {
            let recorded_term = self.catalog.certification().leader().map(|leader| leader.term);
            let follows_unrecorded = status.role == VoterRole::Follower && recorded_term != Some(status.term);
            return (follows_unrecorded || status.role == VoterRole::Leader).then_some(first_commit);
        };
        if !self.can_lead(accepts_writes) {
            Some(Step::Handover)
        } else if !self.is_recorded_leader() {
            Some(first_commit)
        } else if !self.is_voter(self.server_id) {
            Some(Step::Handover)
        } else if leadership.head.is_some_and(|head| !self.applied.includes(head)) {
            Some(Step::Commit)
        } else {
            leadership.is_confirming.then_some(Step::Confirmation)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::{at, dot};

    /// Ticks every 400 ms, and returns whether the alarm is raised afterwards.
    fn wait(progress: &mut Progress, step: &Step, ms: u64) -> bool {
        for _ in 0..ms / 400 {
            progress.wait_for(Some(step.clone()), at(progress.updated_ms + 400));
        }
        progress.alarm().is_some()
    }

    #[test]
    fn an_applied_write_set_restarts_the_wait_and_ends_the_alarm() {
        let mut progress = Progress::default();
        assert!(!wait(&mut progress, &Step::Commit, 9_000));
        progress.note_head(Some(dot(1)));
        assert!(!wait(&mut progress, &Step::Commit, 9_000));
        progress.note_head(Some(dot(1)));
        assert!(wait(&mut progress, &Step::Commit, 2_000));
        progress.note_head(Some(dot(2)));
        assert_eq!(progress.alarm(), None);
    }

    #[test]
    fn the_waits_under_changing_leaders_add_up_without_the_time_between_them() {
        let mut progress = Progress::default();
        assert!(!wait(&mut progress, &Step::Commit, 6_000));
        progress.wait_for(Some(Step::FirstCommit { term: 2 }), at(60_000));
        assert_eq!(progress.alarm(), None);
        assert!(wait(&mut progress, &Step::FirstCommit { term: 3 }, 6_000));
        let alarm = progress.alarm();
        wait(&mut progress, &Step::FirstCommit { term: 4 }, 6_000);
        assert_eq!(progress.alarm(), alarm);
    }

    #[test]
    fn the_activity_of_raft_is_progress_only_for_the_step_that_waits_for_it() {
        let apply = Step::Apply(Unapplied { dot: dot(1), error: None });
        let cases = [(apply, true, true), (Step::Commit, true, false), (Step::Confirmation, false, false)];
        for (step, outlasts_confirmation, outlasts_part) in cases {
            let mut progress = Progress::default();
            assert!(wait(&mut progress, &step, 11_000));
            progress.note_confirmation();
            assert_eq!(progress.alarm().is_some(), outlasts_confirmation, "{step:?}");
            progress.note_part_committed();
            assert_eq!(progress.alarm().is_some(), outlasts_part, "{step:?}");
        }
    }
}
