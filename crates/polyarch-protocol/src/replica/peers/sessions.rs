//! The state of each link.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, Origin};

use super::Peers;
use super::clock_offset::ClockOffset;
use crate::replication::LinkId;
use crate::replication::causal_buffer::CausalBuffer;
use crate::replication::peer::{Heartbeat, PeerVersion, RefuseReason};
use crate::replication::plan::{FEW_LINKS_MAX, Pace};

/// All links that are up, established or not.
pub(super) type Sessions = BTreeMap<LinkId, PeerSession>;

/// One link, from its handshake to its loss.
#[derive(Debug)]
pub(in crate::replica) struct PeerSession {
    pub(in crate::replica) server_id: u32,
    pub(in crate::replica) dialed: bool,
    pub(in crate::replica) version: PeerVersion,
    /// The remote address.
    pub(in crate::replica) address: String,
    /// The peer's boot id, once its hello was accepted.
    pub(super) established: Option<u128>,
    pub(in crate::replica) heartbeat: Option<Heartbeat>,
    /// The part of that heartbeat which this node was missing when it last looked.
    pub(super) ahead: AppliedSet,
    /// The last heartbeat that this node sent on the link.
    pub(super) sent_heartbeat: Option<Arc<Heartbeat>>,
    /// A base that the peer also has, so that messages to it may name the base. Only on links of version 2 or later.
    pub(super) base: Option<Arc<Base>>,
    /// What the peer had when the link came up: with that applied, this node has caught up.
    pub(in crate::replica) first_applied: Option<AppliedSet>,
    /// While this node is loading: what the peer had when it first showed that it has the cluster's data.
    pub(super) load_target: Option<AppliedSet>,
    /// What this node had when the link came up.
    pub(super) own_first_applied: AppliedSet,
    pub(in crate::replica) clock: ClockOffset,
    /// With equal applied-sets: whether the digests were equal.
    pub(in crate::replica) equal: Option<bool>,
    pub(super) subscription: u64,
    /// The origins of the newest subscription, each with its applied seq at that time.
    pub(super) subscribed: BTreeMap<Origin, u64>,
    /// Whether origins can be added to that subscription. After a refusal, the feed might send a write set twice.
    pub(super) is_extensible: bool,
    /// The write sets of the peer's removal that the peer knows, and after which it was readmitted.
    pub(in crate::replica) outlived: AppliedSet,
    pub(super) pace: Pace,
    /// Whether the transport has stopped hearing the peer. This node's link state then omits the link.
    pub(super) is_silent: bool,
    /// The origins that this peer refused to feed, each with the position of the refused subscription.
    pub(super) refused: BTreeMap<Origin, Refused>,
    pub(super) waiting: CausalBuffer,
    /// The origins in the peer's newest subscription to this node.
    pub(super) serving: BTreeSet<Origin>,
    /// Groups whose [`Output::GroupTaken`](crate::Output::GroupTaken) is withheld while the causal buffer is too full.
    pub(super) owed: usize,
    /// The number of snapshots that this node is sending on the link.
    pub(super) snapshots_sent: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Refused {
    pub(super) seq: u64,
    pub(super) since_ms: u64,
    pub(super) reason: RefuseReason,
}

impl PeerSession {
    pub(in crate::replica) fn new(server_id: u32, dialed: bool, version: PeerVersion, address: String) -> Self {
        Self {
            server_id,
            dialed,
            version,
            address,
            established: None,
            heartbeat: None,
            ahead: AppliedSet::new(),
            sent_heartbeat: None,
            base: None,
            first_applied: None,
            load_target: None,
            own_first_applied: AppliedSet::new(),
            clock: ClockOffset::default(),
            equal: None,
            subscription: 0,
            subscribed: BTreeMap::new(),
            is_extensible: false,
            outlived: AppliedSet::new(),
            pace: Pace::default(),
            is_silent: false,
            refused: BTreeMap::new(),
            waiting: CausalBuffer::default(),
            serving: BTreeSet::new(),
            owed: 0,
            snapshots_sent: 0,
        }
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.established.is_none() && (self.heartbeat.is_some() || self.is_fed()) {
            return Err("a link is in use before its hello");
        }
        Ok(())
    }

    /// Whether the peer was last known to have more of an origin than `applied`.
    pub(super) fn has_more_of(&self, origin: Origin, applied: &AppliedSet) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.applied.seq(origin) > applied.seq(origin))
    }

    /// Whether the peer refused to feed an origin.
    pub(super) fn refuses(&self, origin: Origin) -> bool {
        self.refused.contains_key(&origin)
    }

    /// Whether the peer refused an origin because the requested write sets are missing or unreadable in its log.
    pub(super) fn is_missing_log_of(&self, origin: Origin) -> bool {
        let is_missing = |reason| matches!(reason, RefuseReason::LogRemoved | RefuseReason::LogUnreadable);
        self.refused.get(&origin).is_some_and(|refused| is_missing(refused.reason))
    }

    /// Whether the peer has subscribed to write sets that this node had when the link came up, and is still missing them.
    pub(super) fn serves_catch_up(&self) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| {
            self.serving.iter().any(|origin| heartbeat.applied.seq(*origin) < self.own_first_applied.seq(*origin))
        })
    }

    /// Whether the peer has subscribed to any origin.
    pub(in crate::replica) fn is_served(&self) -> bool {
        !self.serving.is_empty()
    }

    /// Whether write sets may arrive on its feed.
    pub(in crate::replica) fn is_fed(&self) -> bool {
        !self.subscribed.is_empty() || !self.waiting.is_empty()
    }
}

impl Peers {
    pub(in crate::replica) fn session(&self, link: LinkId) -> Option<&PeerSession> {
        self.sessions.get(&link)
    }

    /// Whether the node has so many links that their events share the plans and floods of the next tick.
    pub(super) fn has_many_links(&self) -> bool {
        self.is_large_cluster() && self.sessions.len() > FEW_LINKS_MAX
    }

    pub(super) fn is_large_cluster(&self) -> bool {
        self.size_factor > 1
    }

    /// All links, established or not.
    pub(in crate::replica) fn links(&self) -> Vec<LinkId> {
        self.sessions.keys().copied().collect()
    }

    pub(super) fn is_same_process(&self, one: LinkId, other: LinkId) -> bool {
        self.sessions[&one].established == self.sessions[&other].established
    }

    pub(in crate::replica) fn established(&self) -> impl Iterator<Item = (LinkId, &PeerSession)> {
        established(&self.sessions)
    }

    pub(in crate::replica) fn is_established(&self, link: LinkId) -> bool {
        self.sessions.get(&link).is_some_and(|session| session.established.is_some())
    }

    /// Adds an established session, for the unit tests of other parts.
    #[cfg(test)]
    pub(in crate::replica) fn link_to(&mut self, server_id: u32) {
        let session = PeerSession::new(server_id, true, PeerVersion::NEWEST, String::new());
        self.sessions.insert(LinkId(server_id.into()), PeerSession { established: Some(1), ..session });
    }

    pub(super) fn is_linked(&self, server_id: u32) -> bool {
        self.established().any(|(_, s)| s.server_id == server_id)
    }
}

/// The links whose hello was accepted.
pub(super) fn established(sessions: &Sessions) -> impl Iterator<Item = (LinkId, &PeerSession)> {
    sessions.iter().filter(|(_, session)| session.established.is_some()).map(|(link, session)| (*link, session))
}
