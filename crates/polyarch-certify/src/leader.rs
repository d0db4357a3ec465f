//! Leaderships: the periods in which the replica may propose write sets.
//!
//! A leadership begins with a blank entry, whose commit decides everything that was proposed before. It ends at the first
//! rejected proposal, or when the majority stops responding.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::WriteOption;
use openraft::{ChangeMembers, Instant as _, RaftMetrics, ReadPolicy, ServerState};
use polyarch_model::api::voter::{FromVoter, ToVoter};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use crate::machine::Machine;
use crate::parts;
use crate::types::{Batch, Outbox, Raft, Types};

/// How often the role is checked.
const POLL: Duration = Duration::from_millis(50);
/// Proposals share a log entry up to this size.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// A longer proposal takes several entries.
const WHOLE_BYTES_MAX: usize = 1 << 20;
const COMMANDS_MAX: usize = 4_096;

pub(crate) struct Leader {
    pub(crate) raft: Raft,
    pub(crate) machine: Machine,
    pub(crate) outbox: Outbox,
    pub(crate) lease: Duration,
    /// The last leadership of this process.
    pub(crate) last_id: Arc<AtomicU64>,
}

/// The term in which this voter leads, if a majority has responded within the lease.
pub(crate) fn leading_term(metrics: &RaftMetrics<Types>, lease: Duration) -> Option<u64> {
    let is_alone = metrics.membership_config.voter_ids().eq([metrics.id]);
    let has_majority = is_alone || metrics.last_quorum_acked.is_some_and(|acked| acked.elapsed() < lease);
    (metrics.state == ServerState::Leader && has_majority).then_some(metrics.current_term)
}

impl Leader {
    /// Serves [`ToVoter::Propose`] and [`ToVoter::Confirm`] whenever this voter leads. Never returns.
    pub(crate) async fn run(self, mut commands: mpsc::UnboundedReceiver<ToVoter>) {
        loop {
            while commands.try_recv().is_ok() {}
            let Some(term) = self.begin().await else {
                sleep(POLL).await;
                continue;
            };
            let leadership = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
            (self.outbox)(FromVoter::Leading { leadership, term, last: self.machine.last() });
            self.serve(leadership, term, &mut commands).await;
            (self.outbox)(FromVoter::Deposed);
        }
    }

    fn term(&self) -> Option<u64> {
        leading_term(&self.raft.metrics().borrow_watched(), self.lease)
    }

    async fn begin(&self) -> Option<u64> {
        self.term()?;
        // The blank entry may wait behind large ones on a slow link.
        let mut blank = std::pin::pin!(self.raft.write_blank());
        loop {
            match timeout(POLL, &mut blank).await {
                Ok(written) => return Some(written.ok()?.log_id.leader_id.term),
                Err(_) => self.term()?,
            };
        }
    }

    async fn serve(&self, id: u64, term: u64, commands: &mut mpsc::UnboundedReceiver<ToVoter>) {
        // Each yields whether the leadership continues.
        let mut outcomes = FuturesUnordered::<BoxFuture<'_, bool>>::new();
        let (mut polls, mut received) = (interval(POLL), Vec::new());
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        outcomes.push(self.leave_joint_consensus().map(|()| true).boxed());
        loop {
            let continues = tokio::select! {
                biased;
                Some(continues) = outcomes.next() => continues,
                _ = polls.tick() => self.term() == Some(term),
                count = commands.recv_many(&mut received, COMMANDS_MAX) => count > 0,
            };
            if !continues {
                return;
            }
            if received.contains(&ToVoter::Confirm { leadership: id }) {
                outcomes.push(self.confirm(id, term).boxed());
            }
            let batches = batches(id, received.drain(..));
            if !batches.is_empty() {
                let Ok(results) = self.raft.client_write_many(batches, WriteOption::default()).await else { return };
                outcomes.push(
                    results
                        .all(|result| std::future::ready(matches!(result, Ok(Ok(written)) if written.response)))
                        .boxed(),
                );
            }
        }
    }

    /// Completes a change of voters that an earlier leadership began. Until then, both majorities are needed.
    async fn leave_joint_consensus(&self) {
        let is_joint = self.raft.metrics().borrow_watched().membership_config.get_joint_config().len() > 1;
        if is_joint {
            // After an error, the next leadership or the next change completes it.
            let _ = self.raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::new()), false).await;
        }
    }

    async fn confirm(&self, leadership: u64, term: u64) -> bool {
        let is_confirmed =
            self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok() && self.term() == Some(term);
        if is_confirmed {
            (self.outbox)(FromVoter::Confirmed { leadership, last: self.machine.last() });
        }
        is_confirmed
    }
}

/// The log entries for the proposals of one leadership.
fn batches(id: u64, commands: impl Iterator<Item = ToVoter>) -> Vec<Batch> {
    let (mut batches, mut bytes) = (Vec::<Batch>::new(), 0);
    for command in commands {
        if let ToVoter::Propose { leadership, after, write_set } = command
            && leadership == id
        {
            bytes += write_set.len();
            if write_set.len() > WHOLE_BYTES_MAX {
                batches.extend(parts::split(after, &write_set));
                continue;
            }
            match batches.last_mut().filter(|_| bytes <= BATCH_BYTES_MAX) {
                Some(batch) => batch.write_sets.push(write_set),
                None => {
                    bytes = write_set.len();
                    batches.push(Batch { after, write_sets: vec![write_set] });
                }
            }
        }
    }
    batches
}
