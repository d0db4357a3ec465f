//! The sending side of a feed.
//!
//! A [`Feed`] scans a node's log from the last seek point (mark) that the receiver is known to include, and selects the
//! subscribed write sets. Catch-up and live replication are the same scan at different positions. A feed runs
//! concurrently with the replica, reads only durable data, and stores only its position, so a slow receiver costs no
//! memory.
//!
//! At the end of the receiver's history of an origin, both nodes must have the same chain hash. The feed computes its
//! own hash from the seek point and the frames that it skips, compares the two, and refuses a forked origin. A refusal
//! affects only that origin; the others continue.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, Origin, seeded_bug};
use polyarch_model::limits::wire;
use polyarch_model::model::chain::{ChainHead, ChainHeads};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogPosition, LogReadError, LogSource};

use crate::replication::peer::{FeedGroup, Refuse, RefuseReason, Subscribe};

/// Serves one subscription from a log.
#[derive(Debug)]
pub struct Feed {
    subscription: u64,
    wanted: BTreeMap<Origin, Wanted>,
    next: Option<LogPosition>,
}

/// Origins to add to a running [`Feed`], from their first write sets.
#[derive(Debug)]
pub struct FeedExtension {
    pub(crate) origins: Vec<Origin>,
    /// A log position before those write sets, if one is known.
    pub(crate) from: Option<LogPosition>,
}

#[derive(Debug)]
enum Wanted {
    /// The receiver's head, and this node's head at the current log position.
    Skipping { theirs: ChainHead, ours: ChainHead },
    /// The receiver's history matches this node's so far, and this seq is due next.
    Serving { next_seq: u64 },
}

/// What a feed does next.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum FeedStep {
    /// Send this.
    Group(FeedGroup),
    /// Notify the receiver that these origins are not fed; the others continue.
    Refused(Vec<Refuse>),
    /// The batch had no subscribed write set: poll again.
    Again,
    /// Everything durable was sent: poll again when more is durable.
    Idle,
}

impl Feed {
    /// A feed that serves `subscribe`.
    pub fn new(subscribe: Subscribe) -> Self {
        let wanted = subscribe
            .origins
            .into_iter()
            .map(|(origin, theirs)| (origin, Wanted::Skipping { theirs, ours: ChainHead::NONE }));
        Self { subscription: subscribe.subscription, wanted: wanted.collect(), next: None }
    }

    /// Adds origins. The feed returns to their first write sets, and skips what it has already sent.
    pub fn extend(&mut self, extension: FeedExtension) {
        self.next = self.next.min(extension.from);
        for origin in extension.origins {
            self.wanted.entry(origin).or_insert(Wanted::Serving { next_seq: 1 });
        }
    }

    /// Where the next step reads the log, unless it has to seek.
    pub fn position(&self) -> Option<LogPosition> {
        self.next
    }

    /// Reads about `bytes_max` of the log and returns the next step.
    pub fn poll(&mut self, log: &impl LogSource, bytes_max: usize) -> FeedStep {
        if self.wanted.is_empty() {
            return FeedStep::Idle;
        }
        let Some(from) = self.next.or_else(|| self.begin(log)) else {
            return self.refuse_removed(log);
        };
        let forked = self.refuse_forked();
        if !forked.is_empty() {
            return FeedStep::Refused(forked);
        }
        let batch = match log.read(from, bytes_max.min(wire::FEED_GROUP_BYTES_MAX)) {
            Ok(batch) => batch,
            Err(LogReadError::Removed(_)) => {
                // The log at this position was removed while the feed ran. Seek again from a remaining seek point.
                self.next = None;
                return FeedStep::Again;
            }
            Err(_) => return self.refuse_all(RefuseReason::LogUnreadable),
        };
        let at_end = batch.next == from;
        self.next = Some(batch.next);
        self.pick(batch.write_sets, batch.joined.as_deref(), at_end)
    }

    fn begin(&mut self, log: &impl LogSource) -> Option<LogPosition> {
        let reached =
            |heads: &ChainHeads| self.wanted.iter().all(|(origin, wanted)| wanted.is_reached(heads.head(*origin)));
        let mark = log.last_mark(&reached)?;
        for (origin, wanted) in &mut self.wanted {
            if let Wanted::Skipping { ours, .. } = wanted {
                *ours = mark.heads.head(*origin);
            }
        }
        self.next = Some(mark.position);
        self.next
    }

    /// Rejects the origins whose requested write sets were pruned from the log.
    fn refuse_removed(&mut self, log: &impl LogSource) -> FeedStep {
        let is_removed = |origin: Origin, wanted: &Wanted| {
            log.last_mark(&|heads: &ChainHeads| wanted.is_reached(heads.head(origin))).is_none()
        };
        let removed: Vec<Origin> = self.wanted.iter().filter(|(o, w)| is_removed(**o, w)).map(|(o, _)| *o).collect();
        match removed.is_empty() {
            // The log reaches back far enough for each origin but not for all together, so its seek points are out of
            // order.
            true => self.refuse_all(RefuseReason::LogUnreadable),
            false => FeedStep::Refused(
                removed.into_iter().map(|origin| self.refuse(origin, RefuseReason::LogRemoved)).collect(),
            ),
        }
    }

