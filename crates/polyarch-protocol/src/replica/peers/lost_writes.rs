//! Detection of a server's lost own write sets, and of their recovery.
//!
//! A node that was started from an old image or backup, or with an empty directory, has less of its own earlier epochs
//! than other members do. Those epochs replicate like any other origin; this module only detects the loss. It compares
//! applied-sets, and does not depend on how a write set was applied.
//!
//! Members that are catching up themselves report a little more each time. Each epoch therefore raises one alarm, and
//! the recovery counts as complete only when nothing has been missing for a while.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, Origin, seeded_bug};

use crate::api::event::{Event, LostEpoch};
use crate::api::health::RegainedView;
use crate::replica::{Now, Replica};
use crate::storage::Storage;

/// The most epochs whose loss is tracked, because they come from heartbeats. Further epochs are still replicated, but
/// not reported.
const LOSSES_MAX: usize = 4_096;
/// The recovery is complete when nothing has been missing for this many
/// [`Timings::gossip_coalesce_ms`](crate::Timings::gossip_coalesce_ms).
const QUIET_GOSSIPS: u64 = 5;

/// The losses of this server's own write sets that were detected since the process started, by epoch.
#[derive(Debug, Default)]
pub(super) struct LostWrites {
    losses: BTreeMap<Origin, Loss>,
    /// Whether a loss was detected since the last recovery was logged.
    is_open: bool,
    /// Since when nothing has been missing, until the recovery is logged.
    complete_since_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Loss {
    /// The epoch's last seq on this node when the loss was detected.
    had: u64,
    peer_has: u64,
    from: u32,
    noticed_ms: u64,
    complete_ms: Option<u64>,
}

impl super::Peers {
    /// A member that has shown this process write sets of its own server that it was missing.
    pub(in crate::replica) fn lost_writes_witness(&self) -> Option<u32> {
        self.lost_writes.losses.values().next().map(|loss| loss.from)
    }
}

impl<S: Storage> Replica<S> {
    /// Checks whether member `from` has more of this server's own epochs than this node. Call it for everything that a
    /// member reports or sends, before applying it, because a feed may be ahead of heartbeats. It ignores the open
    /// epoch: call [`Replica::close_epoch_if_overtaken`] first.
    pub(super) fn note_losses(&mut self, from: u32, theirs: &AppliedSet, now: Now) {
        self.check_for_restore(theirs);
        // The write sets of a duplicate process were never here, and a duplicate has its own alarm.
        if self.peers.own_twins().is_some() || seeded_bug("amnesia-unnoticed") {
            return;
        }
        let (own_id, open) = (self.config.server_id, self.writes.open_origin());
        let applied = self.frontier.heads.applied();
        let is_lost = |dot: &polyarch_crdt::Dot| dot.origin.server_id == own_id && Some(dot.origin) != open;
        let mut epochs = Vec::new();
        for dot in theirs.since(applied).iter().filter(is_lost) {
            let (had, is_below_limit) = (applied.seq(dot.origin), self.peers.lost_writes.losses.len() < LOSSES_MAX);
            match self.peers.lost_writes.losses.get_mut(&dot.origin) {
                Some(loss) if dot.seq <= loss.peer_has => continue,
                Some(loss) => {
                    (loss.peer_has, loss.from, loss.complete_ms) = (dot.seq, from, None);
                    self.peers.lost_writes.is_open = true;
                    continue;
                }
                None if is_below_limit => {
                    let loss = Loss { had, peer_has: dot.seq, from, noticed_ms: now.wall_ms, complete_ms: None };
                    self.peers.lost_writes.losses.insert(dot.origin, loss);
                }
                None => continue,
            }
            epochs.push(LostEpoch { origin: dot.origin, had, peer_has: dot.seq });
        }
        if !epochs.is_empty() {
            self.peers.lost_writes.is_open = true;
            self.event(Event::OwnWritesLost { from, epochs });
        }
    }

    /// Checks whether the lost write sets are durable here again, whether they came from a feed or a snapshot.
    pub(in crate::replica) fn note_regained(&mut self, now: Now) {
        if !self.peers.lost_writes.is_open {
            return;
        }
        if !self.note_recovered_epochs(now) {
            self.peers.lost_writes.complete_since_ms = None;
            return;
        }
        let since_ms = *self.peers.lost_writes.complete_since_ms.get_or_insert(now.mono_ms);
        let quiet_ms = self.config.timings.gossip_coalesce_ms.saturating_mul(QUIET_GOSSIPS);
        if now.mono_ms.saturating_sub(since_ms) >= quiet_ms {
            (self.peers.lost_writes.is_open, self.peers.lost_writes.complete_since_ms) = (false, None);
            let (write_sets, epochs) = (self.regained_write_sets(), self.peers.lost_writes.losses.len());
            self.event(Event::OwnWritesRegained { write_sets, epochs: epochs as u64 });
        }
    }

    /// Records which epochs are recovered. Returns whether all are.
    fn note_recovered_epochs(&mut self, now: Now) -> bool {
        let applied = &self.durable.applied;
        let mut is_complete = true;
        for (origin, loss) in &mut self.peers.lost_writes.losses {
            if applied.seq(*origin) < loss.peer_has {
                is_complete = false;
            } else if loss.complete_ms.is_none() {
                loss.complete_ms = Some(now.wall_ms);
            }
        }
        is_complete
    }

    /// The number of this server's lost write sets that were recovered.
    pub(in crate::replica) fn regained_write_sets(&self) -> u64 {
        let of = |view: RegainedView| view.applied.min(view.peer_has).saturating_sub(view.had);
        self.regained_views().into_iter().map(of).fold(0, u64::saturating_add)
    }

    pub(in crate::replica) fn regained_views(&self) -> Vec<RegainedView> {
        let view = |(origin, loss): (&Origin, &Loss)| RegainedView {
            origin: *origin,
            had: loss.had,
            peer_has: loss.peer_has,
            from: loss.from,
            applied: self.durable.applied.seq(*origin),
            noticed_ms: loss.noticed_ms,
            complete_ms: loss.complete_ms,
        };
        self.peers.lost_writes.losses.iter().map(view).collect()
    }
}
