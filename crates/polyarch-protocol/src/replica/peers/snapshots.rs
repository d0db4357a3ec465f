//! Snapshot fetching: timing, choice of the donor, retries and installation.
//!
//! The replica decides and the driver fetches. The driver stores the snapshot in files, and returns to the replica when
//! all of it is merged with this node's data ([`Replica::adopt`]).

use polyarch_crdt::{AppliedSet, Origin};

use super::Peers;
use super::progress::missing;
use super::sessions::PeerSession;
use crate::api::event::{Event, SNAPSHOT_FAILURES_ALARM};
use crate::frontier::Frontier;
use crate::model::keyspace::KeyspaceId;
use crate::replica::{Now, Output, Replica};
use crate::replication::LinkId;
use crate::replication::peer::PeerVersion;
use crate::storage::{Storage, StorageError};

/// The minimum delay after a failed fetch, in units of
/// [`FeedTimings::feed_stall_ms`](crate::FeedTimings::feed_stall_ms). It doubles with each further failure, up to
/// [`RETRY_STALLS_MAX`].
const RETRY_STALLS: u64 = 2;
const RETRY_STALLS_MAX: u64 = 8;
/// A node that has nothing yet waits for `feed_stall_ms` divided by this.
const NEW_NODE_STALL_DIVISOR: u64 = 4;
/// The number of consecutive attempts with one donor before another is tried.
const SAME_DONOR_MAX: u32 = 3;
/// The longest wait for the donor of an interrupted transfer. Another donor would have to start from the beginning.
const DONOR_WAIT_MS_MAX: u64 = 300_000;

/// The link of a snapshot that is already fetched.
const NO_LINK: LinkId = LinkId(0);

/// The state of fetching write sets that are no longer in any peer's log.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// Since when such write sets have been missing.
    unfed_since_ms: Option<u64>,
    /// The member that a snapshot is being fetched from, and its link.
    fetching: Option<(LinkId, u32)>,
    /// The donor of the last failed fetch, which may still hold its pin, and the number of failures since the last
    /// merge.
    last_donor: Option<u32>,
    failures: u32,
    /// The reason for the last failure.
    failure: String,
    not_before_ms: u64,
    /// When the transfer of the current snapshot first began.
    begun_ms: u64,
    /// Until then only the last donor is used, because it can resume. 0 until a transfer has made progress.
    resume_until_ms: u64,
}

impl Peers {
    /// Records that this node begins or finishes sending a snapshot.
    pub(in crate::replica) fn snapshot_sent(&mut self, link: LinkId, begins: bool) {
        let Some(session) = self.sessions.get_mut(&link) else { return };
        session.snapshots_sent = match begins {
            true => session.snapshots_sent.saturating_add(1),
            false => session.snapshots_sent.saturating_sub(1),
        };
    }

    /// Whether a snapshot is in transfer on a link. The link is then kept even if it is not planned: the receiver may
    /// be missing the record that plans it, and would lose its transfer repeatedly.
    pub(super) fn carries_snapshot(&self, link: LinkId) -> bool {
        let is_fetching = self.snapshots.fetching.is_some_and(|(on, _)| on == link);
        is_fetching || self.sessions.get(&link).is_some_and(|session| session.snapshots_sent > 0)
    }

    /// An earlier process fetched a complete snapshot. No other is fetched until that one is merged.
    pub(in crate::replica) fn snapshot_held(&mut self, from: u32) {
        self.snapshots.fetching = Some((NO_LINK, from));
    }

    /// The alarm that a node needs a snapshot and cannot fetch one.
    pub(in crate::replica) fn snapshot_alarm(&self) -> Option<Event> {
        let Snapshots { unfed_since_ms, last_donor, failures, failure, .. } = &self.snapshots;
        let from = last_donor.filter(|_| unfed_since_ms.is_some() && *failures >= SNAPSHOT_FAILURES_ALARM)?;
        Some(Event::SnapshotFailed { from, reason: failure.clone(), failures: *failures })
    }
}

impl<S: Storage> Replica<S> {
    /// The member that a snapshot is being fetched from.
    pub fn fetches_snapshot_from(&self) -> Option<u32> {
        self.peers.snapshots.fetching.map(|(_, server_id)| server_id)
    }

