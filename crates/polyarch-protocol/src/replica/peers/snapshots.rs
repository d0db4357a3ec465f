//! Snapshot fetching: timing, choice of the donor, retries and installation.
//!
//! The replica decides and the driver fetches. The driver stores the snapshot in files, and returns to the replica when
//! all of it is merged with this node's data ([`Replica::adopt`](crate::Replica::adopt)).
//!
//! A node with a full disk cannot reach the deletes that follow in its peers' logs. It therefore tries to fetch a
//! snapshot after 5 s, and then at doubling intervals of up to 10 minutes. The fetch succeeds once the cluster's data
//! fits twice into the node's free space. With `log_retention = "all"`, the node does not try.

use polyarch_crdt::{AppliedSet, Origin};
use polyarch_model::api::event::{Event, SNAPSHOT_FAILURES_ALARM};

use super::Peers;
use super::progress::missing;
use super::quarantine::Quarantine;
use super::sessions::{PeerSession, Sessions, established};
use crate::replica::Now;
use crate::replication::LinkId;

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

/// How long the disk must have been full before a fetch. The delay doubles with each failure.
const FULL_DELAY_MS_MIN: u64 = 5_000;
const FULL_DELAY_MS_MAX: u64 = 600_000;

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
    is_allowed_when_full: bool,
    /// While the disk is full, when the current delay began, and its length.
    full_delay_ms: Option<(u64, u64)>,
}

/// What the peers have, and what this node could take from them.
pub(super) struct Sources<'a> {
    pub(super) sessions: &'a Sessions,
    pub(super) quarantine: &'a Quarantine,
    /// The staged applied-set.
    pub(super) applied: &'a AppliedSet,
    pub(super) open_origin: Option<Origin>,
    /// Whether this node has no space for the next write set of any log.
    pub(super) is_too_full: bool,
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

impl Snapshots {
    /// The member that a snapshot is being fetched from.
    pub(super) fn donor(&self) -> Option<u32> {
        self.fetching.map(|(_, server_id)| server_id)
    }

    pub(super) fn allow_when_full(&mut self, is_allowed: bool) {
        self.is_allowed_when_full = is_allowed;
    }

    /// Whether a fetch may begin. On a full disk it succeeds only if much was deleted, so attempts are rare.
    pub(super) fn may_fetch(&mut self, is_full: bool, now: Now) -> bool {
        if !is_full {
            self.full_delay_ms = None;
            return true;
        }
        let (since_ms, delay_ms) = *self.full_delay_ms.get_or_insert((now.mono_ms, FULL_DELAY_MS_MIN));
        self.is_allowed_when_full && now.mono_ms >= since_ms + delay_ms
    }

    /// Whether a snapshot is due or being fetched.
    pub(super) fn is_expected(&self) -> bool {
        self.fetching.is_some() || self.unfed_since_ms.is_some()
    }

    /// Chooses the donor among the peers whose log is missing an origin that no other peer can feed either. It prefers
    /// the previous donor while retries are worthwhile, and otherwise the peer that has the most.
    pub(super) fn choose_donor(&self, sources: &Sources<'_>, now: Now) -> Option<(LinkId, u32)> {
        let unfed = sources.unfed_origins();
        let applied = sources.applied;
        let candidates = established(sources.sessions).filter(|(_, session)| {
            let cannot_feed = |origin: &Origin| {
                (sources.is_too_full || session.is_missing_log_of(*origin)) && session.has_more_of(*origin, applied)
            };
            unfed.iter().any(cannot_feed) && sources.shares_history(session)
        });
        let resumes = self.last_donor.filter(|_| now.mono_ms < self.resume_until_ms);
        let candidates = candidates.filter(|(_, session)| resumes.is_none_or(|donor| donor == session.server_id));
        let rank = |session: &PeerSession| {
            let has = session.heartbeat.as_ref().map_or(0, |heartbeat| missing(applied, &heartbeat.applied));
            let is_last = self.last_donor == Some(session.server_id);
            let retries_last = !self.failures.is_multiple_of(SAME_DONOR_MAX);
            (is_last == retries_last, has)
        };
        candidates.max_by_key(|(_, session)| rank(session)).map(|(link, session)| (link, session.server_id))
    }

