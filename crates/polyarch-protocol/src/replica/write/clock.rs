//! The hybrid logical clock, and the check that this node's wall clock is fit to timestamp writes.
//!
//! A timestamp decides only between concurrent writes, in `lww` keyspaces and for settings. A clock that is hours ahead
//! would win all of those for hours, so a node whose clock is that far ahead of a majority of the members rejects
//! writes. (Rejected: quarantining the feeds of a server whose timestamps are ahead. All dependent write sets would
//! stall too, and soon the cluster would.)

use std::collections::BTreeSet;

use polyarch_crdt::{Hlc, HlcClock, Observed, seeded_bug};

use super::WritePath;
use crate::api::Refusal;
use crate::api::event::Event;
use crate::frontier::Frontier;
use crate::model::write_set::WriteSet;
use crate::replica::{Now, Replica, ReplicaConfig};
use crate::storage::Storage;

/// This node's clock is far ahead of a majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClockAhead {
    /// The least offset from these members, in milliseconds.
    ahead_ms: u64,
    /// The members, in order.
    of: Vec<u32>,
}

impl WritePath {
    /// Merges the timestamp of a peer's write set into the clock. Returns an event for the first timestamp of an origin
    /// that is too far ahead.
    pub(in crate::replica) fn observe(
        &mut self,
        write_set: &WriteSet,
        config: &ReplicaConfig,
        now: Now,
    ) -> Option<Event> {
        let timestamp = if seeded_bug("hlc-not-merged") { Hlc::default() } else { write_set.hlc };
        let event = match self.clock.observe(timestamp, now.wall_ms, config.timings.hlc_ahead_max_ms) {
            Observed::TooFarAhead { ahead_ms } if self.reported_ahead.insert(write_set.dot.origin) => {
                Some(Event::StampAhead { dot: write_set.dot, hlc: write_set.hlc, ahead_ms })
            }
            Observed::Merged | Observed::TooFarAhead { .. } => None,
        };
        if write_set.dot.origin.server_id == config.server_id {
            // A server's timestamps only increase, across all its processes.
            self.clock.rise_above(write_set.hlc);
        }
        event
    }

    /// Advances the clock to the frontier of an installed snapshot.
    pub(in crate::replica) fn recover_clock(&mut self, frontier: &Frontier, config: &ReplicaConfig, now: Now) {
        self.clock = recovered_clock(frontier, self.clock.last(), config, now);
    }

    /// The alarm for a clock that is far ahead.
    pub(in crate::replica) fn clock_alarm(&self) -> Option<Event> {
        let ClockAhead { ahead_ms, of } = self.clock_ahead.clone()?;
        Some(Event::ClockAhead { ahead_ms, of })
    }

    /// The error for writes while this node's clock is far ahead.
    pub(super) fn clock_refusal(&self) -> Option<Refusal> {
        let ClockAhead { ahead_ms, of } = self.clock_ahead.clone()?;
        Some(Refusal::ClockAhead { ahead_ms, of })
    }
}

impl<S: Storage> Replica<S> {
    /// Compares this node's clock with those that linked members have reported. A member without a link counts as in
    /// agreement.
    pub(in crate::replica) fn compare_clocks(&mut self) {
        let mut members: BTreeSet<u32> = self.catalog.present();
        members.insert(self.config.server_id);
        let max = self.config.timings.hlc_ahead_max_ms;
        let behind = self.peers.established().filter_map(|(_, session)| {
            let offset_ms = session.clock.proven_ms().filter(|_| members.contains(&session.server_id))?;
            let ahead_ms = offset_ms.checked_neg().map_or(u64::MAX, |ahead| u64::try_from(ahead).unwrap_or(0));
            (ahead_ms > max).then_some((session.server_id, ahead_ms))
        });
        let mut behind: Vec<(u32, u64)> = behind.collect();
        behind.sort_unstable();
        let is_majority = 2 * behind.len() > members.len();
        let ahead = is_majority.then(|| ClockAhead {
            ahead_ms: behind.iter().map(|(_, ahead_ms)| *ahead_ms).min().unwrap_or(0),
            of: behind.iter().map(|(server_id, _)| *server_id).collect(),
        });
        match (&self.writes.clock_ahead, &ahead) {
            (None, Some(ClockAhead { ahead_ms, of })) => {
                self.event(Event::ClockAhead { ahead_ms: *ahead_ms, of: of.clone() });
            }
            (Some(_), None) => self.event(Event::ClockRight),
            _ => {}
        }
        self.writes.clock_ahead = ahead;
    }

    /// The alarm for a clock that was ahead earlier, so that this server must continue from timestamps in the future.
    pub(in crate::replica) fn stamps_alarm(&self, now: Now) -> Option<Event> {
        let hlc = self.frontier.greatest_stamp(self.config.server_id);
        let ahead_ms = hlc.millis().saturating_sub(now.wall_ms);
        (ahead_ms > self.config.timings.hlc_ahead_max_ms).then_some(Event::OwnStampsAhead { hlc, ahead_ms })
    }
}

/// The clock after a recovery or a snapshot merge, which is also after `last`. It continues after the greatest
/// timestamp of its own server, however far ahead, so that no timestamp is issued twice. The timestamps of other
/// servers are merged as if they arrived now.
pub(super) fn recovered_clock(frontier: &Frontier, last: Hlc, config: &ReplicaConfig, now: Now) -> HlcClock {
    let mut clock = if seeded_bug("own-stamps-forgotten") {
        HlcClock::starting_after(last)
    } else {
        HlcClock::starting_after(last.max(frontier.greatest_stamp(config.server_id)))
    };
    for timestamp in frontier.stamps().chain([frontier.hlc]) {
        // A timestamp that is too far ahead was reported when it arrived.
        let _ = clock.observe(timestamp, now.wall_ms, config.timings.hlc_ahead_max_ms);
    }
    clock
}