    /// Requests a snapshot if other members have write sets that no link could feed for a while.
    pub(in crate::replica) fn fetch_when_unfed(&mut self, now: Now) {
        // The snapshot would use the disk space that the log and the checkpoints need.
        let Some(donor) = self.donor(now).filter(|_| !self.has_failed() && !self.is_full()) else {
            self.peers.snapshots.unfed_since_ms = None;
            return;
        };
        let since_ms = *self.peers.snapshots.unfed_since_ms.get_or_insert(now.mono_ms);
        // A member that still has the log may be about to be linked. That is unlikely where nothing was applied yet: such
        // a node has no list of members to dial, only the configured peers.
        let stall_ms = self.config.timings.feeds.feed_stall_ms;
        let is_new = self.frontier.heads.applied().is_empty();
        let delay_ms = if is_new { stall_ms / NEW_NODE_STALL_DIVISOR } else { stall_ms };
        let is_too_soon = now.mono_ms.saturating_sub(since_ms) < delay_ms;
        if is_too_soon || self.peers.snapshots.fetching.is_some() || now.mono_ms < self.peers.snapshots.not_before_ms {
            return;
        }
        let server_id = self.peers.sessions[&donor].server_id;
        if self.peers.snapshots.last_donor != Some(server_id) || self.peers.snapshots.resume_until_ms == 0 {
            self.peers.snapshots.begun_ms = now.mono_ms;
        }
        self.peers.snapshots.fetching = Some((donor, server_id));
        self.event(Event::SnapshotBegun { from: server_id });
        self.output(Output::FetchSnapshot(donor));
    }

    /// Chooses the donor among the peers whose log is missing an origin that no other peer can feed either. It prefers
    /// the previous donor while retries are worthwhile, and otherwise the peer that has the most.
    fn donor(&self, now: Now) -> Option<LinkId> {
        let unfed = self.unfed_origins();
        let applied = self.frontier.heads.applied();
        let candidates = self.peers.established().filter(|(_, session)| {
            let cannot_feed =
                |origin: &Origin| session.is_missing_log_of(*origin) && session.has_more_of(*origin, applied);
            session.version >= PeerVersion::V2 && unfed.iter().any(cannot_feed) && self.shares_history(session)
        });
        let resumes = self.peers.snapshots.last_donor.filter(|_| now.mono_ms < self.peers.snapshots.resume_until_ms);
        let candidates = candidates.filter(|(_, session)| resumes.is_none_or(|donor| donor == session.server_id));
        let rank = |session: &PeerSession| {
            let has = session.heartbeat.as_ref().map_or(0, |heartbeat| missing(applied, &heartbeat.applied));
            let is_last = self.peers.snapshots.last_donor == Some(session.server_id);
            let retries_last = !self.peers.snapshots.failures.is_multiple_of(SAME_DONOR_MAX);
            (is_last == retries_last, has)
        };
        candidates.max_by_key(|(_, session)| rank(session)).map(|(link, _)| link)
    }

    /// Whether there is no sign that the peer has a different history of an origin. A merge would mix the two histories
    /// irreversibly. A quarantine on either side does not show which node has which history, so a peer is skipped if
    /// both nodes have any write set of a quarantined origin.
    fn shares_history(&self, session: &PeerSession) -> bool {
        let (ours, Some(reported)) = (self.frontier.heads.applied(), &session.heartbeat) else { return false };
        let mut stopped = self.peers.paused.keys().chain(&reported.paused);
        !stopped.any(|origin| ours.seq(*origin) > 0 && reported.applied.seq(*origin) > 0)
    }

    /// The origins that only a snapshot can bring, if one is due or being fetched.
    pub(super) fn origins_in_snapshot(&self) -> Vec<Origin> {
        let is_expected = self.peers.snapshots.fetching.is_some() || self.peers.snapshots.unfed_since_ms.is_some();
        if is_expected { self.unfed_origins() } else { Vec::new() }
    }

