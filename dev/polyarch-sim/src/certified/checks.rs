//! The invariants that are checked inside the nodes, and the names of all invariants.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Once;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::event::Event;
use polyarch_model::api::voter::{FromVoter, VoterRole, VoterStatus};
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_store::state::{ScanBudget, ScanRange};

use super::clients::KEYSPACE;
use super::cluster::{Cluster, server_id};
use crate::invariants::{Checked, Violation, converges, gtid_never_two_payloads, no_alarm_without_cause, require};
use crate::run::NO_PANIC;

/// `adya` finds no anomaly in the history.
pub const STRICTLY_SERIALIZABLE: &str = "strictly_serializable";
/// The final read has every acknowledged append.
pub const ACKNOWLEDGED_IS_KEPT: &str = "acknowledged_is_kept";
/// The final read has no append that failed, such as with `NoQuorum` or `LeaderChanged`.
pub const REJECTED_IS_NOT_WRITTEN: &str = "rejected_is_not_written";
/// The certified keyspace has no siblings and no ledger entries.
pub const NO_CONFLICTS: &str = "no_conflicts";
/// The write sets that any voter commits form one sequence, and no node raises `certified-branch` or `voters-diverged`.
pub const COMMITS_FORM_ONE_SEQUENCE: &str = "commits_form_one_sequence";
/// No two nodes lead in one term.
pub const ONE_LEADER_PER_TERM: &str = "one_leader_per_term";
/// No voter, restored or not, runs in an earlier term than that of a leader that it has followed or been.
pub const VOTERS_NEVER_RETURN_TO_A_TERM: &str = "voters_never_return_to_a_term";
/// A voter fails only if its disk does.
pub const NO_VOTER_FAILS: &str = "no_voter_fails";
/// Without faults every node commits, the voters can be changed, and every voter catches up.
pub const MAKES_PROGRESS: &str = "makes_progress";
/// With the default restart rule, a connected majority of unrestored voters commits after any restarts.
pub const MAJORITY_COMMITS: &str = "majority_commits";
/// A voter that was never restored finds no evidence of a restore.
pub const EVIDENCE_IS_TRUE: &str = "evidence_is_true";
/// Once the members have met after the three faults, every node commits, or has an alarm that names the repair.
pub const COMMITS_OR_NAMES_THE_REPAIR: &str = "commits_or_names_the_repair";

thread_local! {
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Records this thread's panics from now on. Tokio catches those of its tasks, so only a hook sees them all.
pub(super) fn watch_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.with_borrow_mut(|first| _ = first.get_or_insert_with(|| panic.to_string()));
            previous(panic);
        }));
    });
    PANIC.take();
}

pub(super) fn no_task_panicked() -> Checked {
    PANIC.take().map_or(Ok(()), |panic| Err(Violation::new(NO_PANIC, panic)))
}

pub(super) fn event_is_harmless(server_id: u32, event: &Event) -> Checked {
    let is_malformed = matches!(event, Event::WriteMalformed { .. });
    require(no_alarm_without_cause::NAME, !is_malformed, || format!("node {server_id}: {event}"))?;
    let is_branch = matches!(event, Event::CertifiedBranch { .. } | Event::VotersDiverged { .. });
    require(COMMITS_FORM_ONE_SEQUENCE, !is_branch, || format!("node {server_id}: {event}"))
}

/// What all nodes have done so far.
#[derive(Default)]
pub(super) struct Observations {
    payloads: BTreeMap<Dot, Bytes>,
    /// For each proposal: the write set that it follows, and its time.
    proposals: BTreeMap<Dot, (Option<Dot>, u64)>,
    /// The committed write set after each one.
    successors: BTreeMap<Option<Dot>, Dot>,
    /// The versions of the committed configurations.
    configurations: BTreeSet<Option<(u64, u64)>>,
    /// How often a voter has started without a configuration, as an invited one does.
    pub(super) empty_starts: u64,
    /// The machine that led in each term, and since when.
    pub(super) leaders: BTreeMap<u64, (usize, u64)>,
    /// For each machine: the greatest term in which its voter had a leader.
    followed: BTreeMap<usize, u64>,
    /// For each machine: when the last write set that its voter committed was proposed.
    pub(super) reached_ms: BTreeMap<usize, u64>,
    /// Whether the scenario has caused the three faults in this group. Raft's own invariants presume that it has not.
    pub(super) has_two_histories: bool,
}

