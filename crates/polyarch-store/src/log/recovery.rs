use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::LogPosition;

use super::error::LogError;
use super::format::{SegmentHeader, segment_name};
use super::reader::{Mark, Published, PublishedSegment, Tail};
use super::scan::{LogEnd, LogScan, Segment, SegmentHeaders, Step, Window, read_headers};
use super::{CurrentSegment, Log, LogConfig};
use crate::files::{Files, LogFile};

/// Bytes written at a time while a log is opened.
const WRITE_BYTES: usize = 256 << 10;

/// What was found and done when a log was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// The first retained segment.
    pub first_segment: u64,
    /// The end of the log. All data before it is durable.
    pub end: LogPosition,
    /// The last position that was known to be synced before the log was opened.
    pub known_synced: LogPosition,
    /// The bytes between that position and the end, which were rewritten and synced.
    pub rewritten_bytes: u64,
    /// The bytes after the end that were overwritten with zeros. They belonged to groups that were never completely
    /// synced.
    pub discarded_bytes: u64,
    /// A last segment that had no header yet and was removed.
    pub removed_segment: Option<u64>,
}

/// A log that was read to its end and is still unchanged. This is the first half of [`Log::open`]. Before the second
/// half, the caller can check the log against other evidence.
pub(crate) struct Survey<F: Files> {
    files: F,
    config: LogConfig,
    found: Found<F>,
}

enum Found<F: Files> {
    /// There is no log yet, although the file of segment 1 may exist.
    Blank {
        file_exists: bool,
    },
    Log {
        scan: Box<LogScan<F>>,
        end: LogEnd,
        salt: u32,
        unborn: Option<u64>,
    },
}

impl<F: Files> Survey<F> {
    pub(crate) fn new(files: F, config: LogConfig, known_synced: Option<LogPosition>) -> Result<Self, LogError> {
        let config = config.validated();
        let found = match read_headers(&files, known_synced)? {
            SegmentHeaders::Blank { file } => Found::Blank { file_exists: file },
            SegmentHeaders::Segments { segments, salt, unborn } => {
                let mut scan = LogScan::new(files.clone(), segments, salt, unborn, known_synced, known_synced)?;
                scan.skip_invalid(config.ends_late());
                let end = loop {
                    if let Step::End(end) = scan.step()? {
                        break end;
                    }
                };
                Found::Log { scan: Box::new(scan), end, salt, unborn }
            }
        };
        Ok(Self { files, config, found })
    }

    /// Checks that no leading segment is missing: the first one's number must be at most `begins`.
    pub(crate) fn check_begins(&self, begins: u64) -> Result<(), LogError> {
        match &self.found {
            Found::Blank { .. } if begins > 1 => {
                let synced = LogPosition { segment: begins, offset: 0 };
                Err(LogError::Lost { end: LogPosition::default(), synced })
            }
            Found::Blank { .. } => Ok(()),
            Found::Log { scan, .. } => check_begins(scan.first_segment(), begins),
        }
    }

    /// Checks that the log reaches a position that is known to have been synced.
    pub(crate) fn check_reaches(&self, synced: LogPosition) -> Result<(), LogError> {
        let end = match &self.found {
            Found::Blank { .. } => LogPosition::default(),
            Found::Log { end, .. } => end.at,
        };
        match synced > end {
            true => Err(LogError::Lost { end, synced }),
            false => Ok(()),
        }
    }

    /// Whether the log still reaches back to its beginning.
    pub(crate) fn begins_with_nothing(&self) -> bool {
        match &self.found {
            Found::Blank { .. } => true,
            Found::Log { scan, .. } => scan.segments()[0].heads.applied().is_empty(),
        }
    }