    /// Origins of which linked members have more than this node, none of which can feed it.
    fn unfed_origins(&self) -> Vec<Origin> {
        let applied = self.frontier.heads.applied();
        let mut known = AppliedSet::new();
        for heartbeat in self.peers.established().filter_map(|(_, session)| session.heartbeat.as_ref()) {
            known.join(&heartbeat.applied.since(applied));
        }
        let own = self.writes.open_origin();
        let missing_origins =
            known.iter().map(|dot| dot.origin).filter(|o| Some(*o) != own && !self.peers.paused.contains_key(o));
        let fed = |origin: Origin| {
            self.peers.established().any(|(_, s)| s.has_more_of(origin, applied) && !s.refuses(origin))
        };
        missing_origins.filter(|origin| !fed(*origin)).collect()
    }

    /// A fetch has ended without a snapshot to merge: its link was lost, the donor gave up, or the disk could not store
    /// it.
    pub(in crate::replica) fn fetch_failed(&mut self, reason: String, now: Now) {
        let Some((_, server_id)) = self.peers.snapshots.fetching.take() else { return };
        self.peers.snapshots.last_donor = Some(server_id);
        let doubled = RETRY_STALLS << self.peers.snapshots.failures.min(8);
        self.peers.snapshots.failures += 1;
        self.peers.snapshots.failure.clone_from(&reason);
        let retry_ms = self.config.timings.feeds.feed_stall_ms.saturating_mul(doubled.min(RETRY_STALLS_MAX));
        self.peers.snapshots.not_before_ms = now.mono_ms.saturating_add(retry_ms);
        self.event(Event::SnapshotFailed { from: server_id, reason, failures: self.peers.snapshots.failures });
    }

    /// A transfer made progress before it ended, so earlier failures no longer count. The donor is awaited for as long
    /// as the transfer has taken, which is what starting over would cost.
    pub(in crate::replica) fn fetch_interrupted(&mut self, reason: String, now: Now) {
        let spent_ms = now.mono_ms.saturating_sub(self.peers.snapshots.begun_ms);
        self.peers.snapshots.resume_until_ms = now.mono_ms.saturating_add(spent_ms.min(DONOR_WAIT_MS_MAX));
        self.peers.snapshots.failures = 0;
        self.fetch_failed(reason, now);
    }

    /// Continues from `frontier`, the result of merging a snapshot with all of this node's records. Everything that was
    /// appended must be durable, and so must the merged state.
    ///
    /// # Errors
    /// When the system keyspace cannot be read.
    pub fn adopt(&mut self, frontier: Frontier, now: Now) -> Result<(), StorageError> {
        debug_assert!(self.durable.staged.is_empty(), "nothing is staged when a snapshot is adopted");
        let from = self.peers.snapshots.fetching.take().map(|(_, server_id)| server_id);
        self.peers.snapshots = Snapshots::default();
        let gained = frontier.heads.applied().since(self.frontier.heads.applied());
        self.counters.received += missing(self.frontier.heads.applied(), frontier.heads.applied());
        self.close_epoch_if_overtaken(frontier.heads.applied());
        if let Some(from) = from {
            self.note_losses(from, frontier.heads.applied(), now);
        }
        self.frontier = frontier;
        self.durable.position = self.storage.staged_end();
        self.durable.applied = self.frontier.heads.applied().clone();
        self.durable.digest = Some(self.frontier.digest.total());
        self.writes.recover_clock(&self.frontier, &self.config, now);
        gained.iter().for_each(|dot| self.writes.note_applied(dot));
        let before = self.catalog.clone();
        self.catalog = std::sync::Arc::new(before.reloaded(&self.storage.keyspace_records(KeyspaceId::SYSTEM)?));
        self.membership.note_catalog_change(before);
        self.follow_bases();
        self.event(Event::SnapshotJoined { from, origins: gained.len() });
        self.note_regained(now);
        self.peers.gossip.is_urgent = true;
        // Peers that subscribe to the gained origins learn that those write sets are not in the log.
        self.wake_feeds(&gained.iter().map(|dot| dot.origin).collect());
        self.resubscribe_to(&gained, now);
        self.take_waiting(now);
        self.replan(now);
        self.coordination.sweep.note_snapshot(&self.catalog);
        self.coordination.eviction.note_snapshot();
        // Any key may have changed.
        self.watches = Default::default();
        if !polyarch_crdt::seeded_bug("index-survives-snapshot") {
            self.indexes.clear();
        }
        self.advance_coordination(now);
        self.follow_catalog();
        self.plan_links(now);
        self.gossip(now);
        debug_assert_eq!(self.validate(), Ok(()));
        Ok(())
    }
}
