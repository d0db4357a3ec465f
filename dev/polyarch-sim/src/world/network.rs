//! Links between processes. They keep the order within a stream, and can be delayed, broken, or blocked in one
//! direction.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::bottleneck::Bottleneck;
use crate::invariants::links_are_as_planned::Pair;

/// What travels on a link.
#[derive(Debug, Clone)]
pub(super) enum Parcel {
    /// A frame of the control stream.
    Control(Bytes),
    /// A frame of a feed's stream.
    Group { stream: u64, frame: Bytes },
    /// Bytes of an incomplete group, on a slow link.
    GroupProgress { stream: u64 },
    /// The receiver has consumed a group of this stream, so another may be sent.
    Taken { stream: u64 },
    /// A request for a snapshot, on its own stream.
    AskSnapshot { fetch: u64, frame: Bytes },
    /// A part of a snapshot.
    Snapshot { fetch: u64, frame: Bytes },
    /// Bytes of an incomplete part, on a slow link.
    SnapshotProgress { fetch: u64 },
}

/// The bit that separates the channels of snapshots from those of feeds.
const SNAPSHOT_CHANNELS: u64 = 1 << 63;

impl Parcel {
    /// Parcels of one channel stay in order.
    pub(super) fn channel(&self) -> u64 {
        match self {
            Self::Control(_) => 0,
            Self::Taken { .. } => 1,
            Self::Group { stream, .. } | Self::GroupProgress { stream } => 2 + stream,
            Self::AskSnapshot { fetch, .. } | Self::Snapshot { fetch, .. } | Self::SnapshotProgress { fetch } => {
                SNAPSHOT_CHANNELS | fetch
            }
        }
    }
}

/// A connection of two processes.
#[derive(Debug)]
pub(super) struct Link {
    /// The nodes at its ends, the dialler first, each with the boot of its process.
    pub(super) ends: [(usize, u64); 2],
    /// When the last parcel of a channel arrives, for each side.
    arrivals: [BTreeMap<u64, u64>; 2],
    /// The parcels that wait for a blocked direction to open.
    held: [VecDeque<Parcel>; 2],
    /// What waits for bandwidth on its way to each side, if the link is slow.
    pub(super) bottlenecks: [Bottleneck; 2],
}

/// All links, and which directions are closed.
#[derive(Debug, Default)]
pub(super) struct Network {
    links: BTreeMap<u64, Link>,
    links_made: u64,
    blocked: BTreeMap<(usize, usize), u32>,
    /// The pairs that can reach each other, if the network is not fully connected.
    reach: Option<BTreeSet<(usize, usize)>>,
    /// Added to every delay.
    pub(super) extra_delay_us: u64,
}

impl Network {
    /// A network that connects only these pairs of server ids, if any are given.
    pub(super) fn new(reach: Option<&BTreeSet<Pair>>) -> Self {
        let directions =
            |(one, two): &Pair| [(*one as usize - 1, *two as usize - 1), (*two as usize - 1, *one as usize - 1)];
        Self { reach: reach.map(|pairs| pairs.iter().flat_map(directions).collect()), ..Self::default() }
    }

    pub(super) fn connect(&mut self, ends: [(usize, u64); 2]) -> u64 {
        self.links_made += 1;
        let link =
            Link { ends, arrivals: Default::default(), held: Default::default(), bottlenecks: Default::default() };
        self.links.insert(self.links_made, link);
        self.links_made
    }

    pub(super) fn link(&self, id: u64) -> Option<&Link> {
        self.links.get(&id)
    }

    pub(super) fn bottleneck(&mut self, id: u64, side: usize) -> Option<&mut Bottleneck> {
        Some(&mut self.links.get_mut(&id)?.bottlenecks[side])
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.links.keys().copied().collect()
    }

    /// Takes a link down. The parcels in flight are lost.
    pub(super) fn disconnect(&mut self, id: u64) -> Option<[(usize, u64); 2]> {
        self.links.remove(&id).map(|link| link.ends)
    }

    /// Links with an end at a node.
    pub(super) fn links_of(&self, node: usize) -> Vec<u64> {
        let links = self.links.iter().filter(|(_, link)| link.ends.iter().any(|(at, _)| *at == node));
        links.map(|(id, _)| *id).collect()
    }

    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocked.contains_key(&(from, to)) || !self.may_reach(from, to)
    }

    /// Whether there is a path at all, blocked or not.
    pub(super) fn may_reach(&self, from: usize, to: usize) -> bool {
        self.reach.as_ref().is_none_or(|reach| reach.contains(&(from, to)))
    }

    pub(super) fn block(&mut self, from: usize, to: usize) {
        *self.blocked.entry((from, to)).or_default() += 1;
    }

    pub(super) fn unblock(&mut self, from: usize, to: usize) {
        if let Some(times) = self.blocked.get_mut(&(from, to)) {
            *times -= 1;
            if *times == 0 {
                self.blocked.remove(&(from, to));
            }
        }
    }

    pub(super) fn unblock_all(&mut self) {
        self.blocked.clear();
    }

    /// When a parcel to `side` arrives that takes `delay_us`; `None` when the link is down.
    pub(super) fn send(&mut self, id: u64, side: usize, parcel: &Parcel, now_us: u64, delay_us: u64) -> Option<u64> {
        let extra_us = self.extra_delay_us;
        let link = self.links.get_mut(&id)?;
        let last = link.arrivals[side].entry(parcel.channel()).or_default();
        *last = (now_us + delay_us + extra_us).max(*last + 1);
        Some(*last)
    }

    /// When the last control parcel to `side` arrives that was sent.
    pub(super) fn control_arrives_us(&self, id: u64, side: usize) -> Option<u64> {
        self.links.get(&id)?.arrivals[side].get(&0).copied()
    }

    /// When the last part of a snapshot arrives that was sent to `side`.
    pub(super) fn snapshot_arrives_us(&self, id: u64, side: usize, fetch: u64) -> Option<u64> {
        self.links.get(&id)?.arrivals[side].get(&(SNAPSHOT_CHANNELS | fetch)).copied()
    }

    /// Whether a parcel that is due may be delivered; if the direction is closed it is held.
    pub(super) fn deliver(&mut self, id: u64, side: usize, parcel: &Parcel) -> Option<(usize, u64)> {
        let (from, to) = self.direction(id, side)?;
        let blocked = self.is_blocked(from, to);
        let link = self.links.get_mut(&id)?;
        if blocked {
            link.held[side].push_back(parcel.clone());
            return None;
        }
        Some(link.ends[side])
    }

    /// The held parcels that can be delivered now, in order. Parcels in flight arrive later.
    pub(super) fn release(&mut self) -> Vec<(u64, usize, Parcel)> {
        let mut released = Vec::new();
        for (id, link) in &mut self.links {
            for side in 0..2 {
                let direction = (link.ends[1 - side].0, link.ends[side].0);
                if !self.blocked.contains_key(&direction) {
                    released.extend(link.held[side].drain(..).map(|parcel| (*id, side, parcel)));
                }
            }
        }
        released
    }

    /// The nodes from and to which parcels for `side` travel.
    pub(super) fn direction(&self, id: u64, side: usize) -> Option<(usize, usize)> {
        let link = self.links.get(&id)?;
        Some((link.ends[1 - side].0, link.ends[side].0))
    }
}
