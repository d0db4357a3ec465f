//! Feed planning: the receiver's choice of a link for each origin.
//!
//! One rule serves every topology. The best source of an origin is the linked peer with the fewest hops to the origin's
//! server ([`Distances`]): in a mesh that server itself, in a star the hub, and in a ring the neighbour on the shorter
//! path. Each feed then comes from a strictly nearer node, so feeds form no cycle once all nodes know the same graph.
//! Equally near peers are equally good: an existing feed stays, and a new feed uses the smallest server id.
//!
//! There is no such peer if the origin's server is unreachable, if the origin is an earlier epoch of this server, or if
//! the nearest peers do not have the origin or refused it. (A more distant peer may be fed by this node.) Such an
//! origin is fed by the peer that has the most of it, and stays with that peer.
//!
//! Three rules make every connected graph converge, even while nodes know different graphs:
//!
//! - **sticky**: a feed changes only when its link is lost or it stalls. It returns to the nearest peer once that peer
//!   has been caught up for a while. (Always choosing the peer that has the most flaps.)
//! - **turn**: when another peer becomes the nearest and has more, the feed switches to it immediately. Two neighbours
//!   whose path to an origin was just cut may feed each other in a cycle in which no node has more. Without this rule,
//!   each node of a long ring would wait out its own stall before the next node could detect one. The rule applies once
//!   per change, because a peer may advertise write sets and not deliver them.
//! - **stall**: when a linked peer has more of an origin and the feed has not advanced for a while, the feed switches
//!   to that peer. When a write set has waited that long for another origin, that origin switches to the link that sent
//!   the write set, because its sender had applied the dependency first.
//!
//! A feed that catches up through a long log delivers nothing of most origins for a long time. It does not count as
//! stalled while it delivers anything and its peer has more of the origin; otherwise it would restart forever. A
//! stalled feed switches to *another* peer that has more, even if the current peer advertises the most. Otherwise a
//! peer that advertises and never delivers would keep the feed.
//!
//! Changing a feed discards what is in flight, so on a slow link each rule could repeat forever without a group
//! arriving. Three limits prevent that:
//!
//! - A feed that is in the middle of a group keeps its origins until the group is complete.
//! - Timeouts grow with the link's round-trip time, and double with each stall until a group arrives ([`Pace`](super::Pace)).
//! - Write sets may wait without a time limit for an origin whose own feed is delivering, or for a snapshot.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::cluster::certification::CERTIFIED_SERVER_ID;

use super::sources::{Candidates, Peer};
use crate::cluster::link_state::Distances;
use crate::replication::LinkId;

/// If a feed delivers other origins, one origin may make no progress for this many [`FeedTimings::feed_stall_ms`]
/// before another peer is tried.
const BUSY_FEED_STALLS: u64 = 10;

/// When a feed changes, in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedTimings {
    /// How long a feed may stall while a peer has more. Default 1,000.
    pub feed_stall_ms: u64,
    /// How long the nearest peer must be caught up before a feed returns to it. Default 3,000.
    pub feed_return_ms: u64,
}

impl Default for FeedTimings {
    fn default() -> Self {
        Self { feed_stall_ms: 1_000, feed_return_ms: 3_000 }
    }
}

/// The input of feed planning.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FeedPlanInput<'a> {
    /// This server.
    pub(crate) me: u32,
    /// The server that counts as the source of certified write sets.
    pub(crate) leader: Option<u32>,
    /// The distances over the links that are up. A newly linked peer that they do not include yet is still at distance
    /// 0 from itself, which is enough for a mesh.
    pub(crate) distances: &'a Distances,
    /// This node's staged applied-set.
    pub(crate) applied: &'a AppliedSet,
    /// Origins that need no feed: this node's current epoch, and quarantined origins.
    pub(crate) unfed: &'a BTreeSet<Origin>,
    /// Live links, in order, at most one to each server.
    pub(crate) peers: &'a [Peer<'a>],
    /// Origins that a write set has waited for too long, each with the link that sent it.
    pub(crate) awaited: &'a [(Origin, LinkId)],
    /// The same for origins that this link has refused, and that must therefore come from another source.
    pub(crate) awaited_elsewhere: &'a [(Origin, LinkId)],
    /// Origins that no peer can feed, while a snapshot is due or being fetched.
    pub(crate) in_snapshot: &'a [Origin],
    /// Monotonic time, in milliseconds.
    pub(crate) now_ms: u64,
}