    /// The position of the first snapshot gap that `is_wanted` accepts, given its position and the chain heads after
    /// it.
    pub(crate) fn boundary(&self, is_wanted: impl Fn(LogPosition, &ChainHeads) -> bool) -> Option<LogPosition> {
        let Found::Log { scan, .. } = &self.found else { return None };
        let is_boundary = |pair: &&[Segment]| {
            let is_joined = pair[1].previous == pair[0].start() && pair[0].heads != pair[1].heads;
            is_joined && is_wanted(pair[1].start(), &pair[1].heads)
        };
        scan.segments().windows(2).find(is_boundary).map(|pair| pair[1].start())
    }

    /// Repairs the end of the log or creates a new log, and opens it.
    pub(crate) fn resume(self) -> Result<(Log<F>, Recovery), LogError> {
        match self.found {
            Found::Blank { file_exists } => begin(self.files, self.config, file_exists),
            Found::Log { scan, end, salt, unborn } => resume(self.files, self.config, *scan, &end, salt, unborn),
        }
    }
}

/// Checks that no leading segment is missing: the first one's number must be at most `begins`.
pub(crate) fn check_begins(first: u64, begins: u64) -> Result<(), LogError> {
    match first > begins {
        true => Err(LogError::BeginsLate { first, begins }),
        false => Ok(()),
    }
}

/// Creates a log with an empty segment 1.
fn begin<F: Files>(files: F, config: LogConfig, file_exists: bool) -> Result<(Log<F>, Recovery), LogError> {
    begin_after(files, config, LogPosition::default(), &ChainHeads::default(), file_exists)
}

/// Creates a log with an empty segment, as if earlier segments that ended at `previous` with the chain heads `heads`
/// had been removed.
pub(super) fn begin_after<F: Files>(
    files: F,
    config: LogConfig,
    previous: LogPosition,
    heads: &ChainHeads,
    file_exists: bool,
) -> Result<(Log<F>, Recovery), LogError> {
    let number = previous.segment + 1;
    let name = segment_name(number);
    let previous_end = u32::try_from(previous.offset).unwrap_or(u32::MAX);
    let (header, bytes) = SegmentHeader::encode(number, previous_end, 0, config.salt, heads)
        .ok_or_else(|| LogError::TooManyOrigins { origins: heads.iter().count() })?;
    let file = match file_exists {
        true => files.open(&name),
        false => files.create(&name),
    };
    let file = file.map_err(LogError::io("create", &name))?;
    let len = file.len().map_err(LogError::io("find the length of", &name))?;
    let mut current = CurrentSegment { number, file, allocated: len };
    // No seeded bug skips a sync here, because a log without its first header is a different fault.
    current.grow(header.first.max(len), &files, &config).map_err(LogError::io("allocate space for", &name))?;
    current.file.write_at(&bytes, 0).map_err(LogError::io("write", &name))?;
    write_zeros(&current.file, header.first, len).map_err(LogError::io("write", &name))?;
    current.file.sync().map_err(LogError::io("sync", &name))?;
    files.sync_directory().map_err(LogError::io("sync the directory with", &name))?;

    let segment = Segment::from(header);
    let recovery = Recovery {
        first_segment: number,
        end: segment.start(),
        known_synced: LogPosition::default(),
        rewritten_bytes: 0,
        discarded_bytes: 0,
        removed_segment: None,
    };
    let (end, link, salt) = (segment.start(), segment.link, config.salt);
    Ok((assemble(files, config, current, &[segment], end, link, salt), recovery))
}

/// Reopens a log for appending at its end.
fn resume<F: Files>(
    files: F,
    config: LogConfig,
    mut scan: LogScan<F>,
    end: &LogEnd,
    salt: u32,
    unborn: Option<u64>,
) -> Result<(Log<F>, Recovery), LogError> {
    if let Some(number) = unborn {
        remove_headerless(&files, number)?;
    }
    let name = segment_name(end.at.segment);
    let file = files.open(&name).map_err(LogError::io("open", &name))?;
    let window = scan.window();
    let allocated = window.len();
    let discarded_bytes = window.last_byte_from(end.at.offset)? - end.at.offset;
    let rewritten_bytes = match config.skips_recovery_sync() {
        true => 0,
        false => rewrite_tail(window, &file, &name, end)?,
    };
    files.sync_directory().map_err(LogError::io("sync the directory with", &name))?;

    let current = CurrentSegment { number: end.at.segment, file, allocated };
    let unread = scan.skipped_segments().to_vec();
    let segments = scan.into_segments();
    let recovery = Recovery {
        first_segment: segments[0].number,
        end: end.at,
        known_synced: end.synced,
        rewritten_bytes,
        discarded_bytes,
        removed_segment: unborn,
    };
    let log = assemble(files, config, current, &segments, end.at, end.link, salt);
    Ok((Log { unread, ..log }, recovery))
}