fn dot_of(write_set: &Bytes) -> Dot {
    WriteSet::peek_dot(write_set).expect("a node encoded it")
}

impl Observations {
    /// Forgets the Raft history of the previous group.
    pub(super) fn begin_group(&mut self) {
        let payloads = std::mem::take(&mut self.payloads);
        let proposals = std::mem::take(&mut self.proposals);
        *self = Self { payloads, proposals, ..Self::default() };
    }

    pub(super) fn note_payload(&mut self, write_set: &Bytes) -> Checked {
        let dot = dot_of(write_set);
        let is_same = self.payloads.entry(dot).or_insert_with(|| write_set.clone()) == write_set;
        require(gtid_never_two_payloads::NAME, is_same, || format!("{dot} names two write sets"))
    }

    pub(super) fn note_proposal(&mut self, after: Option<Dot>, write_set: &Bytes, now_ms: u64) -> Checked {
        self.proposals.insert(dot_of(write_set), (after, now_ms));
        self.note_payload(write_set)
    }

    /// The committed write sets in their order, each with the time of its proposal.
    pub(super) fn committed(&self) -> impl Iterator<Item = (WriteSet, u64)> {
        let dots = std::iter::successors(self.successors.get(&None), |dot| self.successors.get(&Some(**dot)));
        dots.map(|dot| (WriteSet::decode(&self.payloads[dot]).expect("a node encoded it"), self.proposals[dot].1))
    }

    /// A voter in an earlier term would acknowledge the entries of a deposed leader.
    fn note_status(&mut self, at: usize, status: &VoterStatus) -> Checked {
        let followed = self.followed.entry(at).or_default();
        if status.has_leader {
            *followed = status.term.max(*followed);
        }
        let is_running = matches!(status.role, VoterRole::Leader | VoterRole::Follower);
        require(VOTERS_NEVER_RETURN_TO_A_TERM, !is_running || status.term >= *followed, || {
            format!("voter {} runs in term {} after it had a leader in term {followed}", server_id(at), status.term)
        })
    }

    fn note_commit(&mut self, at: usize, dot: Dot) -> Checked {
        let (after, proposed_ms) = self.proposals[&dot];
        self.reached_ms.insert(at, proposed_ms);
        let first = *self.successors.entry(after).or_insert(dot);
        require(COMMITS_FORM_ONE_SEQUENCE, first == dot, || {
            format!("node {} commits {dot} after {after:?}, where {first} was committed", server_id(at))
        })
    }
}