impl FeedPlanInput<'_> {
    /// The server that writes an origin.
    pub(super) fn server_of(&self, origin: Origin) -> Option<u32> {
        if origin.server_id == CERTIFIED_SERVER_ID { self.leader } else { Some(origin.server_id) }
    }
}

/// The link that feeds each origin, and the state for detecting stalls.
#[derive(Debug, Default)]
pub(crate) struct FeedPlan {
    feeds: BTreeMap<Origin, Assignment>,
    pub(crate) updates: u64,
    /// Whether time alone may change the plan.
    pub(crate) has_timers: bool,
}

#[derive(Debug, Clone, Copy)]
struct Assignment {
    link: LinkId,
    /// This node's seq at the last update.
    seq: u64,
    /// Since when a peer has had more while this node's seq did not advance.
    behind_since_ms: Option<u64>,
    /// Since when the nearest peer, which is not the current source, has been caught up.
    return_since_ms: Option<u64>,
    /// The link to the nearest peer at the last update.
    nearest: Option<LinkId>,
    /// Whether that peer became the nearest while another link fed the origin, and the feed has not switched yet.
    turns: bool,
    /// This node's seq a while ago. Heartbeats lag, so under load a peer never reports this node's current seq.
    before: Before,
}

/// This node's seq between one and two stall timeouts ago.
#[derive(Debug, Clone, Copy)]
struct Before {
    older: u64,
    newer: u64,
    since_ms: u64,
}

/// The origins to subscribe to on each link.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FeedActions {
    pub(crate) origins: BTreeMap<LinkId, BTreeSet<Origin>>,
    /// Links whose feed has stalled although it is the right source: subscribe again.
    pub(crate) restart: BTreeSet<LinkId>,
    /// Links whose peer has more and delivered nothing within the timeout.
    pub(crate) stalled: BTreeSet<LinkId>,
}

impl FeedPlan {
    /// Removes the assignment of `origin` to `link`, because the peer refused it.
    pub(crate) fn leave(&mut self, origin: Origin, link: LinkId) {
        if self.feeds.get(&origin).is_some_and(|feed| feed.link == link) {
            self.feeds.remove(&origin);
        }
    }

    /// The link that feeds an origin.
    pub(crate) fn link_of(&self, origin: Origin) -> Option<LinkId> {
        self.feeds.get(&origin).map(|feed| feed.link)
    }

    /// Whether an origin has a feed that will not move as soon as the nearest peer has more of it.
    pub(crate) fn is_settled(&self, origin: Origin) -> bool {
        self.feeds.get(&origin).is_some_and(|feed| !feed.turns)
    }

    /// Updates the plan and returns the subscriptions.
    pub(crate) fn update(&mut self, input: &FeedPlanInput<'_>, timings: &FeedTimings) -> FeedActions {
        self.updates += 1;
        let candidates = Candidates::of(input);
        let origins = candidates.origins();
        self.feeds.retain(|origin, feed| origins.binary_search(origin).is_ok() && candidates.on(feed.link).is_some());
        let mut actions = FeedActions::default();
        let blocked = self.blocked_links(&candidates, input, timings);
        for origin in origins {
            let peers = candidates.for_origin(origin, self.link_of(origin));
            let input = FeedPlanInput { peers: &peers, awaited: candidates.awaiting(origin), ..*input };
            let link = self.assign(origin, &input, timings, &blocked, &mut actions);
            actions.origins.entry(link).or_default().insert(origin);
        }
        self.has_timers = self.feeds.values().any(|feed| feed.behind_since_ms.or(feed.return_since_ms).is_some());
        actions
    }

