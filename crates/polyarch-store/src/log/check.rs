use std::sync::Arc;

use parking_lot::Mutex;

use super::error::LogError;
use super::reader::Published;
use super::scan::{LogScan, Segment, Step};
use crate::files::Files;

/// The bytes of frames between two calls of the callback that can stop the check.
const PAUSE_BYTES: u64 = 1 << 20;

/// A check of the segments that opening the log did not read. It reads each once, with the scan that recovery uses. It
/// continues after a damaged segment, and skips segments that are removed meanwhile.
///
/// The check changes nothing, and nothing waits for it. Run it on its own thread.
pub struct LogCheck<F: Files> {
    files: F,
    /// The segments to read, and the one after the last.
    segments: Vec<Segment>,
    salt: u32,
    published: Arc<Mutex<Published>>,
}

/// What a [`LogCheck`] did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogChecked {
    /// The number of intact segments.
    pub segments: u64,
    /// The bytes of intact frames.
    pub bytes: u64,
    /// Segments that are damaged or cannot be read.
    pub problems: u64,
    /// Whether the check was stopped before the end.
    pub stopped: bool,
}

impl<F: Files> LogCheck<F> {
    pub(super) fn new(files: F, segments: Vec<Segment>, salt: u32, published: Arc<Mutex<Published>>) -> Self {
        Self { files, segments, salt, published }
    }

    /// Whether there is nothing to read.
    pub fn is_empty(&self) -> bool {
        self.segments.len() < 2
    }

    /// Reads the segments, oldest first, and passes each problem to `found`. Calls `may_continue` after each segment
    /// and after each MiB; that call may block.
    pub fn run(self, mut may_continue: impl FnMut() -> bool, mut found: impl FnMut(LogError)) -> LogChecked {
        let mut checked = LogChecked::default();
        for pair in self.segments.windows(2) {
            match self.segment(pair, &mut checked, &mut may_continue) {
                Ok(()) if checked.stopped => return checked,
                Ok(()) => checked.segments += 1,
                Err(_) if self.published.lock().is_removed(pair[0].number) => {}
                Err(error) => {
                    checked.problems += 1;
                    found(error);
                }
            }
            if !may_continue() {
                checked.stopped = true;
                return checked;
            }
        }
        checked
    }

    /// Scans from a segment's first frame to the start of the next segment.
    fn segment(
        &self,
        pair: &[Segment],
        checked: &mut LogChecked,
        may_continue: &mut impl FnMut() -> bool,
    ) -> Result<(), LogError> {
        let mut scan = LogScan::new(self.files.clone(), pair.to_vec(), self.salt, None, None, None)?;
        let mut pause_at = checked.bytes + PAUSE_BYTES;
        loop {
            match scan.step()? {
                Step::Segment(segment) if segment.number == pair[0].number => {}
                Step::Segment(_) | Step::End(_) => return Ok(()),
                Step::Frame(frame) => checked.bytes += frame.end.offset - frame.at.offset,
            }
            if checked.bytes >= pause_at {
                pause_at = checked.bytes + PAUSE_BYTES;
                if !may_continue() {
                    checked.stopped = true;
                    return Ok(());
                }
            }
        }
    }
}
