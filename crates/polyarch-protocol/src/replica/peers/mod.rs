//! The replica's peers: sessions, links, feeds, snapshots and recovery.
//!
//! [`Peers`] is the state. A [`Linker`], [`Feeder`], [`Gossiper`] or [`Comparer`] borrows it with what it reads of the
//! replica, returns decisions, and collects outputs in its [`Outbox`]. Only [`steps`] has the whole replica, and
//! carries them out.
//!
//! # Large stars
//!
//! A hub must do no work for each pair of a link and an origin, and no spoke may retry on a fixed timer. These rules
//! apply to a cluster of any size:
//!
//! - The driver ends a group of inputs after 100 ms, and pauses its ticks after a slow one that wrote nothing.
//!   Heartbeats that wait for the driver are merged.
//! - A feed's stall timeout is at least twice the round trip of the last clock probe, which passes the input queues of
//!   both nodes.
//!
//! These apply beyond eight members:
//!
//! - **Plans.** A node with more than eight links plans once per tick. For each origin it compares only the present
//!   source, the peers that have more, and those that may be nearest. An idle node plans no feeds.
//! - **Distances and routes.** A member with one link shares the distances of its neighbour.
//! - **New origins.** `SubscribeMore` adds them to the running feed. A feed with the right source restarts only after
//!   several stalls.
//! - **Progress.** A node with more than eight links forwards the entries once per interval, each as its difference
//!   from the previous one.
//! - **Dials.** A spoke that reaches a majority dials one absent site at a time. The hub and the absent site dial each
//!   other continuously.
//!
//! These apply beyond 32 members:
//!
//! - **Confirmations.** A barrier keeps eight calls in flight.
//! - **Stalls.** A spoke announces its stalls only once it has served a forwarded request or Raft.
//!
//! Until a site is confirmed, it is not idle: each tick plans its feeds, and compares the responses that it has not yet
//! applied with its applied-set. With 160 sites, that takes about 1 % of a core at each, which saturates a machine that
//! runs them all.

mod arrivals;
mod clock_offset;
mod delivery;
mod digest_diff;
mod extensions;
mod feeds;
mod floods;
mod handshake;
mod heartbeats;
mod links;
mod loading;
mod lost_writes;
mod messages;
mod outbox;
pub(super) mod progress;
mod quarantine;
mod queries;
mod rejections;
mod relaying;
mod rivals;
mod routes;
pub(super) mod sessions;
mod snapshots;
mod steps;
#[cfg(test)]
mod tests;
mod twins;

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::api::CountersView;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::digest::Digest;

use crate::cluster::link_state::{Distances, LinkStates};
use crate::cluster::progress::Progress;
use crate::replica::ReplicaConfig;
use crate::replica::commit::Durable;
use crate::replica::members::Membership;
use crate::replication::LinkId;
use crate::replication::plan::{FeedPlan, LinkPlan};
use digest_diff::Differences;
use extensions::OriginStarts;
use floods::Floods;
use heartbeats::Gossip;
use loading::Loading;
use lost_writes::LostWrites;
use messages::Unreadable;
use outbox::Outbox;
use progress::{HeldProgress, Lag};
use quarantine::Quarantine;
use rejections::Rejections;
use relaying::Relaying;
use sessions::Sessions;
use snapshots::Snapshots;
use twins::Twins;

/// The intervals of control traffic are configured for up to this many members, and grow in steps of it.
const MEMBERS_PER_STEP: usize = 8;

/// The state of a replica's links, and of what it knows about the other members.
#[derive(Debug)]
pub(super) struct Peers {
    sessions: Sessions,
    feed_plan: FeedPlan,
    origin_starts: OriginStarts,
    /// For each origin, a seq that this node is missing, and since when that is known.
    lags: BTreeMap<Origin, Lag>,
    link_states: LinkStates,
    /// Whether a link has fallen silent, or has recovered, since the last tick.
    silence_changed: bool,
    floods: Floods,
    /// See [`Replica::size_factor`](crate::Replica::size_factor).
    size_factor: u64,
    link_plan: LinkPlan,
    /// The distances over the links that were up when [`LinkStates::changes`] was `distances_of`.
    distances: Distances,
    distances_of: u64,
    progress: Progress,
    /// When this member's progress was last sent.
    progress_sent_ms: u64,
    /// The most write sets of this node that a member had when its link ended.
    delivered: u64,
    held_progress: HeldProgress,
    /// Whether the links must be planned again.
    links_due: bool,
    /// Whether this server's link state superseded another entry and must be sent.
    own_outdated: bool,
    /// The members to keep dialling.
    dial: BTreeSet<u32>,
    twins: Twins,
    pub(super) rejections: Rejections,
    /// The members with which a link was established since the sweeper last took this set.
    pub(super) newly_linked: BTreeSet<u32>,
    /// Members that sent an unknown message, until their messages are accepted again.
    unreadable: BTreeMap<u32, Unreadable>,
    snapshots: Snapshots,
    pub(super) differences: Differences,
    quarantine: Quarantine,
    pub(super) lost_writes: LostWrites,
    cut: BTreeSet<u32>,
    gossip: Gossip,
    loading: Loading,
    relaying: Relaying,
}

