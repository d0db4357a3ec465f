//! Bandwidth and queueing on [slow links](crate::slow_links).
//!
//! Groups and snapshot parts wait at the sender and leave in slices, with the streams taking turns as in QUIC. Each
//! slice but the last of a frame arrives as progress. A backlog fills the path's queue, which delays every parcel in
//! that direction and lengthens the round trip.

use std::collections::{BTreeMap, VecDeque};

use polyarch_crdt::Dot;
use polyarch_model::model::write_set::WriteSet;
use polyarch_protocol::peer::{FeedGroup, Subscribe};

use super::network::Parcel;
use super::{Event, Phase, World};
use crate::invariants::Checked;
use crate::invariants::traffic_is_proportional::Traffic;
use crate::slow_links::SlowLinks;

/// The longest slice, which is the interval at which a node reports progress within a group.
pub(super) const SLICE_US: u64 = 100_000;
/// Round trips that convergence may take for timeouts: a stalled feed, a link that is no longer planned, and one more.
const CONVERGENCE_ROUND_TRIPS: u64 = 60;

/// The sending end of one direction of a slow link.
#[derive(Debug, Default)]
pub(super) struct Bottleneck {
    backlog: VecDeque<Transfer>,
    /// Whether an [`Event::Transmit`] is scheduled.
    is_busy: bool,
    traffic: Traffic,
}

/// A frame that is not yet completely transmitted.
#[derive(Debug)]
struct Transfer {
    parcel: Parcel,
    bytes_left: u64,
    /// The write sets of a group with their bytes, until they are counted as data.
    uncounted: Vec<(Dot, u64)>,
}

impl Transfer {
    /// `None` for a parcel that uses no bandwidth.
    fn new(parcel: &Parcel, slow: &SlowLinks) -> Option<Self> {
        let (bytes_left, uncounted) = match parcel {
            Parcel::Snapshot { frame, .. } => (frame.len() as u64, Vec::new()),
            Parcel::Group { frame, .. } => {
                let group = FeedGroup::decode(frame).ok()?;
                let dots = group.write_sets.iter().filter_map(|bytes| Some((WriteSet::peek_dot(bytes).ok()?, bytes)));
                let sizes: Vec<_> = dots.map(|(dot, bytes)| (dot, slow.wire_bytes(dot, bytes.len()))).collect();
                (sizes.iter().map(|(_, bytes)| bytes).sum(), sizes)
            }
            _ => return None,
        };
        Some(Self { parcel: parcel.clone(), bytes_left, uncounted })
    }
}

impl Bottleneck {
    /// Discards the groups of the feed, including one that is partly transmitted, as a stream reset does.
    pub(super) fn reset_feed(&mut self) {
        self.backlog.retain(|transfer| !matches!(transfer.parcel, Parcel::Group { .. }));
    }

    /// Whether a part of this snapshot transfer is waiting.
    pub(super) fn holds_part_of(&self, fetch: u64) -> bool {
        self.backlog.iter().any(|transfer| matches!(transfer.parcel, Parcel::Snapshot { fetch: of, .. } if of == fetch))
    }

    /// Takes up to `bytes_max` of the first frame. Returns their number and the parcel that the receiver gets for them.
    fn take_slice(&mut self, bytes_max: u64) -> Option<(u64, Parcel)> {
        let transfer = self.backlog.front_mut()?;
        let bytes = transfer.bytes_left.min(bytes_max);
        transfer.bytes_left -= bytes;
        let parcel = match transfer.parcel {
            Parcel::Group { stream, .. } if transfer.bytes_left > 0 => Parcel::GroupProgress { stream },
            Parcel::Snapshot { fetch, .. } if transfer.bytes_left > 0 => Parcel::SnapshotProgress { fetch },
            _ => self.backlog.pop_front()?.parcel,
        };
        // The sort is stable: this stream moves behind the others and keeps its order.
        self.backlog.make_contiguous().sort_by_key(|transfer| transfer.parcel.channel() == parcel.channel());
        Some((bytes, parcel))
    }

    fn count_data(&mut self) {
        let uncounted = self.backlog.front_mut().map(|transfer| std::mem::take(&mut transfer.uncounted));
        uncounted.into_iter().flatten().for_each(|(dot, bytes)| self.traffic.add_data(dot, bytes));
    }

    fn queueing_us(&self, slow: &SlowLinks) -> u64 {
        slow.transmission_us(self.backlog.iter().map(|transfer| transfer.bytes_left).sum()).min(slow.queue_us)
    }
}

impl World {
    /// The properties of a link, if it is slow.
    fn slow_link(&self, link: u64) -> Option<&SlowLinks> {
        let (slow, ends) = (self.scenario.slow_links.as_ref()?, self.network.link(link)?.ends);
        ends.iter().any(|(at, _)| slow.machines.contains(at)).then_some(slow)
    }

    /// The bottleneck through which a node sends on a link.
    pub(super) fn bottleneck_from(&mut self, at: usize, link: u64) -> Option<&mut Bottleneck> {
        let side = 1 - self.end(at, link)?.side;
        self.network.bottleneck(link, side)
    }