    /// Begins a fetch once there has been a `donor` for a while, and returns that donor. `is_new`: whether this node
    /// has applied nothing yet.
    pub(super) fn begin_if_due(
        &mut self,
        donor: Option<(LinkId, u32)>,
        is_new: bool,
        stall_ms: u64,
        now: Now,
    ) -> Option<(LinkId, u32)> {
        let Some((_, server_id)) = donor else {
            self.unfed_since_ms = None;
            return None;
        };
        let since_ms = *self.unfed_since_ms.get_or_insert(now.mono_ms);
        // A member that still has the log may be about to be linked. That is unlikely where nothing was applied yet: such
        // a node has no list of members to dial, only the configured peers.
        let delay_ms = if is_new { stall_ms / NEW_NODE_STALL_DIVISOR } else { stall_ms };
        let is_too_soon = now.mono_ms.saturating_sub(since_ms) < delay_ms;
        if is_too_soon || self.fetching.is_some() || now.mono_ms < self.not_before_ms {
            return None;
        }
        if self.last_donor != Some(server_id) || self.resume_until_ms == 0 {
            self.begun_ms = now.mono_ms;
        }
        self.fetching = donor;
        donor
    }

    /// A fetch has ended without a snapshot to merge: its link was lost, the donor gave up, or the disk could not store
    /// it.
    pub(super) fn fail(&mut self, reason: String, stall_ms: u64, now: Now) -> Option<Event> {
        let (_, server_id) = self.fetching.take()?;
        self.last_donor = Some(server_id);
        let doubled = RETRY_STALLS << self.failures.min(8);
        self.failures += 1;
        if let Some((_, delay_ms)) = self.full_delay_ms {
            self.full_delay_ms = Some((now.mono_ms, FULL_DELAY_MS_MAX.min(2 * delay_ms)));
        }
        self.failure.clone_from(&reason);
        let retry_ms = stall_ms.saturating_mul(doubled.min(RETRY_STALLS_MAX));
        self.not_before_ms = now.mono_ms.saturating_add(retry_ms);
        Some(Event::SnapshotFailed { from: server_id, reason, failures: self.failures })
    }

    /// A transfer made progress before it ended, so earlier failures no longer count. The donor is awaited for as long
    /// as the transfer has taken, which is what starting over would cost.
    pub(super) fn note_interruption(&mut self, now: Now) {
        let spent_ms = now.mono_ms.saturating_sub(self.begun_ms);
        self.resume_until_ms = now.mono_ms.saturating_add(spent_ms.min(DONOR_WAIT_MS_MAX));
        self.failures = 0;
    }

    /// A snapshot was merged, so nothing of earlier attempts counts. Returns its donor.
    pub(super) fn finish(&mut self) -> Option<u32> {
        let fresh = Self { is_allowed_when_full: self.is_allowed_when_full, ..Self::default() };
        std::mem::replace(self, fresh).donor()
    }

    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.failures > 0 && self.last_donor.is_none() {
            return Err("a snapshot has failed without a donor");
        }
        Ok(())
    }
}

impl Sources<'_> {
    /// Whether there is no sign that the peer has a different history of an origin. A merge would mix the two histories
    /// irreversibly. A quarantine on either side does not show which node has which history, so a peer is skipped if
    /// both nodes have any write set of a quarantined origin.
    fn shares_history(&self, session: &PeerSession) -> bool {
        let (ours, Some(reported)) = (self.applied, &session.heartbeat) else { return false };
        let mut stopped = self.quarantine.origins().chain(reported.paused.iter().copied());
        !stopped.any(|origin| ours.seq(origin) > 0 && reported.applied.seq(origin) > 0)
    }

    /// Origins of which linked members have more than this node, none of which can feed it.
    pub(super) fn unfed_origins(&self) -> Vec<Origin> {
        let applied = self.applied;
        let mut known = AppliedSet::new();
        for (_, session) in established(self.sessions) {
            known.join(&session.ahead.since(applied));
        }
        let own = self.open_origin;
        let missing_origins =
            known.iter().map(|dot| dot.origin).filter(|o| Some(*o) != own && !self.quarantine.contains(*o));
        let fed = |origin: Origin| {
            established(self.sessions).any(|(_, s)| s.has_more_of(origin, applied) && !s.refuses(origin))
        };
        missing_origins.filter(|origin| self.is_too_full || !fed(*origin)).collect()
    }
}
