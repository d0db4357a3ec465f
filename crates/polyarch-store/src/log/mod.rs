//! The write-ahead log: write sets in local apply order. It is the source of truth, and replication reads from it.
//!
//! One appender, [`Log`], *stages* frames in memory and makes all of them *durable* with one write and one `fdatasync`
//! ([`Log::sync`]). Any number of [`LogReader`]s see the durable part. The layout is described in `log/format.rs`.
//!
//! # Recovery
//!
//! The pages of one group reach the disk in any order, so recovery truncates the log at the first invalid frame. If
//! there is evidence that this position was once synced, the log is damaged instead and does not open. The evidence can
//! be a later segment, because a segment begins only after all earlier data is synced; a later frame, which contains
//! the last position known synced when it was staged; or the checkpoint. Then, before [`Log::open`] returns:
//!
//! 1. a last segment without a header, which a power failure interrupted, is removed;
//! 2. the data after the last position known synced is rewritten in place, the data after the log's end is overwritten
//!    with zeros, and both are synced, because after a kill or a failed sync the page cache can hold clean pages that
//!    are not on disk (Rebello et al., *Can Applications Recover from fsync Failures?*, 2020);
//! 3. the directory is synced.
//!
//! # A full disk
//!
//! [`Log::append`] allocates disk space before it stages a frame, so a full disk rejects new writes
//! ([`LogError::Full`]) and puts no data at risk. A sync overwrites zeros and creates no file. The file of the next
//! segment is also created in advance, and has no header until all earlier data is synced. There is at most one such
//! file; otherwise recovery could not distinguish a lost segment from one that never existed.
//!
//! (A copy-on-write file system, such as btrfs or ZFS, can still run out of space when zeros are overwritten. The sync
//! then fails like any other.)
//!
//! The number of a segment that never held a durable frame is reused once its file is durably removed. No position in
//! it can be known outside the log, and its blocks cannot reappear: the file of that name is new, and every byte that
//! is read from it was written to the new file, if only as a zero. The numbers of segments that were removed as no
//! longer needed are never reused, because a later segment always exists.
//!
//! **Architecture Invariant:** the log has no thread, clock or randomness, and it does not interpret write sets.

mod check;
pub(crate) mod check_thread;
mod config;
mod current_segment;
mod error;
mod format;
mod inspect;
mod reader;
mod recovery;
mod salvage;
mod scan;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::seeded_bug;
use polyarch_model::cluster::bases::Bases;
use polyarch_model::limits::wire;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::{LogPosition, LogReadError};

pub use check::{LogCheck, LogChecked};
#[cfg(feature = "seeded-bugs")]
pub use config::LogBugs;
pub use config::LogConfig;
pub use error::{Damage, LogError};
pub use inspect::{Inspected, LogInspection};
pub use reader::LogReader;
pub use recovery::Recovery;
pub(crate) use recovery::{Survey, check_begins};
pub use salvage::{LogSalvaged, salvage};

use crate::files::{Directory, Files, LogFile};
use current_segment::CurrentSegment;
use format::{SegmentHeader, encode_frame, frame_bytes, segment_name};
use reader::{Mark, Published, PublishedSegment};
use scan::Segment;

/// A staging buffer that has grown beyond this is freed after its sync.
const STAGING_BYTES_KEPT: usize = 4 << 20;
/// A full log accepts writes again once there is space for this many steps of [`LogConfig::allocate_bytes`].
const SPARE_STEPS: u64 = 4;

/// The single appender of a log.
#[derive(Debug)]
pub struct Log<F: Files> {
    files: F,
    config: LogConfig,
    /// The last segment on disk.
    current: CurrentSegment<F::File>,
    /// The file of the following segment, which has no header yet.
    next: Option<CurrentSegment<F::File>>,
    /// The groups that the next sync makes visible, in segment order.
    staged: Vec<StagedGroup>,
    /// How many of them are on the disk already: see [`Self::make_next`].
    written: usize,
    /// The seek points within `staged`.
    staged_marks: Vec<Mark>,
    /// Where the next frame goes, and its link.
    end: LogPosition,
    link: u32,
    durable_end: LogPosition,
    salt: u32,
    /// The bytes since the last seek point.
    unmarked_bytes: u64,
    /// The failure after which the log accepts no more writes.
    poison: Option<String>,
    /// The segments that opening the log did not read, and the one after them, for the background check.
    unread: Vec<Segment>,
    published: Arc<Mutex<Published>>,
}

