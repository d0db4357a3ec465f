use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::LogPosition;

use super::error::LogError;
use super::scan::{Frame, LogScan, Segment, SegmentHeaders, Step, read_headers};
use crate::files::Files;

/// A read-only iterator over all segments and frames of a log that no process has open.
///
/// The iterator ends after [`Inspected::End`] or after the first error. For a damaged log, the error names the first
/// damaged position, by the same rules as [`Log::open`](super::Log::open).
pub struct LogInspection<F: Files> {
    scan: Option<LogScan<F>>,
    unborn: Option<u64>,
}

/// An item that an inspection found.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Inspected {
    /// A segment begins.
    Segment {
        /// The position of its first frame.
        start: LogPosition,
        /// The end of the previous segment, which may have been removed.
        previous: LogPosition,
        /// The chain heads before the segment, according to its header.
        heads: ChainHeads,
    },
    /// A valid frame.
    Frame {
        /// Where it begins.
        start: LogPosition,
        /// Where it ends.
        end: LogPosition,
        /// The position known synced when it was staged.
        known_synced: LogPosition,
        /// Its write set.
        write_set: Bytes,
    },
    /// The end of the log, as far as it can be determined.
    End {
        /// The position of the end.
        at: LogPosition,
        /// The last position that is known to have been synced.
        known_synced: LogPosition,
        /// The bytes of an unsynced group after the end, which the next open overwrites with zeros.
        unsynced_bytes: u64,
        /// A last segment without a header, which the next open removes.
        unborn_segment: Option<u64>,
    },
}

impl<F: Files> LogInspection<F> {
    /// Begins at the first retained segment. A directory without a log yields nothing. `known_synced` is the
    /// checkpoint's position.
    ///
    /// # Errors
    /// When a segment is missing, its header damaged or of a newer version, or the disk fails.
    pub fn new(files: F, known_synced: Option<LogPosition>) -> Result<Self, LogError> {
        let (scan, unborn) = match read_headers(&files, known_synced)? {
            SegmentHeaders::Blank { .. } => (None, None),
            SegmentHeaders::Segments { segments, salt, unborn } => {
                (Some(LogScan::new(files, segments, salt, unborn, known_synced, None)?), unborn)
            }
        };
        Ok(Self { scan, unborn })
    }

    /// The next item; `None` after the end.
    fn step(&mut self) -> Result<Option<Inspected>, LogError> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let end = match scan.step()? {
            Step::Segment(segment) => return Ok(Some(segment.into())),
            Step::Frame(frame) => return Ok(Some(frame.into())),
            Step::End(end) => end,
        };
        let unsynced_bytes = scan.window().last_byte_from(end.at.offset)? - end.at.offset;
        self.scan = None;
        Ok(Some(Inspected::End { at: end.at, known_synced: end.synced, unsynced_bytes, unborn_segment: self.unborn }))
    }
}

impl<F: Files> Iterator for LogInspection<F> {
    type Item = Result<Inspected, LogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let found = self.step();
        if found.is_err() {
            self.scan = None;
        }
        found.transpose()
    }
}

impl From<&Segment> for Inspected {
    fn from(segment: &Segment) -> Self {
        Self::Segment { start: segment.start(), previous: segment.previous, heads: ChainHeads::clone(&segment.heads) }
    }
}

impl From<Frame<'_>> for Inspected {
    fn from(frame: Frame<'_>) -> Self {
        Self::Frame {
            start: frame.at,
            end: frame.end,
            known_synced: frame.synced,
            write_set: Bytes::copy_from_slice(frame.write_set),
        }
    }
}