/// The next segment reuses the number, so the removal must be durable first.
fn remove_headerless<F: Files>(files: &F, number: u64) -> Result<(), LogError> {
    let name = segment_name(number);
    files.remove(&name).map_err(LogError::io("remove", &name))?;
    files.sync_directory().map_err(LogError::io("sync the directory after removing", &name))
}

/// Makes the last segment on disk match what was read up to the end, followed by zeros, regardless of the page cache's
/// state. Returns the number of rewritten bytes.
fn rewrite_tail<L: LogFile>(window: &mut Window<L>, file: &L, name: &str, end: &LogEnd) -> Result<u64, LogError> {
    let from = match end.synced.segment == end.at.segment {
        true => end.synced.offset,
        false => 0,
    };
    // The padding of the last frame may be truncated, in which case the file is shorter than the log.
    let to = end.at.offset.min(window.len());
    let mut at = from;
    while at < to {
        let bytes = window.bytes(at, WRITE_BYTES.min((to - at) as usize))?.to_vec();
        if bytes.is_empty() {
            let source = std::io::ErrorKind::UnexpectedEof.into();
            return Err(LogError::io("read", name)(source));
        }
        file.write_at(&bytes, at).map_err(LogError::io("write", name))?;
        at += bytes.len() as u64;
    }
    write_zeros(file, end.at.offset, window.len()).map_err(LogError::io("write", name))?;
    file.sync().map_err(LogError::io("sync", name))?;
    Ok(to.saturating_sub(from))
}

fn write_zeros<L: LogFile>(file: &L, from: u64, to: u64) -> std::io::Result<()> {
    let zeros = vec![0; WRITE_BYTES.min(usize::try_from(to.saturating_sub(from)).unwrap_or(WRITE_BYTES))];
    let mut at = from;
    while at < to {
        let bytes = zeros.len().min((to - at) as usize);
        file.write_at(&zeros[..bytes], at)?;
        at += bytes as u64;
    }
    Ok(())
}

fn assemble<F: Files>(
    files: F,
    config: LogConfig,
    current: CurrentSegment<F::File>,
    segments: &[Segment],
    end: LogPosition,
    link: u32,
    salt: u32,
) -> Log<F> {
    let mark =
        |segment: &Segment| Mark { position: segment.start(), heads: Arc::clone(&segment.heads), segment_start: true };
    let last = segments.last().expect("a log has a segment");
    let published = Published {
        salt,
        end,
        segments: published_segments(segments, end),
        marks: Arc::new(segments.iter().map(mark).collect()),
        tail: Tail::default(),
        damage_logged: BTreeSet::new(),
        leap: config.ends_late(),
    };
    Log {
        files,
        config,
        current,
        next: None,
        staged: Vec::new(),
        written: 0,
        staged_marks: Vec::new(),
        end,
        link,
        durable_end: end,
        salt,
        unmarked_bytes: end.offset - last.first,
        poison: None,
        unread: Vec::new(),
        published: Arc::new(Mutex::new(published)),
    }
}

fn published_segments(segments: &[Segment], end: LogPosition) -> VecDeque<PublishedSegment> {
    let ends = segments[1..].iter().map(|next| next.previous.offset).chain([end.offset]);
    let published = |(segment, end): (&Segment, u64)| PublishedSegment {
        number: segment.number,
        previous: segment.previous,
        first: segment.first,
        end,
    };
    segments.iter().zip(ends).map(published).collect()
}
