//! The transfer of a leadership that this voter should not keep.

use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use polyarch_protocol::voter::Group;
use tokio::time::Instant;

use crate::types::{Types, server_id};

/// The time between two attempts of one transfer.
const RETRY: Duration = Duration::from_secs(1);
/// The time between two transfers because of a slow disk. The other voters' disks may be as slow.
const SLOW_DISK_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Handover {
    pending: Option<Pending>,
    slow_disk_at: Option<Instant>,
}

#[derive(Debug)]
struct Pending {
    term: u64,
    began: Instant,
    attempted: Instant,
}

impl Handover {
    /// The voter to transfer the leadership to now, if any.
    pub(crate) fn due(&mut self, metrics: &RaftMetrics<Types>, group: &Group, is_slow: bool) -> Option<u64> {
        let term = metrics.current_term;
        self.pending.take_if(|pending| metrics.state != ServerState::Leader || pending.term != term);
        let successor = successor(metrics, group)?;
        let now = Instant::now();
        match &mut self.pending {
            Some(pending) if pending.attempted.elapsed() < RETRY => return None,
            Some(pending) => pending.attempted = now,
            None => {
                if group.can_lead {
                    if !is_slow || self.slow_disk_at.is_some_and(|at| at.elapsed() < SLOW_DISK_PAUSE) {
                        return None;
                    }
                    self.slow_disk_at = Some(now);
                }
                self.pending = Some(Pending { term, began: now, attempted: now });
            }
        }
        Some(successor)
    }

    /// Gives up a transfer that no voter has completed within `limit`, and returns whether it did. `openraft` never ends
    /// one by itself, and its leader neither proposes nor stands for election meanwhile.
    pub(crate) fn give_up(&mut self, limit: Duration) -> bool {
        self.pending.take_if(|pending| pending.began.elapsed() >= limit).is_some()
    }
}

/// The reachable voter that has most of this leader's log.
fn successor(metrics: &RaftMetrics<Types>, group: &Group) -> Option<u64> {
    let matched = metrics.replication.as_ref().filter(|_| metrics.state == ServerState::Leader)?;
    let is_candidate = |id: &u64| *id != metrics.id && !group.unreachable.contains(&server_id(*id));
    let others = metrics.membership_config.voter_ids().filter(is_candidate);
    others.max_by_key(|id| (matched.get(id).copied(), metrics.heartbeat.as_ref().map(|acks| acks.get(id).copied())))
}