    /// Links whose write sets wait, directly or through other links, for a feed that is delivering or for a snapshot.
    fn blocked_links(
        &self,
        candidates: &Candidates<'_>,
        input: &FeedPlanInput<'_>,
        timings: &FeedTimings,
    ) -> BTreeSet<LinkId> {
        let mut blocked = BTreeSet::new();
        loop {
            let known = blocked.len();
            for (origin, link) in input.awaited.iter().chain(input.awaited_elsewhere) {
                let is_coming_from = |peer: Peer<'_>| {
                    is_coming(*origin, peer.link, &FeedPlanInput { peers: &[peer], ..*input }, timings, &blocked)
                };
                let source = || candidates.on(self.link_of(*origin)?);
                if !blocked.contains(link)
                    && (input.in_snapshot.contains(origin) || source().is_some_and(is_coming_from))
                {
                    blocked.insert(*link);
                }
            }
            if blocked.len() == known {
                return blocked;
            }
        }
    }

    fn assign(
        &mut self,
        origin: Origin,
        input: &FeedPlanInput<'_>,
        timings: &FeedTimings,
        blocked: &BTreeSet<LinkId>,
        actions: &mut FeedActions,
    ) -> LinkId {
        let seq = input.applied.seq(origin);
        let present = self.feeds.get(&origin).map(|feed| feed.link);
        let nearest = nearest(origin, present, input);
        let begun =
            || nearest.or_else(|| furthest(origin, input)).expect("an origin is planned only when a peer has it");
        let fresh = Assignment {
            link: present.unwrap_or_else(|| begun().link),
            seq,
            behind_since_ms: None,
            return_since_ms: None,
            nearest: nearest.map(|peer| peer.link),
            turns: false,
            before: Before { older: seq, newer: seq, since_ms: input.now_ms },
        };
        let feed = self.feeds.entry(origin).or_insert(fresh);
        feed.note_nearest(nearest);
        let source = source(origin, feed.link, input);
        if source.is_some_and(|peer| peer.pace.is_receiving_group(timings.feed_stall_ms, input.now_ms)) {
            feed.behind_since_ms = None;
            return feed.link;
        }
        if let Some(peer) = nearest.filter(|peer| feed.turns && peer.seq(origin) > seq) {
            *feed = Assignment { link: peer.link, behind_since_ms: Some(input.now_ms), ..fresh };
            return feed.link;
        }
        let is_coming = is_coming(origin, feed.link, input, timings, blocked);
        if let Some(link) = awaited_from(origin, feed.link, input).filter(|_| !is_coming) {
            *feed = Assignment { link, ..fresh };
            return link;
        }
        let delivers = source.is_some_and(|peer| peer.pace.is_delivering(timings.feed_stall_ms, input.now_ms));
        if is_coming && !delivers {
            // It has delivered, and waits for another feed.
            feed.behind_since_ms = None;
        }
        if feed.is_stalled(origin, delivers, input, timings) {
            if source.is_some() && !delivers {
                actions.stalled.insert(feed.link);
            }
            let others = input.peers.iter().filter(|peer| peer.link != feed.link && peer.seq(origin) > seq);
            let other = others.max_by_key(|peer| peer.seq(origin));
            let link = other.map_or(feed.link, |peer| peer.link);
            *feed = Assignment { link, ..fresh };
            if other.is_none() {
                actions.restart.insert(link);
            }
            return link;
        }
        feed.before.note(seq, input.now_ms, timings.feed_stall_ms);
        let older = feed.before.older;
        match nearest.filter(|peer| peer.link != feed.link && peer.seq(origin) >= older) {
            Some(peer) => {
                let since = *feed.return_since_ms.get_or_insert(input.now_ms);
                if input.now_ms.saturating_sub(since) >= timings.feed_return_ms {
                    *feed = Assignment { link: peer.link, ..fresh };
                }
            }
            None => feed.return_since_ms = None,
        }
        feed.link
    }
}