/// Consecutive bytes of one segment that wait for the sync.
#[derive(Debug, Default)]
struct StagedGroup {
    /// The offset in the segment.
    offset: u64,
    bytes: Vec<u8>,
    /// The segment's description for readers, if the bytes begin a segment with its header.
    begins: Option<PublishedSegment>,
}

/// A retained segment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentSummary {
    /// Its number.
    pub number: u64,
    /// The position of its first frame.
    pub start: LogPosition,
    /// Where its last durable frame ends.
    pub end: LogPosition,
    /// The chain heads of all write sets before the segment.
    pub heads: Arc<ChainHeads>,
}

/// A snapshot gap: a position at which a snapshot was merged, which brought write sets that the log does not contain.
///
/// Two segments represent a gap: an empty one whose header has the chain heads of the preceding log, and the next one,
/// whose header has different heads.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogBoundary {
    /// The position at which the log continues.
    pub position: LogPosition,
    /// The chain heads that the log reaches before the gap, starting from the previous gap.
    pub before: Arc<ChainHeads>,
    /// The chain heads after the gap. The write sets between the two are not in the log.
    pub heads: Arc<ChainHeads>,
}

impl Log<Directory> {
    /// The modification time of a segment's file.
    pub(crate) fn modified(&self, number: u64) -> io::Result<SystemTime> {
        self.files.modified(&segment_name(number))
    }
}

impl<F: Files> Log<F> {
    /// Opens the log in a directory, and creates one if there is none. `known_synced` is a position that the
    /// checkpoint, which is outside the log, records as durable.
    ///
    /// When this returns, the entire log is durable. Segments before the one that holds `known_synced` are not read
    /// beyond their headers; [`Log::check`] and [`LogInspection`] read them.
    ///
    /// # Errors
    /// If the log is damaged, truncated or of a newer version; nothing was changed. If the disk fails; the log can be
    /// opened again.
    pub fn open(files: F, config: LogConfig, known_synced: Option<LogPosition>) -> Result<(Self, Recovery), LogError> {
        Survey::new(files, config, known_synced)?.resume()
    }

    /// Creates a log in an empty directory, as if earlier segments that ended at `previous` with the chain heads
    /// `heads` had been removed as no longer needed.
    ///
    /// # Errors
    /// When the disk fails or is full, or the chain heads are too large.
    pub(crate) fn begin_after(
        files: F,
        config: LogConfig,
        previous: LogPosition,
        heads: &ChainHeads,
    ) -> Result<Self, LogError> {
        Ok(recovery::begin_after(files, config.validated(), previous, heads, false)?.0)
    }

    /// Stages a write set at the end of the log, and returns the position of its end. It is durable once
    /// [`durable_end`](Self::durable_end) reaches that position. `before` is the chain heads of all earlier write sets;
    /// it is copied only if a segment or a seek point begins here.
    ///
    /// # Errors
    /// If the disk is full or the length is invalid; nothing was changed. If the log has failed, now or earlier; that
    /// error is permanent.
    pub fn append(&mut self, write_set: &[u8], before: &ChainHeads) -> Result<LogPosition, LogError> {
        self.check_poison()?;
        if write_set.is_empty() || write_set.len() > wire::LARGE_WRITE_SET_BYTES_MAX {
            return Err(LogError::WriteSetLength { len: write_set.len(), max: wire::LARGE_WRITE_SET_BYTES_MAX });
        }
        let bytes = frame_bytes(write_set.len());
        match self.reserve_space(bytes, before)? {
            Some((header, header_bytes)) => self.begin_segment(&header, header_bytes, before),
            None if self.unmarked_bytes >= self.config.mark_bytes => self.stage_mark(before, false),
            None => {}
        }
        let (at, synced, link, salt) = (self.end, self.durable_end, self.link, self.salt);
        self.link = encode_frame(&mut self.group().bytes, write_set, at, synced, link, salt);
        self.end.offset += bytes;
        self.unmarked_bytes += bytes;
        Ok(self.end)
    }

