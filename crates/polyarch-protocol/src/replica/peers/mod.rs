//! The replica's peers: sessions, links, feeds, snapshots and recovery.

mod clock_offset;
mod digest_diff;
mod feeds;
mod floods;
mod heartbeats;
mod links;
mod loading;
mod lost_writes;
pub(super) mod progress;
mod pubsub;
mod quarantine;
mod salvage;
pub(super) mod sessions;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{AppliedSet, Origin};

use crate::cluster::link_state::{Distances, LinkStates};
use crate::cluster::progress::Progress;
use crate::replica::ReplicaConfig;
use crate::replication::LinkId;
use crate::replication::plan::{FeedPlan, LinkPlan};
use digest_diff::Differences;
use floods::Floods;
use heartbeats::Gossip;
use links::Twins;
use lost_writes::LostWrites;
use progress::Lag;
use quarantine::Pause;
use sessions::{PeerSession, Unreadable};
use snapshots::Snapshots;

/// The intervals of control traffic are configured for up to this many members, and grow in steps of it.
const MEMBERS_PER_STEP: usize = 8;

/// The state of a replica's links, and of what it knows about the other members.
#[derive(Debug)]
pub(super) struct Peers {
    sessions: BTreeMap<LinkId, PeerSession>,
    feed_plan: FeedPlan,
    /// For each origin, a seq that this node is missing, and since when that is known.
    lags: BTreeMap<Origin, Lag>,
    link_states: LinkStates,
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
    /// Whether the links must be planned again.
    links_due: bool,
    /// Whether this server's link state superseded another entry and must be sent.
    own_outdated: bool,
    /// The members to keep dialling.
    dial: BTreeSet<u32>,
    twins: Twins,
    /// Members that sent an unknown message, until their messages are accepted again.
    unreadable: BTreeMap<u32, Unreadable>,
    snapshots: Snapshots,
    differences: Differences,
    /// Origins whose feed is quarantined.
    paused: BTreeMap<Origin, Pause>,
    lost_writes: LostWrites,
    cut: BTreeSet<u32>,
    gossip: Gossip,
    /// Whether this node began with an empty data directory, and has not caught up since.
    is_loading: bool,
    /// What this node had applied before it began to rebuild its data.
    former_applied: Option<AppliedSet>,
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
            is_loading: false,
            former_applied: None,
            feed_plan: FeedPlan::default(),
            lags: BTreeMap::new(),
            link_states,
            floods: Floods::default(),
            size_factor: size_factor(members),
            link_plan: LinkPlan::default(),
            distances: Distances::default(),
            distances_of: 0,
            progress,
            progress_sent_ms: 0,
            links_due: true,
            own_outdated: false,
            dial: BTreeSet::new(),
            twins: Twins::default(),
            unreadable: BTreeMap::new(),
            snapshots: Snapshots::default(),
            differences: Differences::default(),
            paused: BTreeMap::new(),
            lost_writes: LostWrites::default(),
            cut: BTreeSet::new(),
            gossip: Gossip::default(),
        }
    }

    /// Restricts link states and progress to these members, and schedules link planning.
    pub(super) fn follow_members(&mut self, members: &BTreeSet<u32>) {
        self.link_states.retain(members);
        self.progress.retain(members);
        self.size_factor = size_factor(members);
        self.links_due = true;
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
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
