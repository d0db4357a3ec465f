//! What a node knows about one client's copy of live state.

mod limited;

use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_protocol::client::{Cursor, Refusal, StateCursor, StatePage, WatchRequest};
use polyarch_protocol::{KeyStep, KeyspaceId, Watcher};

use super::changed::{Cause, ChangedKeys};
use super::page::Draft;
use super::reader::KeyReader;
use super::schedule::Schedule;
use super::selection::Selection;
use super::sent::SentKeys;
use crate::service::Service;
use crate::tasks::long_work::work_on_log;
use crate::view::listeners::{Interest, Subscription};
use limited::Limited;

/// How often the keys of one page are read again while batches change them. Without a limit, a client would receive
/// nothing while a large set changes faster than it can be read.
const ROUNDS_MAX: usize = 64;

/// The differences between a client's copy and this node.
///
/// **Architecture Invariant:** a key that differs is in `draft` or `changed`, in the log after `watcher`, ahead of
/// `scan`, or has a deadline after `clock_ms`.
pub(in crate::service) struct Follower {
    /// The id of the last page that was sent.
    pub(super) last_page: Option<(u32, u64)>,
    keyspace: KeyspaceId,
    /// [`Selection::hash`] of the copy.
    selection: u64,
    phase: Phase,
    watcher: Watcher,
    subscription: Subscription,
    sent: SentKeys,
    limited: Option<Box<Limited>>,
    /// Whether the last poll of the log stopped before its end.
    is_behind: bool,
    changed: ChangedKeys,
    /// A page whose rendering is interrupted.
    draft: Option<Draft>,
    scan: Option<Scan>,
    schedule: Schedule,
    /// The time at which keys are read.
    clock_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The client must discard its copy.
    Reset,
    /// The copy is incomplete, so a page may have any part of the differences.
    Listing,
    /// The copy is complete, so the next page with keys must have all differences.
    Updating,
    /// The last page had a cursor.
    Synced,
}

/// A pass over the selected keys.
#[derive(Default)]
struct Scan {
    /// The index in [`Selection::granted`].
    prefix: usize,
    after: Option<Bytes>,
    /// If the client has the keys as of this time, the pass only looks for their later deadlines.
    known_at_ms: Option<u64>,
}

impl Scan {
    fn of_deadlines(known_at_ms: u64) -> Self {
        Self { known_at_ms: Some(known_at_ms), ..Self::default() }
    }
}

impl Follower {
    /// Begins with a listing. Its position in the log precedes the listing, so that no write is missed.
    pub(super) fn start(service: &Service, selection: &Selection) -> Result<Self, Refusal> {
        if let Some(limited) = Limited::of(selection) {
            // The expiry of one value can move any document among the first.
            let scan = selection.is_expiring().then(|| Scan::of_deadlines(selection.now_ms));
            return Ok(Self { limited: Some(limited), scan, ..Self::new(service, selection, None)? });
        }
        let sent = if selection.filter().is_some() { SentKeys::none() } else { SentKeys::default() };
        Ok(Self { sent, ..Self::new(service, selection, None)? })
    }

    /// Continues the copy at a cursor that this node has reached. Returns `None` if the copy is of another selection.
    pub(super) fn resume(service: &Service, selection: &Selection, cursor: &StateCursor) -> Option<Self> {
        // The cursor does not name the documents that were within a limit.
        if selection.limited.is_some() {
            return None;
        }
        let follower = Self::new(service, selection, Some(cursor.log().clone())).ok()?;
        let scan = selection.is_expiring().then(|| Scan::of_deadlines(cursor.clock_ms()));
        (cursor.selection() == selection.hash).then_some(Self { phase: Phase::Updating, scan, ..follower })
    }