    /// Tries to allocate space for a write set of this size, and returns whether it succeeded. It requires a margin, so
    /// that a full log does not resume only briefly. `before` is the chain heads of all write sets so far.
    ///
    /// # Errors
    /// If the log has failed, now or earlier. The error is permanent.
    pub fn has_room(&mut self, write_set_bytes: usize, before: &ChainHeads) -> Result<bool, LogError> {
        self.check_poison()?;
        // Space that was allocated under a smaller reserve does not count.
        if self.files.free_bytes().is_some_and(|free| free < self.config.reserve_bytes) {
            return Ok(false);
        }
        let bytes = frame_bytes(write_set_bytes).max(self.spare_bytes());
        match self.reserve_space(bytes, before) {
            Ok(_) => Ok(true),
            Err(LogError::Full { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Changes [`LogConfig::reserve_bytes`].
    pub(crate) fn set_reserve_bytes(&mut self, bytes: u64) {
        self.config.reserve_bytes = bytes;
    }

    /// Where the last staged frame ends.
    pub fn staged_end(&self) -> LogPosition {
        self.end
    }

    /// Where the last durable frame ends.
    pub fn durable_end(&self) -> LogPosition {
        self.durable_end
    }

    /// Makes all staged frames durable and visible to readers, and returns the durable end. It costs one write and one
    /// `fdatasync`. Each new segment adds the same again and a sync of the directory. It costs nothing if nothing is
    /// staged.
    ///
    /// # Errors
    /// If a write or sync fails. It is then unknown whether the staged frames are on disk, and the log accepts no more
    /// writes.
    pub fn sync(&mut self) -> Result<LogPosition, LogError> {
        self.check_poison()?;
        if self.end == self.durable_end {
            return Ok(self.durable_end);
        }
        if let Err(error) = self.write_staged()
            && !seeded_bug("failed-sync-is-good")
        {
            self.poison = Some(error.to_string());
            return Err(error);
        }
        let mut staged = std::mem::take(&mut self.staged);
        self.written = 0;
        self.publish(&staged);
        // The last buffer is reused, so a steady load allocates nothing for staging.
        if let Some(mut group) = staged.pop()
            && group.bytes.capacity() <= STAGING_BYTES_KEPT
        {
            group.bytes.clear();
            self.staged.push(StagedGroup { offset: self.end.offset, bytes: group.bytes, begins: None });
        }
        Ok(self.durable_end)
    }

    /// Calls `f` with each durable frame from `from` on, with the position where it ends. `0:0` is the beginning of a
    /// log that still has its first segment.
    ///
    /// # Errors
    /// When that part of the log is removed, damaged or unreadable, or `f` fails.
    pub fn replay<E: From<LogReadError>>(
        &self,
        from: LogPosition,
        f: impl FnMut(LogPosition, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        self.reader().for_each(from, f)
    }

    /// Removes each segment that ends at or before `keep`, oldest first, and returns their numbers. The last segment
    /// always stays. A reader that is still in a removed segment gets an error that reports the removal.
    ///
    /// # Errors
    /// If a file cannot be removed durably. The log then accepts no more writes. After it is reopened, it either still
    /// has that segment or begins after it.
    pub fn remove_segments_before(&mut self, keep: LogPosition) -> Result<Vec<u64>, LogError> {
        self.check_poison()?;
        let mut removed = Vec::new();
        while let Some(number) = self.removable_segment(keep) {
            // Update the readers first, so that they do not mistake a missing file for damage.
            self.published.lock().forget_first_segment();
            self.remove_segment(number).inspect_err(|error| self.poison = Some(error.to_string()))?;
            removed.push(number);
        }
        Ok(removed)
    }

    /// The first segment that remains after removing those that end at or before `keep`; `None` if none would be
    /// removed.
    pub(crate) fn first_kept(&self, keep: LogPosition) -> Option<u64> {
        let published = self.published.lock();
        let goes = |segment: &&PublishedSegment| LogPosition { segment: segment.number, offset: segment.end } <= keep;
        let removed = published.segments.iter().take(published.segments.len() - 1).take_while(goes).count();
        (removed > 0).then(|| published.segments[removed].number)
    }

    /// Rejects all further writes, with this cause.
    pub(crate) fn poison(&mut self, cause: String) {
        self.poison = Some(cause);
    }

    /// The check of the segments that opening the log did not read. A second call returns an empty check.
    pub fn check(&mut self) -> LogCheck<F> {
        let segments = std::mem::take(&mut self.unread);
        LogCheck::new(self.files.clone(), segments, self.salt, Arc::clone(&self.published))
    }

    /// The retained segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentSummary> {
        let published = self.published.lock();
        let starts = published.marks.iter().filter(|mark| mark.segment_start);
        let summary = |(segment, mark): (&PublishedSegment, &Mark)| SegmentSummary {
            number: segment.number,
            start: mark.position,
            end: LogPosition { segment: segment.number, offset: segment.end },
            heads: Arc::clone(&mark.heads),
        };
        published.segments.iter().zip(starts).map(summary).collect()
    }

    /// The snapshot gaps in the retained segments, oldest first.
    pub fn boundaries(&self) -> Vec<LogBoundary> {
        self.published.lock().boundaries()
    }

    /// Begins an empty segment unless the last one is empty, so that space for a snapshot gap can be allocated after
    /// it. Nothing may be staged.
    ///
    /// # Errors
    /// [`LogError::Full`] if the disk is full; nothing was changed. Otherwise as [`Log::sync`].
    pub(crate) fn begin_spare_segment(&mut self, heads: &ChainHeads) -> Result<(), LogError> {
        assert!(self.end == self.durable_end, "nothing is staged where a snapshot is joined");
        self.check_poison()?;
        match self.last_segment_is_empty() {
            true => Ok(()),
            false => {
                self.begin_empty_segment(heads)?;
                self.sync().map(drop)
            }
        }
    }

    /// Allocates the space that [`Log::begin_boundary`] needs, after a spare segment.
    ///
    /// # Errors
    /// [`LogError::Full`] if the disk is full; any other error if the disk fails.
    pub(crate) fn reserve_space_for_boundary(&mut self, heads: &ChainHeads) -> Result<(), LogError> {
        let (header, _) = self.next_header(heads)?;
        self.make_next(header.number, header.first)
    }

    /// Durably records a snapshot gap, after which the log continues with other chain heads. Nothing may be staged.
    ///
    /// # Errors
    /// As [`Log::sync`].
    pub(crate) fn begin_boundary(&mut self, before: &ChainHeads, heads: &ChainHeads) -> Result<(), LogError> {
        assert!(self.end == self.durable_end, "nothing is staged where a snapshot is joined");
        self.check_poison()?;
        if before == heads {
            return Ok(());
        }
        let begin = |log: &mut Self| {
            if !log.last_segment_is_empty() {
                log.begin_empty_segment(before)?;
            }
            log.begin_empty_segment(heads)
        };
        begin(self).inspect_err(|error| self.poison = Some(error.to_string()))?;
        self.sync().map(drop)
    }

    /// Whether no frame follows a position of the log.
    pub(crate) fn ends_at(&self, position: LogPosition) -> bool {
        let published = self.published.lock();
        let behind = published.segments.iter().filter(|segment| segment.number > position.segment);
        let mut behind = behind.peekable();
        match behind.peek() {
            None => position == published.end,
            Some(next) => position >= next.previous && behind.all(PublishedSegment::is_empty),
        }
    }

    fn last_segment_is_empty(&self) -> bool {
        self.published.lock().segments.back().is_some_and(PublishedSegment::is_empty)
    }

    /// Expresses the chain heads of each seek point relative to the newest base that they include. Together they then
    /// use little more memory than the largest of them. On disk they are stored in full.
    pub(crate) fn share_bases(&self, bases: &Bases) {
        let newest_first = bases.newest_first();
        if newest_first.is_empty() {
            return;
        }
        let shared = |mark: &Mark| match newest_first.iter().find_map(|base| mark.heads.rebased(base)) {
            Some(heads) => Mark { heads: Arc::new(heads), ..mark.clone() },
            None => mark.clone(),
        };
        let mut published = self.published.lock();
        published.marks = Arc::new(published.marks.iter().map(shared).collect());
    }

    /// A reader of the durable part.
    pub fn reader(&self) -> LogReader<F> {
        LogReader::new(self.files.clone(), Arc::clone(&self.published))
    }

    fn check_poison(&self) -> Result<(), LogError> {
        match &self.poison {
            None => Ok(()),
            Some(cause) => Err(LogError::Poisoned(cause.clone())),
        }
    }

    /// The group to which the next frame is appended.
    fn group(&mut self) -> &mut StagedGroup {
        if self.staged.len() == self.written {
            self.staged.push(StagedGroup { offset: self.end.offset, ..StagedGroup::default() });
        }
        self.staged.last_mut().expect("there is one now")
    }

    /// Allocates space for a frame of this size, in the current segment or else in the next segment's file. In the
    /// second case it returns that segment's header. Readers see no change.
    fn reserve_space(
        &mut self,
        frame_bytes: u64,
        before: &ChainHeads,
    ) -> Result<Option<(SegmentHeader, Vec<u8>)>, LogError> {
        let made = self.try_reserve_space(frame_bytes, before);
        if let Err(error) = &made
            && (matches!(error, LogError::Write { .. }) || self.config.treats_full_as_failed())
        {
            self.poison = Some(error.to_string());
        }
        made
    }

    fn try_reserve_space(
        &mut self,
        frame_bytes: u64,
        before: &ChainHeads,
    ) -> Result<Option<(SegmentHeader, Vec<u8>)>, LogError> {
        let end = self.end.offset + frame_bytes;
        if end <= self.config.segment_bytes || self.unmarked_bytes == 0 {
            let last = self.next.as_mut().filter(|next| next.number == self.end.segment);
            last.unwrap_or(&mut self.current).allocate(end, &self.files, &self.config)?;
            return Ok(None);
        }
        let (header, bytes) = self.next_header(before)?;
        self.make_next(header.number, header.first + frame_bytes)?;
        Ok(Some((header, bytes)))
    }

    /// The header of the next segment, if the last one ends at the current position.
    fn next_header(&self, before: &ChainHeads) -> Result<(SegmentHeader, Vec<u8>), LogError> {
        let number = self.end.segment + 1;
        let offset = u32::try_from(self.end.offset).expect("a segment ends within a frame of its limit");
        SegmentHeader::encode(number, offset, self.link, self.salt, before)
            .ok_or_else(|| LogError::TooManyOrigins { origins: before.applied().len() })
    }

    /// Creates the next segment's file and extends it to `len` bytes. If staged frames already belong to such a file,
    /// they are written first, because a file is created only after the previous one has its header.
    fn make_next(&mut self, number: u64, len: u64) -> Result<(), LogError> {
        if self.next.as_ref().is_some_and(|next| next.number < number) {
            self.write_staged()?;
        }
        let next = match &mut self.next {
            Some(next) => next,
            none => {
                let name = segment_name(number);
                let file = self.files.create(&name).map_err(LogError::ahead("create", name))?;
                none.insert(CurrentSegment { number, file, allocated: 0 })
            }
        };
        next.allocate(len, &self.files, &self.config)
    }

    /// Begins a segment that no frame needs yet.
    fn begin_empty_segment(&mut self, before: &ChainHeads) -> Result<(), LogError> {
        let (header, bytes) = self.next_header(before)?;
        self.make_next(header.number, header.first)?;
        self.begin_segment(&header, bytes, before);
        Ok(())
    }

    fn begin_segment(&mut self, header: &SegmentHeader, bytes: Vec<u8>, before: &ChainHeads) {
        let (number, previous, first) = (header.number, self.end, header.first);
        self.end = LogPosition { segment: number, offset: first };
        self.link = header.crc;
        let begins = Some(PublishedSegment { number, previous, first, end: first });
        self.staged.push(StagedGroup { offset: 0, bytes, begins });
        self.stage_mark(before, true);
    }

    fn stage_mark(&mut self, heads: &ChainHeads, segment_start: bool) {
        self.unmarked_bytes = 0;
        self.staged_marks.push(Mark { position: self.end, heads: Arc::new(heads.clone()), segment_start });
    }

    /// Writes and syncs the staged groups that are not on disk yet.
    fn write_staged(&mut self) -> Result<(), LogError> {
        let staged = std::mem::take(&mut self.staged);
        let written = staged[self.written..].iter().try_for_each(|group| self.write_group(group));
        self.written = staged.len();
        self.staged = staged;
        written
    }

    /// Writes and syncs one group. Consecutive groups belong to different segments, and the second is begun only after
    /// the first is synced. A segment's header therefore proves that all earlier data was synced.
    fn write_group(&mut self, group: &StagedGroup) -> Result<(), LogError> {
        if group.bytes.is_empty() {
            return Ok(());
        }
        if group.begins.is_some() {
            self.current = self.next.take().expect("a segment is staged only when its file is there");
        }
        let name = segment_name(self.current.number);
        debug_assert!(group.offset + group.bytes.len() as u64 <= self.current.allocated, "staged without room");
        let file = &self.current.file;
        file.write_at(&group.bytes, group.offset).map_err(LogError::write("write", &name))?;
        if self.config.skips_sync() {
            return Ok(());
        }
        file.sync().map_err(LogError::write("sync", &name))?;
        if group.begins.is_some() && !seeded_bug("no-directory-sync") {
            let synced = self.files.sync_directory();
            synced.map_err(LogError::write("sync the directory with", &name))?;
        }
        Ok(())
    }

    fn publish(&mut self, staged: &[StagedGroup]) {
        self.durable_end = self.end;
        let tail_bytes_max = self.config.tail_bytes_max;
        let copy = |frames: &[u8]| (frames.len() <= tail_bytes_max).then(|| Bytes::copy_from_slice(frames));
        let blocks: Vec<_> = staged.iter().filter_map(StagedGroup::frames).map(copy).collect();
        let mut blocks = blocks.into_iter();
        let mut published = self.published.lock();
        for group in staged {
            if let Some(segment) = group.begins {
                published.segments.push_back(segment);
            }
            let Some(frames) = group.frames() else { continue };
            let segment = published.segments.back_mut().expect("a log has a current segment");
            let start = LogPosition { segment: segment.number, offset: segment.end };
            segment.end += frames.len() as u64;
            match blocks.next().expect("one for each group with frames") {
                Some(block) => published.tail.push(start, block, tail_bytes_max),
                None => published.tail = Default::default(),
            }
        }
        published.end = self.durable_end;
        published.add_marks(&mut self.staged_marks, self.config.marks_max);
    }

    /// Removes a segment durably. A power failure that kept a later removal but not this one would leave a gap.
    fn remove_segment(&self, number: u64) -> Result<(), LogError> {
        let name = segment_name(number);
        self.files.remove(&name).map_err(LogError::write("remove", &name))?;
        let synced = self.files.sync_directory();
        synced.map_err(LogError::write("sync the directory after removing", &name))
    }

    fn removable_segment(&self, keep: LogPosition) -> Option<u64> {
        let published = self.published.lock();
        let first = published.segments.front()?;
        let end = LogPosition { segment: first.number, offset: first.end };
        (published.segments.len() > 1 && end <= keep).then_some(first.number)
    }
}

impl StagedGroup {
    /// The frames without the segment's header.
    fn frames(&self) -> Option<&[u8]> {
        let header = self.begins.map_or(0, |segment| segment.first as usize);
        self.bytes.get(header..).filter(|frames| !frames.is_empty())
    }
}
