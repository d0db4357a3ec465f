//! What a node knows about one client's copy of live state.

mod limited;

use std::mem::{replace, take};
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use polyarch_model::api::Refusal;
use polyarch_model::api::state::{PassPosition, StateCursor, StatePage, StatePosition};
use polyarch_model::api::watch::Cursor;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::watch::{KeyStep, Watcher};

use super::changed::{Cause, ChangedKeys};
use super::new_types::NewTypes;
use super::page::{Draft, PAGE_BYTES_MAX};
use super::pass::Pass;
use super::reader::KeyReader;
use super::scan::Scan;
use super::schedule::Schedule;
use super::selection::Selection;
use super::sent::SentKeys;
use crate::reads::Reads;
use crate::view::listeners::{Interest, Subscription};
use crate::view::work_on_log;
use limited::Limited;

/// How often the keys of one page are read again while batches change them. Without a limit, a client would receive
/// nothing while a large set changes faster than it can be read.
const ROUNDS_MAX: usize = 64;
/// The size of the first parts. Later ones have a quarter of what was sent, which is the most that a lost connection wastes.
const PART_BYTES_MIN: usize = 64 << 10;

/// The differences between a client's copy and this node.
///
/// **Architecture Invariant:** a key that differs is in `draft`, `pass` or `changed`, in the log after `watcher`, ahead of
/// `deadlines`, or has a deadline after `clock_ms`.
pub(crate) struct Follower {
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
    pass: Pass,
    /// The position in the log that the copy reaches with `pass`.
    pass_end: Cursor,
    /// The size of all drafts so far.
    drafted_bytes: usize,
    new_types: NewTypes,
    /// A search for the deadlines after `known_at_ms`.
    deadlines: Option<Scan>,
    /// The time up to which the copy reflects all deadlines.
    known_at_ms: u64,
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
    /// The copy is complete, so the next page with keys has all differences, unless the client accepts parts.
    Updating,
    /// The last page had a cursor.
    Synced,
}

impl Follower {
    /// Begins with a listing. Its position in the log precedes the listing, so that no write is missed.
    pub(super) fn start(reads: &Reads, selection: &Selection) -> Result<Self, Refusal> {
        if let Some(limited) = Limited::of(selection) {
            // The expiry of one value can move any document among the first.
            let deadlines = selection.is_expiring().then(Scan::default);
            return Ok(Self { limited: Some(limited), deadlines, ..Self::new(reads, selection, None)? });
        }
        let sent = if selection.filter().is_some() { SentKeys::none() } else { SentKeys::default() };
        Ok(Self { sent, pass: Pass::listing(), ..Self::new(reads, selection, None)? })
    }

    /// Continues the copy at a position that this node has reached. Returns `None` if the copy is of another selection.
    pub(super) fn resume(
        reads: &Reads,
        selection: &Selection,
        position: &StatePosition,
        is_complete: bool,
    ) -> Option<Self> {
        // The cursor does not name the documents that were within a limit.
        if selection.limited.is_some() {
            return None;
        }
        let mut follower = Self {
            selection: position.cursor.selection(),
            phase: if is_complete { Phase::Updating } else { Phase::Listing },
            deadlines: selection.is_expiring().then(Scan::default),
            known_at_ms: position.known_at_ms,
            ..Self::new(reads, selection, Some(position.cursor.log().clone())).ok()?
        };
        if let Some(pass) = &position.pass {
            follower.pass = Pass::resume(reads, selection, pass, follower.watcher.passed()).ok()?;
        }
        follower.adapt_to(selection).then_some(follower)
    }