    fn new(service: &Service, selection: &Selection, after: Option<Cursor>) -> Result<Self, Refusal> {
        let mut request = WatchRequest::default();
        request.keyspace = selection.found.keyspace.to_string();
        request.prefix = selection.prefix.clone();
        request.after = after;
        let implied = selection.filter().map(|filter| filter.implied().0);
        let interest = if selection.is_one_key {
            Interest::Key
        } else {
            implied.as_ref().map_or(Interest::All, Interest::Matching)
        };
        Ok(Self {
            last_page: None,
            keyspace: selection.found.keyspace,
            selection: selection.hash,
            phase: Phase::Reset,
            watcher: Watcher::new(&request, service.cluster_id, &selection.found.catalog, &selection.applied)?,
            subscription: service.view.listeners.subscribe(
                selection.found.keyspace,
                selection.found.kind,
                selection.granted.clone(),
                interest,
            ),
            sent: SentKeys::default(),
            limited: None,
            is_behind: false,
            changed: ChangedKeys::default(),
            draft: None,
            scan: Some(Scan::default()),
            schedule: Schedule::new(),
            clock_ms: selection.now_ms,
        })
    }

    pub(super) fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    /// Whether the copy can continue. After a correction of the clock, expired values may be visible again.
    pub(super) fn fits(&self, selection: &Selection) -> bool {
        self.selection == selection.hash && (self.clock_ms <= selection.now_ms || !selection.is_expiring())
    }

    /// Whether the log must be polled again before the next page.
    pub(super) fn is_catching_up(&self) -> bool {
        self.is_behind && !self.changed.is_full()
    }

    /// Whether the last page had a cursor.
    pub(super) fn is_synced(&self) -> bool {
        self.phase == Phase::Synced && self.draft.is_none()
    }

    /// Waits until the log may have a change of a selected key.
    pub(super) async fn changed(&mut self, advanced: &mut tokio::sync::watch::Receiver<u64>) {
        self.subscription.changed(&mut self.watcher, advanced).await;
    }

    /// How long the copy stays current if nothing is written.
    pub(super) fn idle_time(&self, now_ms: u64) -> Duration {
        if self.is_synced() && self.changed.is_empty() {
            Duration::from_millis(self.schedule.next_ms().saturating_sub(now_ms))
        } else {
            Duration::ZERO
        }
    }

    /// Collects the keys in the next part of the log. Returns those of write sets that have several.
    ///
    /// # Errors
    /// [`Refusal::WatchGap`] if the log is missing a write set.
    pub(super) fn poll_log(
        &mut self,
        service: &Service,
        selection: &Selection,
        applied: &AppliedSet,
    ) -> Result<Vec<Bytes>, Refusal> {
        let mut batched = Vec::new();
        if self.changed.is_full() {
            self.is_behind = true;
            return Ok(batched);
        }
        let log = &service.donor.log;
        let shared = service.view.listeners.log(log);
        self.subscription.skip(&mut self.watcher);
        let KeyStep { write_sets, has_more } = work_on_log(log, self.watcher.position(), || {
            self.watcher.poll_keys(&shared, selection.found.kind, applied)
        })?;
        self.is_behind = has_more;
        for mut keys in write_sets {
            keys.retain(|key| selection.contains(key));
            if keys.len() > 1 {
                batched.extend_from_slice(&keys);
            }
            keys.into_iter().for_each(|key| self.changed.insert(key, Cause::Changed));
        }
        Ok(batched)
    }

    /// Does a limited amount of work on the next page, and returns an empty page if nothing can be sent yet. It may block.
    ///
    /// # Errors
    /// [`Refusal::WatchGap`] if the log is missing a write set, or the differences of a complete copy do not fit in a
    /// page. The follower is then unusable.
    pub(super) fn next_page(&mut self, service: &Service, selection: &Selection) -> Result<StatePage, Refusal> {
        let reader = KeyReader::new(service, selection);
        let mut draft = match self.draft.take() {
            Some(draft) => draft,
            None => self.draft_page(&reader)?,
        };
        if draft.render(&reader, &mut self.sent, self.clock_ms)? {
            return Ok(draft.page);
        }
        Ok(self.draft.insert(draft).take_partial_page())
    }

