//! Detection of a server's lost own write sets, and of their recovery.
//!
//! A node that was started from an old image or backup, or with an empty directory, has less of its own earlier epochs
//! than other members do. Those epochs replicate like any other origin; this module only detects the loss. It compares
//! applied-sets, and does not depend on how a write set was applied.
//!
//! Members that are catching up themselves report a little more each time. Each epoch therefore raises one alarm, and
//! the recovery counts as complete only when nothing has been missing for a while.

use std::collections::BTreeMap;

use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::event::{Event, LostEpoch};
use polyarch_model::api::health::RegainedView;

use crate::replica::Now;

/// The most epochs whose loss is tracked, because they come from heartbeats. Further epochs are still replicated, but
/// not reported.
const LOSSES_MAX: usize = 4_096;
/// The recovery is complete when nothing has been missing for this many
/// [`Timings::gossip_coalesce_ms`](crate::Timings::gossip_coalesce_ms).
const QUIET_GOSSIPS: u64 = 5;

/// The losses of this server's own write sets that were detected since the process started, by epoch.
#[derive(Debug, Default)]
pub(in crate::replica) struct LostWrites {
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

impl LostWrites {
    /// Records that member `from` has this server's epochs up to the `lost` write sets, which are not in `applied`.
    /// Returns the alarm for the epochs that had none yet.
    pub(super) fn note(
        &mut self,
        from: u32,
        lost: impl Iterator<Item = Dot>,
        applied: &AppliedSet,
        now: Now,
    ) -> Option<Event> {
        let mut epochs = Vec::new();
        for dot in lost {
            let (had, is_below_limit) = (applied.seq(dot.origin), self.losses.len() < LOSSES_MAX);
            match self.losses.get_mut(&dot.origin) {
                Some(loss) if dot.seq <= loss.peer_has => continue,
                Some(loss) => {
                    (loss.peer_has, loss.from, loss.complete_ms) = (dot.seq, from, None);
                    self.is_open = true;
                    continue;
                }
                None if is_below_limit => {
                    let loss = Loss { had, peer_has: dot.seq, from, noticed_ms: now.wall_ms, complete_ms: None };
                    self.losses.insert(dot.origin, loss);
                }
                None => continue,
            }
            epochs.push(LostEpoch { origin: dot.origin, had, peer_has: dot.seq });
        }
        if epochs.is_empty() {
            return None;
        }
        self.is_open = true;
        Some(Event::OwnWritesLost { from, epochs })
    }

    /// Checks whether the lost write sets are durable here again, whether they came from a feed or a snapshot. Returns
    /// the event of a complete recovery.
    pub(super) fn note_regained(&mut self, durable: &AppliedSet, gossip_coalesce_ms: u64, now: Now) -> Option<Event> {
        if !self.is_open {
            return None;
        }
        if !self.note_recovered_epochs(durable, now) {
            self.complete_since_ms = None;
            return None;
        }
        let since_ms = *self.complete_since_ms.get_or_insert(now.mono_ms);
        if now.mono_ms.saturating_sub(since_ms) < gossip_coalesce_ms.saturating_mul(QUIET_GOSSIPS) {
            return None;
        }
        self.is_open = false;
        self.complete_since_ms = None;
        Some(Event::OwnWritesRegained {
            write_sets: self.regained_write_sets(durable),
            epochs: self.losses.len() as u64,
        })
    }

    /// Records which epochs are recovered. Returns whether all are.
    fn note_recovered_epochs(&mut self, durable: &AppliedSet, now: Now) -> bool {
        let mut is_complete = true;
        for (origin, loss) in &mut self.losses {
            if durable.seq(*origin) < loss.peer_has {
                is_complete = false;
            } else if loss.complete_ms.is_none() {
                loss.complete_ms = Some(now.wall_ms);
            }
        }
        is_complete
    }

    /// The number of this server's lost write sets that were recovered.
    pub(in crate::replica) fn regained_write_sets(&self, durable: &AppliedSet) -> u64 {
        let of = |view: RegainedView| view.applied.min(view.peer_has).saturating_sub(view.had);
        self.views(durable).into_iter().map(of).fold(0, u64::saturating_add)
    }

    pub(in crate::replica) fn views(&self, durable: &AppliedSet) -> Vec<RegainedView> {
        let view = |(origin, loss): (&Origin, &Loss)| RegainedView {
            origin: *origin,
            had: loss.had,
            peer_has: loss.peer_has,
            from: loss.from,
            applied: durable.seq(*origin),
            noticed_ms: loss.noticed_ms,
            complete_ms: loss.complete_ms,
        };
        self.losses.iter().map(view).collect()
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.is_open && self.losses.is_empty() {
            return Err("a recovery is awaited without a loss");
        }
        if !self.is_open && self.complete_since_ms.is_some() {
            return Err("a recovery is awaited after it was logged");
        }
        Ok(())
    }
}