impl Assignment {
    /// Records which peer is the nearest now.
    fn note_nearest(&mut self, nearest: Option<Peer<'_>>) {
        let nearest = nearest.map(|peer| peer.link);
        if self.nearest != nearest {
            self.nearest = nearest;
            self.turns = nearest.is_some_and(|link| link != self.link);
        }
    }

    /// Whether a peer has had more for too long while this node's seq did not advance.
    fn is_stalled(&mut self, origin: Origin, delivers: bool, input: &FeedPlanInput<'_>, timings: &FeedTimings) -> bool {
        let seq = input.applied.seq(origin);
        let behind = input.peers.iter().any(|peer| peer.seq(origin) > seq);
        if seq > self.seq || !behind {
            self.behind_since_ms = None;
        }
        self.seq = seq;
        if !behind {
            return false;
        }
        let behind_ms = input.now_ms.saturating_sub(*self.behind_since_ms.get_or_insert(input.now_ms));
        let pace = input.peers.iter().find(|peer| peer.link == self.link).map(|peer| peer.pace).unwrap_or_default();
        let stall_ms = pace.stall_ms(timings.feed_stall_ms);
        let others = || input.peers.iter().any(|peer| peer.link != self.link && peer.seq(origin) > seq);
        match delivers {
            false => behind_ms >= stall_ms,
            true => behind_ms >= stall_ms.saturating_mul(BUSY_FEED_STALLS) && others(),
        }
    }
}

impl Before {
    fn note(&mut self, seq: u64, now_ms: u64, every_ms: u64) {
        if now_ms.saturating_sub(self.since_ms) >= every_ms {
            *self = Self { older: self.newer, newer: seq, since_ms: now_ms };
        }
    }
}

/// The peer on `link`, if it has more of the origin than this node.
fn source<'a>(origin: Origin, link: LinkId, input: &FeedPlanInput<'a>) -> Option<Peer<'a>> {
    input.peers.iter().find(|peer| peer.link == link && peer.seq(origin) > input.applied.seq(origin)).copied()
}

/// Whether more of an origin can be expected on `link`: its feed is delivering, or waits for one that is.
fn is_coming(
    origin: Origin,
    link: LinkId,
    input: &FeedPlanInput<'_>,
    timings: &FeedTimings,
    blocked: &BTreeSet<LinkId>,
) -> bool {
    source(origin, link, input)
        .is_some_and(|peer| peer.pace.is_delivering(timings.feed_stall_ms, input.now_ms) || blocked.contains(&link))
}

/// The link that sent a write set that waits for this origin, unless that link already feeds the origin.
fn awaited_from(origin: Origin, link: LinkId, input: &FeedPlanInput<'_>) -> Option<LinkId> {
    let mut from = input.awaited.iter().filter(|(awaited, _)| *awaited == origin).map(|(_, from)| *from);
    let first = from.clone().next()?;
    (!from.any(|from| from == link)).then_some(first)
}

/// The peer with the fewest hops to the origin's server, among those that have the origin. The current source wins a
/// tie.
///
/// A peer that is no nearer than this node does not count. This node is one hop further away than the nearest of all
/// peers, whether that peer has the origin or not.
fn nearest<'a>(origin: Origin, present: Option<LinkId>, input: &FeedPlanInput<'a>) -> Option<Peer<'a>> {
    let source = input.server_of(origin)?;
    if source == input.me {
        return None;
    }
    let hops = |peer: &Peer<'_>| input.distances.hops(peer.server_id, source);
    let fewest = input.peers.iter().filter_map(hops).min()?;
    let near = input.peers.iter().filter(|peer| peer.seq(origin) > 0 && hops(peer) == Some(fewest));
    near.min_by_key(|peer| (Some(peer.link) != present, peer.server_id)).copied()
}

/// The peer that has the most of an origin.
fn furthest<'a>(origin: Origin, input: &FeedPlanInput<'a>) -> Option<Peer<'a>> {
    let has = input.peers.iter().filter(|peer| peer.seq(origin) > 0);
    has.max_by_key(|peer| (peer.seq(origin), Reverse(peer.server_id))).copied()
}

#[cfg(test)]
mod tests;