/// Decides on handshakes, on the links to dial and to close, and on floods of link states and progress.
struct Linker<'a> {
    state: &'a mut Peers,
    config: &'a ReplicaConfig,
    catalog: &'a Catalog,
    membership: &'a Membership,
    durable: &'a Durable,
    is_removed: bool,
    outbox: Outbox,
}

/// Decides which link feeds each origin, what becomes of arriving write sets, and when to fetch a snapshot.
struct Feeder<'a> {
    state: &'a mut Peers,
    counters: &'a mut CountersView,
    config: &'a ReplicaConfig,
    catalog: &'a Catalog,
    /// Of the staged state.
    heads: &'a ChainHeads,
    open_origin: Option<Origin>,
    leading_origin: Option<Origin>,
    /// Whether the disk is too full for the write sets of other members.
    is_too_full: bool,
    outbox: Outbox,
}

/// Decides when to send heartbeats and clock probes, and what follows from those of a peer.
struct Gossiper<'a> {
    state: &'a mut Peers,
    config: &'a ReplicaConfig,
    catalog: &'a Catalog,
    /// Of the staged state.
    heads: &'a ChainHeads,
    durable: &'a Durable,
    /// The origins that this node writes: its open epoch, and the one that it leads.
    own_origins: [Option<Origin>; 2],
    has_failed: bool,
    outbox: Outbox,
}

/// Compares this node's digest with those of its peers.
struct Comparer<'a> {
    state: &'a mut Differences,
    sessions: &'a mut Sessions,
    catalog: &'a Catalog,
    durable: &'a Durable,
    /// Of the staged state.
    digest: &'a Digest,
    outbox: Outbox,
}

impl Peers {
    /// `members`: those that were not removed. `applied`: the durable applied-set.
    pub(super) fn new(config: &ReplicaConfig, members: &BTreeSet<u32>, applied: &AppliedSet) -> Self {
        let mut link_states = LinkStates::new(config.server_id, config.boot_id);
        link_states.retain(members);
        let mut progress = Progress::new(config.server_id, config.boot_id, applied);
        progress.retain(members);
        Self {
            sessions: BTreeMap::new(),
            feed_plan: FeedPlan::default(),
            origin_starts: OriginStarts::default(),
            lags: BTreeMap::new(),
            link_states,
            silence_changed: false,
            floods: Floods::default(),
            size_factor: size_factor(members),
            link_plan: LinkPlan::default(),
            distances: Distances::default(),
            distances_of: 0,
            progress,
            progress_sent_ms: 0,
            delivered: 0,
            held_progress: HeldProgress::default(),
            links_due: true,
            own_outdated: false,
            dial: BTreeSet::new(),
            twins: Twins::default(),
            rejections: Rejections::default(),
            newly_linked: BTreeSet::new(),
            unreadable: BTreeMap::new(),
            snapshots: Snapshots::default(),
            differences: Differences::default(),
            quarantine: Quarantine::default(),
            lost_writes: LostWrites::default(),
            cut: BTreeSet::new(),
            gossip: Gossip::default(),
            loading: Loading::default(),
            relaying: Relaying::default(),
        }
    }

    /// Restricts link states and progress to these members, and schedules link planning.
    pub(super) fn follow_members(&mut self, members: &BTreeSet<u32>) {
        self.link_states.retain(members);
        self.progress.retain(members);
        self.size_factor = size_factor(members);
        self.links_due = true;
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        for session in self.sessions.values() {
            session.validate()?;
            if self.cut.contains(&session.server_id) {
                return Err("a link that an operator cut is up");
            }
        }
        self.twins.validate()?;
        self.gossip.validate()?;
        self.quarantine.validate()?;
        self.snapshots.validate()?;
        self.differences.validate()?;
        self.lost_writes.validate()?;
        self.relaying.validate(self.link_states.own().relays())?;
        self.floods.validate()
    }

    /// Stops dialling and drops all sessions. Returns their links, which the caller closes.
    pub(super) fn shut_down(&mut self) -> Vec<LinkId> {
        self.dial.clear();
        std::mem::take(&mut self.sessions).into_keys().collect()
    }
}

fn size_factor(members: &BTreeSet<u32>) -> u64 {
    members.len().div_ceil(MEMBERS_PER_STEP).max(1) as u64
}