    /// Queues a parcel for `side` if it needs bandwidth on a slow link. Returns whether it was queued.
    pub(super) fn queue_at_bottleneck(&mut self, link: u64, side: usize, parcel: &Parcel) -> bool {
        let Some(transfer) = self.slow_link(link).and_then(|slow| Transfer::new(parcel, slow)) else { return false };
        let Some(bottleneck) = self.network.bottleneck(link, side) else { return false };
        bottleneck.backlog.push_back(transfer);
        if !std::mem::replace(&mut bottleneck.is_busy, true) {
            self.after(0, Event::Transmit { link, side });
        }
        true
    }

    /// Transmits the next slice to `side`.
    pub(super) fn transmit(&mut self, link: u64, side: usize) -> Checked {
        let (Some(slow), Some((from, to))) = (self.slow_link(link).cloned(), self.network.direction(link, side)) else {
            return Ok(());
        };
        if self.network.is_blocked(from, to) {
            self.after(SLICE_US, Event::Transmit { link, side });
            return Ok(());
        }
        let is_checked = self.is_traffic_checked();
        let Some(bottleneck) = self.network.bottleneck(link, side) else { return Ok(()) };
        if is_checked {
            bottleneck.count_data();
        }
        let Some((bytes, parcel)) = bottleneck.take_slice(slow.bytes_per_s * SLICE_US / 1_000_000) else {
            bottleneck.is_busy = false;
            return Ok(());
        };
        if is_checked && matches!(parcel, Parcel::Group { .. } | Parcel::GroupProgress { .. }) {
            let looked = bottleneck.traffic.check(self.nodes[from].server_id, link, bytes);
            self.unless_history_only(looked)?;
        }
        let busy_us = slow.transmission_us(bytes);
        self.propagate(link, side, parcel, busy_us);
        self.after(busy_us, Event::Transmit { link, side });
        Ok(())
    }

    /// While faults last, a full disk or a restart is a reason to send data again.
    fn is_traffic_checked(&self) -> bool {
        self.scenario.slow_links.is_some() && self.phase != Phase::Safety
    }

    /// A subscription has reached the node that is to serve it.
    pub(super) fn note_subscription(&mut self, at: usize, link: u64, subscribe: &Subscribe) {
        let Some(subscriber) = self.end(at, link).map(|end| end.peer).filter(|_| self.is_traffic_checked()) else {
            return;
        };
        let links = self.network.links_of(subscriber);
        if let Some(bottleneck) = self.bottleneck_from(at, link) {
            bottleneck.traffic.subscribe(links, subscribe.origins.iter().map(|(origin, _)| *origin).collect());
        }
    }

    /// The latency and queueing that a slow link currently adds on the way to `side`.
    pub(super) fn bottleneck_delay_us(&self, link: u64, side: usize) -> u64 {
        let slow = self.slow_link(link).zip(self.network.link(link));
        slow.map_or(0, |(slow, link)| slow.latency_us + link.bottlenecks[side].queueing_us(slow))
    }

    /// The transport's estimate of a link's round trip: the mean delay of both directions, queueing included.
    pub(super) fn round_trip_us(&self, link: u64) -> u64 {
        let (delay_us_min, delay_us_max) = self.scenario.delay_us;
        let added_us = |side| self.network.extra_delay_us + self.bottleneck_delay_us(link, side);
        delay_us_min + delay_us_max + added_us(0) + added_us(1)
    }

    /// The time that slow links add to the bound for convergence: all data may have to cross each hop in turn.
    pub(super) fn slow_convergence_ms(&self) -> u64 {
        let Some(slow) = &self.scenario.slow_links else { return 0 };
        let written = (0..self.nodes.len()).flat_map(|at| self.history.node(at).order());
        let sizes: BTreeMap<Dot, u64> = written.map(|w| (w.dot, slow.wire_bytes(w.dot, w.bytes.len()))).collect();
        let transfer_us = self.members() as u64 * slow.transmission_us(sizes.values().sum());
        (transfer_us + CONVERGENCE_ROUND_TRIPS * 2 * (slow.latency_us + slow.queue_us)) / 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bugs;
    use crate::client_history::MV;
    use crate::invariants::{Violation, traffic_is_proportional};
    use crate::trace::Sink;
    use crate::world::Replace;

    /// Writes a value that takes 5 s to cross. Returns the number of values on the other node after 4, 6 and 24 s.
    fn values_across_a_slow_link() -> Result<Vec<usize>, Violation> {
        let mut world = World::scripted(2, Sink::Nowhere)?;
        let machines = [1].into();
        world.scenario.slow_links =
            Some(SlowLinks { machines, bytes_per_s: 2_000, latency_us: 0, queue_us: 10_000, padding_bytes: 0 });
        world.write(0, MV, "k", Some(&"v".repeat(10_000)), Replace::Held)?;
        let mut values_after = |ms| world.pass(ms).and_then(|()| Ok(world.read_values(1, MV, "k")?.len()));
        [4_000, 2_000, 18_000].into_iter().map(&mut values_after).collect()
    }

    #[test]
    fn a_large_write_set_arrives_in_the_time_that_the_bandwidth_allows() {
        assert_eq!(values_across_a_slow_link(), Ok(vec![0, 1, 1]));
    }

    #[test]
    fn a_feed_that_counts_only_complete_groups_as_progress_repeats_a_large_write_set() {
        bugs::switch_on(bugs::find("slow-feed-is-stalled"));
        let outcome = values_across_a_slow_link();
        bugs::switch_on(None);
        assert_eq!(outcome.map_err(|violation| violation.invariant), Err(traffic_is_proportional::NAME));
    }
}