    fn new(reads: &Reads, selection: &Selection, after: Option<Cursor>) -> Result<Self, Refusal> {
        let watcher = selection.watcher(reads, after)?;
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
            pass_end: watcher.cursor(),
            watcher,
            subscription: reads.view.listeners.subscribe(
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
            pass: Pass::default(),
            drafted_bytes: 0,
            new_types: NewTypes::default(),
            deadlines: None,
            known_at_ms: selection.now_ms,
            schedule: Schedule::new(),
            clock_ms: selection.now_ms,
        })
    }

    pub(super) fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    /// Returns whether the copy can continue. After a correction of the clock, expired values may be visible again.
    pub(super) fn adapt_to(&mut self, selection: &Selection) -> bool {
        let Some(typed) = selection.typed_since(replace(&mut self.selection, selection.hash)) else { return false };
        typed.into_iter().all(|pattern| self.new_types.add(pattern, selection))
            && (self.clock_ms <= selection.now_ms || !selection.is_expiring())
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
        if self.is_synced() && self.changed.is_empty() && self.new_types.is_empty() {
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
        reads: &Reads,
        selection: &Selection,
        applied: &AppliedSet,
    ) -> Result<Vec<Bytes>, Refusal> {
        let mut batched = Vec::new();
        if self.changed.is_full() {
            self.is_behind = true;
            return Ok(batched);
        }
        let log = &reads.log;
        let shared = reads.view.listeners.log(log);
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
    /// [`Refusal::WatchGap`] if the log is missing a write set, a new type affects the copy, or differences that must
    /// fit in a page do not. The follower is then unusable.
    pub(super) fn next_page(&mut self, reader: &KeyReader<'_>) -> Result<StatePage, Refusal> {
        let mut draft = match self.draft.take() {
            Some(draft) => draft,
            None if self.prepare(reader)? => self.draft_page(reader)?,
            None => return Ok(StatePage::default()),
        };
        if draft.render(reader, &mut self.sent, self.clock_ms)? {
            if draft.page.cursor.is_some() {
                self.known_at_ms = self.clock_ms;
            }
            return Ok(draft.page);
        }
        Ok(self.draft.insert(draft).take_partial_page())
    }

    /// Runs one step of the work that must precede any page. Returns whether none remains.
    fn prepare(&mut self, reader: &KeyReader<'_>) -> Result<bool, Refusal> {
        if let Some(from) = self.pass.replay(reader)? {
            *self = Self {
                phase: self.phase,
                new_types: take(&mut self.new_types),
                deadlines: self.deadlines.take(),
                known_at_ms: self.known_at_ms,
                ..Self::new(reader.reads, reader.selection, Some(from))?
            };
            return Ok(false);
        }
        if self.pass.is_replaying() {
            return Ok(false);
        }
        if !self.new_types.is_empty() {
            self.new_types.step(reader, |key| self.changed.contains(key) || self.pass.contains(key))?;
        }
        Ok(self.new_types.is_empty())
    }

    fn draft_page(&mut self, reader: &KeyReader<'_>) -> Result<Draft, Refusal> {
        let mut draft = Draft::default();
        draft.page.is_reset = self.phase == Phase::Reset;
        let is_listing = matches!(self.phase, Phase::Reset | Phase::Listing);
        draft.is_listing = is_listing;
        self.advance_clock(reader.selection.now_ms);
        self.phase = if is_listing { Phase::Listing } else { Phase::Updating };
        if !self.changed.is_full() {
            self.scan_deadlines(reader)?;
        }
        if let Some(mut limited) = self.limited.take() {
            self.draft_limited(reader, &mut limited, &mut draft)?;
            self.limited = Some(limited);
            return Ok(draft);
        }
        if self.deadlines.is_some() && self.pass.is_done() && !self.changed.is_full() {
            return Ok(draft);
        }
        let may_split = is_listing || reader.selection.is_in_parts;
        let part_bytes = (self.drafted_bytes / 4).clamp(PART_BYTES_MIN, PAGE_BYTES_MAX);
        let start = is_listing.then(|| (self.pass_end.clone(), self.pass.position()));
        self.pass.list(reader)?;
        draft.page.cursor =
            self.fetch_changed(reader, &mut draft, if may_split { part_bytes } else { PAGE_BYTES_MAX })?;
        self.drafted_bytes = self.drafted_bytes.saturating_add(draft.bytes());
        draft.start = start.map(|(end, pass)| self.position(reader, end, pass));
        if draft.page.cursor.is_some() {
            self.phase = Phase::Synced;
        } else if may_split {
            self.phase = Phase::Listing;
            draft.page.position = Some(self.position(reader, self.pass_end.clone(), self.pass.position()));
        } else {
            return Err(Refusal::WatchGap);
        }
        Ok(draft)
    }

    /// Call it after the reads, because it names the write sets that they may have seen.
    fn position(&self, reader: &KeyReader<'_>, end: Cursor, pass: Option<PassPosition>) -> StatePosition {
        let applied = reader.reads.view.published().applied;
        let mut position = StatePosition::from(StateCursor::new(end, &applied, self.selection, self.clock_ms));
        position.known_at_ms = self.known_at_ms;
        position.pass = pass;
        position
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
            self.deadlines = Some(Scan::default());
            self.schedule = Schedule::new();
            self.clock_ms = now_ms;
        }
    }

    /// Runs one step of the search for deadlines.
    fn scan_deadlines(&mut self, reader: &KeyReader<'_>) -> Result<(), Refusal> {
        let Some(scan) = &mut self.deadlines else { return Ok(()) };
        for key in scan.step(reader)? {
            match reader.next_deadline(&key, self.known_at_ms)? {
                deadline_ms if deadline_ms <= self.clock_ms => self.changed.insert(key, Cause::Changed),
                deadline_ms => self.schedule.set(&key, deadline_ms),
            }
        }
        self.deadlines.take_if(|scan| scan.is_done(reader.selection));
        Ok(())
    }

    /// Reads changed keys, and returns the cursor of the copy if none remains.
    ///
    /// The store has no snapshots, so the reads can see a part of a batch that is published meanwhile. The log shows such
    /// a batch afterwards, and all its keys are then read again.
    fn fetch_changed(
        &mut self,
        reader: &KeyReader<'_>,
        draft: &mut Draft,
        bytes_max: usize,
    ) -> Result<Option<StateCursor>, Refusal> {
        for round in 1..=ROUNDS_MAX {
            if self.pass.is_done() {
                let from = replace(&mut self.pass_end, self.watcher.cursor());
                self.pass = Pass::of_changes(from, take(&mut self.changed));
            }
            while draft.bytes() <= bytes_max
                && let Some((key, cause)) = self.pass.pop()
            {
                let (fetched, deadline_ms) = reader.fetch(&key, self.clock_ms)?;
                self.schedule.set(&key, deadline_ms);
                draft.insert(key, fetched, cause);
            }
            if !self.pass.is_done() || self.deadlines.is_some() {
                break;
            }
            if !self.changed.is_empty() {
                continue;
            }
            self.pass_end = self.watcher.cursor();
            let was_behind = self.is_behind;
            let applied = reader.reads.view.published().applied;
            let batched = self.poll_log(reader.reads, reader.selection, &applied)?;
            let is_atomic = !batched.iter().any(|key| draft.contains(key));
            if !was_behind && !self.is_behind && (is_atomic || round == ROUNDS_MAX || draft.is_full()) {
                return Ok(Some(StateCursor::new(self.pass_end.clone(), &applied, self.selection, self.clock_ms)));
            }
        }
        Ok(None)
    }
}
