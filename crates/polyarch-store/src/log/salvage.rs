//! Extraction of intact frames from a log that may be damaged anywhere.
//!
//! Recovery determines where a log ends, and rejects a damaged log. Salvaging collects all intact frames instead: it
//! reads each segment separately, skips anything that is not a frame, and ignores links. A frame is intact if both
//! checksums are correct and it contains its own position.
//!
//! The first checksum is seeded with the log's salt, which is in each segment's header. If no header is intact, the
//! salt is derived from the frames, because a CRC can be computed backwards. The salt of most frames wins, and damaged
//! headers break a tie. If the tie remains, a frame is accepted if it is intact under any of the tied salts, because
//! its write set has its own checksum.

use std::collections::BTreeMap;

use polyarch_model::storage::LogPosition;

use super::error::LogError;
use super::format::{
    ALIGNMENT, FRAME_HEADER_BYTES, FrameHeader, HeaderError, SEGMENT_HEADER_BYTES, SegmentHeader, salt_of, segment_name,
};
use super::scan::{Window, segment_numbers};
use crate::files::{Files, LogFile};

/// How much of a log was intact.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogSalvaged {
    /// Segments that were read.
    pub segments: u64,
    /// The number of intact frames.
    pub frames: u64,
    /// Bytes of their write sets.
    pub bytes: u64,
    /// The number of damaged ranges that are followed by an intact frame.
    pub damaged_places: u64,
}

/// Calls `found` with each intact frame of a log's segments, in order, and changes nothing. A missing directory has no
/// frames.
///
/// # Errors
/// When a file cannot be read, a segment is of a newer version, some are of another log, or `found` fails.
pub fn salvage<F: Files, E: From<LogError>>(
    files: &F,
    mut found: impl FnMut(LogPosition, &[u8]) -> Result<(), E>,
) -> Result<LogSalvaged, E> {
    let mut salvaged = LogSalvaged::default();
    let numbers = segment_numbers(files)?;
    let headers = Headers::read(files, &numbers)?;
    if headers.salts.len() > 1 {
        let segments = headers.salts.into_values().map(|numbers| numbers.iter().map(|n| segment_name(*n)).collect());
        return Err(LogError::TwoLogs { segments: segments.collect() }.into());
    }
    let salts = match headers.salts.into_keys().next() {
        None => most_voted(&salts_of_frames(files, &numbers)?),
        Some(salt) => vec![salt],
    };
    for number in numbers {
        salvaged.segments += 1;
        let mut window = Window::open(files, number)?;
        let first = headers.firsts.get(&number).copied().unwrap_or(0);
        let (mut at, end) = (LogPosition { segment: number, offset: first }, window.last_byte_from(first)?);
        let mut is_whole = true;
        while at.offset < end {
            match intact_frame(&mut window, at, &salts)? {
                Some(header) => {
                    salvaged.damaged_places += u64::from(!is_whole);
                    is_whole = true;
                    salvaged.frames += 1;
                    salvaged.bytes += header.len as u64;
                    found(at, window.bytes(at.offset + FRAME_HEADER_BYTES as u64, header.len)?)?;
                    at.offset += header.frame_bytes();
                }
                None => {
                    is_whole = false;
                    at.offset += ALIGNMENT;
                }
            }
        }
    }
    Ok(salvaged)
}

/// The contents of the intact segment headers.
#[derive(Default)]
struct Headers {
    /// The segments of each salt. A log has one salt.
    salts: BTreeMap<u32, Vec<u64>>,
    /// Offsets of the first frames, by segment.
    firsts: BTreeMap<u64, u64>,
}

impl Headers {
    fn read<F: Files>(files: &F, numbers: &[u64]) -> Result<Self, LogError> {
        let mut headers = Self::default();
        for number in numbers {
            match Window::open(files, *number)?.header()? {
                Ok(header) if header.number == *number => {
                    headers.salts.entry(header.salt).or_default().push(*number);
                    headers.firsts.insert(*number, header.first);
                }
                Err(HeaderError::Version(version)) => {
                    return Err(LogError::Version { file: segment_name(*number), version });
                }
                Ok(_) | Err(HeaderError::Invalid(_)) => {}
            }
        }
        Ok(headers)
    }
}

/// The frame at this position, if it is intact under one of the salts.
fn intact_frame<F: LogFile>(
    window: &mut Window<F>,
    at: LogPosition,
    salts: &[u32],
) -> Result<Option<FrameHeader>, LogError> {
    for salt in salts {
        if let Ok(header) = window.frame(at, *salt)? {
            return Ok(Some(header));
        }
    }
    Ok(None)
}

/// The salts with the most votes; several in a tie.
fn most_voted(salts: &BTreeMap<u32, (u64, u64)>) -> Vec<u32> {
    let most_voted = salts.values().max();
    salts.iter().filter(|(_, votes)| Some(*votes) == most_voted).map(|(salt, _)| *salt).collect()
}

/// The salts under which frames are intact, each with the number of such frames and the number of segment headers that
/// contain it. A frame with a damaged header votes for a wrong salt.
fn salts_of_frames<F: Files>(files: &F, numbers: &[u64]) -> Result<BTreeMap<u32, (u64, u64)>, LogError> {
    let mut salts = BTreeMap::<u32, (u64, u64)>::new();
    for number in numbers {
        let mut window = Window::open(files, *number)?;
        if let Some(salt) = SegmentHeader::stored_salt(window.bytes(0, SEGMENT_HEADER_BYTES)?) {
            salts.entry(salt).or_default().1 += 1;
        }
        let (mut at, end) = (LogPosition { segment: *number, offset: 0 }, window.last_byte_from(0)?);
        while at.offset < end {
            let salt = match <&[u8; FRAME_HEADER_BYTES]>::try_from(window.bytes(at.offset, FRAME_HEADER_BYTES)?) {
                Ok(bytes) if FrameHeader::is_at(bytes, at) => Some(salt_of(bytes)),
                _ => None,
            };
            let header = salt.map(|salt| window.frame(at, salt)).transpose()?.and_then(Result::ok);
            match (header, salt) {
                (Some(header), Some(salt)) => {
                    salts.entry(salt).or_default().0 += 1;
                    at.offset += header.frame_bytes();
                }
                _ => at.offset += ALIGNMENT,
            }
        }
    }
    Ok(salts)
}