    fn draft_page(&mut self, reader: &KeyReader<'_>) -> Result<Draft, Refusal> {
        let mut draft = Draft::default();
        draft.page.is_reset = self.phase == Phase::Reset;
        let is_listing = matches!(self.phase, Phase::Reset | Phase::Listing);
        draft.is_listing = is_listing;
        self.advance_clock(reader.selection.now_ms);
        self.phase = if is_listing { Phase::Listing } else { Phase::Updating };
        if !self.changed.is_full() {
            self.scan_keys(reader)?;
        }
        if let Some(mut limited) = self.limited.take() {
            self.draft_limited(reader, &mut limited, &mut draft)?;
            self.limited = Some(limited);
            return Ok(draft);
        }
        if !is_listing && self.scan.is_some() {
            return if self.changed.is_full() { Err(Refusal::WatchGap) } else { Ok(draft) };
        }
        draft.page.cursor = self.fetch_changed(reader, &mut draft)?;
        if draft.page.cursor.is_some() {
            self.phase = Phase::Synced;
        } else if !is_listing {
            return Err(Refusal::WatchGap);
        }
        Ok(draft)
    }

    /// Beyond the schedule, a scan must find the deadlines. The clock waits for the page of each such scan, so that the
    /// client receives pages however fast keys expire.
    fn advance_clock(&mut self, now_ms: u64) {
        if self.schedule.covers(now_ms) {
            self.clock_ms = now_ms;
            while let Some(key) = self.schedule.pop_due(now_ms) {
                self.changed.insert(key, Cause::Changed);
            }
        } else if self.phase == Phase::Synced {
            self.scan = Some(Scan::of_deadlines(self.clock_ms));
            self.schedule = Schedule::new();
            self.clock_ms = now_ms;
        }
    }

    /// Runs one step of the scan.
    fn scan_keys(&mut self, reader: &KeyReader<'_>) -> Result<(), Refusal> {
        let granted = &reader.selection.granted;
        let Some(mut scan) = self.scan.take().filter(|scan| scan.prefix < granted.len()) else { return Ok(()) };
        let (keys, has_more) = reader.keys(&granted[scan.prefix], scan.after.as_deref())?;
        scan.after = keys.last().filter(|_| has_more).cloned();
        scan.prefix += usize::from(scan.after.is_none());
        for key in keys {
            match scan.known_at_ms.map(|known_at_ms| reader.next_deadline(&key, known_at_ms)).transpose()? {
                None => self.changed.insert(key, Cause::Listed),
                Some(deadline_ms) if deadline_ms <= self.clock_ms => self.changed.insert(key, Cause::Changed),
                Some(deadline_ms) => self.schedule.set(&key, deadline_ms),
            }
        }
        self.scan = (scan.prefix < granted.len()).then_some(scan);
        Ok(())
    }

    /// Reads changed keys, and returns the cursor of the copy if none remains.
    ///
    /// The store has no snapshots, so the reads can see a part of a batch that is published meanwhile. The log shows such
    /// a batch afterwards, and all its keys are then read again.
    fn fetch_changed(&mut self, reader: &KeyReader<'_>, draft: &mut Draft) -> Result<Option<StateCursor>, Refusal> {
        for round in 1..=ROUNDS_MAX {
            while !draft.is_full()
                && let Some((key, cause)) = self.changed.pop()
            {
                let (fetched, deadline_ms) = reader.fetch(&key, self.clock_ms)?;
                self.schedule.set(&key, deadline_ms);
                draft.insert(key, fetched, cause);
            }
            if !self.changed.is_empty() || self.scan.is_some() {
                break;
            }
            let position = self.watcher.cursor();
            let was_behind = self.is_behind;
            let applied = reader.service.view.published().applied;
            let batched = self.poll_log(reader.service, reader.selection, &applied)?;
            let is_atomic = !batched.iter().any(|key| draft.contains(key));
            if !was_behind && !self.is_behind && (is_atomic || round == ROUNDS_MAX || draft.is_full()) {
                return Ok(Some(StateCursor::new(position, &applied, self.selection, self.clock_ms)));
            }
        }
        Ok(None)
    }
}