    /// Rejects the origins whose chain hash at the receiver's head differs from the receiver's.
    fn refuse_forked(&mut self) -> Vec<Refuse> {
        let forked: Vec<(Origin, RefuseReason)> =
            self.wanted.iter().filter_map(|(o, w)| Some((*o, w.fork(*o)?))).collect();
        forked.into_iter().map(|(origin, reason)| self.refuse(origin, reason)).collect()
    }

    fn refuse(&mut self, origin: Origin, reason: RefuseReason) -> Refuse {
        self.wanted.remove(&origin);
        Refuse { subscription: self.subscription, origin, reason }
    }

    fn pick(&mut self, write_sets: Vec<Bytes>, joined: Option<&ChainHeads>, at_end: bool) -> FeedStep {
        let mut group = FeedGroup { subscription: self.subscription, write_sets: Vec::new() };
        let mut refused = Vec::new();
        for bytes in write_sets {
            let Ok(dot) = WriteSet::peek_dot(&bytes) else {
                return self.refuse_all(RefuseReason::LogUnreadable);
            };
            let Some(wanted) = self.wanted.get_mut(&dot.origin) else { continue };
            match wanted.take(dot, &bytes) {
                Ok(true) => group.write_sets.push(bytes),
                Ok(false) => {}
                Err(reason) => refused.push(self.refuse(dot.origin, reason)),
            }
        }
        for origin in joined
            .filter(|_| !seeded_bug("feeds-across-a-join"))
            .map_or_else(Vec::new, |heads| self.origins_in_gap(heads))
        {
            refused.push(self.refuse(origin, RefuseReason::LogRemoved));
        }
        match (refused.is_empty(), group.write_sets.is_empty(), at_end) {
            (false, _, _) => {
                // The write sets that were selected together with the refusal are selected again, so that none is lost.
                self.unpick(&group);
                FeedStep::Refused(refused)
            }
            (true, false, _) => FeedStep::Group(group),
            (true, true, true) => FeedStep::Idle,
            (true, true, false) => FeedStep::Again,
        }
    }

    /// The origins whose next due write set is in `heads`, with which the log continues. A merged snapshot brought that
    /// write set, so it is never in the log.
    fn origins_in_gap(&self, heads: &ChainHeads) -> Vec<Origin> {
        let is_due = |origin: Origin, wanted: &Wanted| wanted.due() <= heads.head(origin).seq;
        self.wanted.iter().filter(|(origin, wanted)| is_due(**origin, wanted)).map(|(origin, _)| *origin).collect()
    }

    /// Undoes the selection of a group, so that the scan restarts before it.
    fn unpick(&mut self, group: &FeedGroup) {
        for bytes in &group.write_sets {
            let Ok(dot) = WriteSet::peek_dot(bytes) else { continue };
            if let Some(Wanted::Serving { next_seq }) = self.wanted.get_mut(&dot.origin) {
                *next_seq = (*next_seq).min(dot.seq);
            }
        }
        self.next = None;
    }

    fn refuse_all(&mut self, reason: RefuseReason) -> FeedStep {
        // An empty feed stays idle until the receiver subscribes again.
        let origins: Vec<Origin> = self.wanted.keys().copied().collect();
        FeedStep::Refused(origins.into_iter().map(|origin| self.refuse(origin, reason)).collect())
    }
}

impl Wanted {
    /// Whether no due write set precedes the point at which this node's chain has this head.
    fn is_reached(&self, head: ChainHead) -> bool {
        match self {
            Self::Skipping { theirs, .. } => head.seq <= theirs.seq,
            Self::Serving { next_seq } => head.seq < *next_seq,
        }
    }

    /// The next seq that the receiver is missing.
    fn due(&self) -> u64 {
        match self {
            Self::Skipping { theirs, .. } => theirs.seq.saturating_add(1),
            Self::Serving { next_seq } => *next_seq,
        }
    }

    /// Whether the histories differ, once this node's hash at the receiver's head is known.
    fn fork(&self, origin: Origin) -> Option<RefuseReason> {
        match self {
            Self::Skipping { theirs, ours } if ours.seq == theirs.seq && theirs.seq > 0 && ours.hash != theirs.hash => {
                Some(RefuseReason::Fork(Dot::new(origin, theirs.seq)))
            }
            _ => None,
        }
    }

    /// Whether the write set is due now. It is skipped while the receiver has it.
    fn take(&mut self, dot: Dot, bytes: &[u8]) -> Result<bool, RefuseReason> {
        if let Self::Skipping { theirs, ours } = self {
            if dot.seq <= theirs.seq {
                if dot.seq == ours.seq + 1 {
                    *ours = ChainHead { seq: dot.seq, hash: ours.hash.extended(bytes) };
                }
                return self.fork(dot.origin).map_or(Ok(false), Err);
            }
            *self = Self::Serving { next_seq: theirs.seq + 1 };
        }
        let Self::Serving { next_seq } = self else { return Ok(false) };
        match dot.seq.cmp(next_seq) {
            std::cmp::Ordering::Less => Ok(false),
            std::cmp::Ordering::Equal => {
                *next_seq += 1;
                Ok(true)
            }
            // The log has a gap.
            std::cmp::Ordering::Greater => Err(RefuseReason::LogRemoved),
        }
    }
}