impl Cluster {
    pub(super) fn observe_voter(&mut self, at: usize, message: &FromVoter) -> Checked {
        let id = server_id(at);
        if self.observations.has_two_histories {
            self.record_voter(at, message);
            return Ok(());
        }
        if let FromVoter::Health(health) = message {
            let is_true = health.restore_witness.is_none() || self.faults.was_restored(at);
            require(EVIDENCE_IS_TRUE, is_true, || format!("voter {id}: {health:?}"))?;
        }
        match message {
            FromVoter::Send { .. } | FromVoter::Confirmed { .. } | FromVoter::PartCommitted { .. } => {}
            FromVoter::Committed(write_sets) => {
                let dots: Vec<Dot> = write_sets.iter().map(dot_of).collect();
                self.note(format_args!("voter {id} commits {} up to {:?}", dots.len(), dots.last()));
                for dot in dots {
                    let (committed, (after, _)) = (&mut self.machines[at].committed, self.observations.proposals[&dot]);
                    let skips = !committed.is_empty() && after.is_some_and(|after| !committed.contains(&after));
                    self.counts.snapshots += u64::from(committed.insert(dot) && skips);
                    self.observations.note_commit(at, dot)?;
                }
            }
            FromVoter::Status(status) => {
                let before = std::mem::replace(&mut self.machines[at].status, status.clone());
                if (before.role, before.term, &before.awaited) != (status.role, status.term, &status.awaited) {
                    self.note(format_args!(
                        "voter {id}: {:?} in term {} {:?}",
                        status.role, status.term, status.awaited
                    ));
                }
                self.observations.note_status(at, status)?;
                let is_sound = status.failure.is_none() || self.machines[at].is_losing_power;
                require(NO_VOTER_FAILS, is_sound, || format!("voter {id}: {:?}", status.failure))?;
            }
            FromVoter::Leading { term, .. } => {
                self.note(format_args!("voter {id}: {message:?}"));
                self.counts.leaderships += 1;
                let (first, _) = *self.observations.leaders.entry(*term).or_insert((at, self.now_ms));
                let both = || format!("nodes {} and {id} lead in term {term}", server_id(first));
                require(ONE_LEADER_PER_TERM, first == at, both)?;
            }
            FromVoter::Voters(voters) => {
                self.note(format_args!("voter {id}: {voters:?}"));
                self.observations.empty_starts += u64::from(voters.version.is_none());
                self.counts.configurations += u64::from(self.observations.configurations.insert(voters.version));
            }
            FromVoter::Deposed | FromVoter::ChangeFailed(_) | FromVoter::Health(_) => {
                self.note(format_args!("voter {id}: {message:?}"));
            }
        }
        Ok(())
    }

    fn record_voter(&mut self, at: usize, message: &FromVoter) {
        match message {
            FromVoter::Send { .. } | FromVoter::Confirmed { .. } | FromVoter::Committed(_) => return,
            FromVoter::Status(status) => self.machines[at].status = status.clone(),
            FromVoter::Leading { .. } => self.counts.leaderships += 1,
            _ => {}
        }
        self.note(format_args!("voter {}: {message:?}", server_id(at)));
    }

    /// Whether all nodes have applied the same, and the leader's log has reached all voters.
    pub(super) fn has_converged(&self) -> bool {
        let published = |at| self.process(at).filter(|process| !process.is_staged()).map(|process| &process.published);
        let mut statuses = self.machines.iter().map(|machine| &machine.status);
        (0..self.machines.len()).all(|at| published(at).is_some() && published(at) == published(0))
            && statuses.clone().any(|status| status.role == VoterRole::Leader)
            && statuses.all(|status| status.lags.iter().all(|lag| lag.entries == 0))
    }

    /// Checks a cluster that has converged.
    pub(super) fn check_digests(&self) -> Checked {
        let digest = |at| self.process(at).map(|process| process.replica.frontier().digest.total());
        (0..self.machines.len()).filter(|at| self.process(*at).is_some()).try_for_each(|at| {
            require(converges::NAME, digest(at) == digest(0), || {
                format!("nodes 1 and {} have different digests", server_id(at))
            })
        })
    }

    pub(super) fn check_no_conflicts(&self) -> Checked {
        for (at, process) in (0..self.machines.len()).filter_map(|at| Some((at, self.process(at)?))) {
            let id = server_id(at);
            let (keyspace, _) = process.catalog.keyspace(KEYSPACE).expect("all nodes have applied the same");
            let scan = |keyspace| {
                process.reader.scan(&ScanRange::prefix(keyspace, b""), ScanBudget::UNLIMITED).expect("it is in memory")
            };
            let has_siblings =
                scan(keyspace).records.iter().any(|(_, record)| record.fields().iter().any(|f| f.siblings().len() > 1));
            require(NO_CONFLICTS, !has_siblings, || format!("node {id} has siblings"))?;
            // No client causes a conflict in another keyspace.
            let entries = [KeyspaceId::OPEN, KeyspaceId::SETTLED].map(|ledger| scan(ledger).records.len());
            require(NO_CONFLICTS, entries == [0, 0], || format!("node {id} has {entries:?} ledger entries"))?;
        }
        Ok(())
    }
}
