//! The layout of the log, format version 1.
//!
//! All numbers are little-endian. All checksums are CRC-32C (Castagnoli). Offsets in a position
//! count from the segment's start.
//!
//! A **segment** is one file, `0000000001.log`: the number in at least ten decimal digits. It is
//! a header, then frames without gaps, then zeros up to the file's end.
//!
//! ```text
//! segment header                                        at offset 0
//! +--------+------+-----------------------------------------------------------------+
//! | offset | size |                                                                 |
//! +--------+------+-----------------------------------------------------------------+
//! |      0 |    8 | magic: "polyalog"                                               |
//! |      8 |    4 | format version: 1                                               |
//! |     12 |    4 | H, the length of the chain heads                                |
//! |     16 |    8 | number of this segment, as in its name                          |
//! |     24 |    4 | offset where the previous segment ends; 0 in segment 1          |
//! |     28 |    4 | link that a further frame at the end of the previous segment    |
//! |        |      | would have; 0 in segment 1                                      |
//! |     32 |    4 | salt of the log, the same in all of its segments                |
//! |     36 |    4 | CRC of bytes 0..36 and then of the chain heads                  |
//! |     40 |    H | chain heads of all write sets before this segment, in postcard  |
//! |   40+H |  0-7 | zeros, up to a multiple of 8                                    |
//! +--------+------+-----------------------------------------------------------------+
//!
//! frame                                                 at a multiple of 8
//! +--------+------+-----------------------------------------------------------------+
//! |      0 |    4 | L, the length of the write set, 1 to 640 MiB                    |
//! |      4 |    4 | offset of this frame                                            |
//! |      8 |    8 | number of this segment                                          |
//! |     16 |    8 | position known synced when this was staged: segment ...         |
//! |     24 |    4 | ... and offset                                                  |
//! |     28 |    4 | link: the frame CRC of the frame before this one; for the first |
//! |        |      | of a segment the CRC of the segment's header                    |
//! |     32 |    4 | header CRC: of bytes 0..32, begun with the salt                 |
//! |     36 |    4 | frame CRC: of the write set, begun with the header CRC          |
//! |     40 |    L | the bytes of the write set, as its origin encoded them          |
//! |   40+L |  0-7 | zeros, up to a multiple of 8                                    |
//! +--------+------+-----------------------------------------------------------------+
//! ```
//!
//! "A CRC begun with x" continues the CRC x of other bytes.
//!
//! Magic, version, H and the checksum have the same offsets in every version, so that a header of a newer version can
//! be distinguished from a damaged one.
//!
//! The purpose of each part:
//!
//! - **Two checksums in a frame.** The first validates the length before that many bytes are read. It also lets
//!   recovery test each multiple of 8 after an invalid frame by reading only 40 bytes. The second covers the entire
//!   frame, because it continues the first.
//! - **The position** prevents a frame of another position from being accepted at this one.
//! - **The link** prevents a stale frame that was written at this position earlier from being accepted. It crosses
//!   segment borders: the first frame links to the header, whose CRC covers the link to the previous segment.
//! - **The position known synced** distinguishes damage from a group that a power failure tore.
//! - **The salt** is a random number that no client or peer ever sees. Without it a client could write a value that
//!   looks like a frame at a guessed position. After a torn group, the node would trust the synced position in that
//!   value and refuse to start.
//! - **The previous segment's end**: a header is written only after all earlier data is synced, so a valid header
//!   states up to where the previous segment must be intact. It also lets a position at that end be resolved after the
//!   previous segment is removed.

use polyarch_model::limits::wire;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::storage::LogPosition;

pub(crate) const MAGIC: [u8; 8] = *b"polyalog";
pub(crate) const VERSION: u32 = 1;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 40;
pub(crate) const FRAME_HEADER_BYTES: usize = 40;
/// Frames begin at multiples of this.
pub(crate) const ALIGNMENT: u64 = 8;
/// The size limit of encoded chain heads. It is far above what any cluster needs, and bounds a reader's allocation.
pub(crate) const HEADS_BYTES_MAX: usize = wire::WRITE_SET_BYTES_MAX;
/// The largest configurable segment size. Offsets have 32 bits, and the last frame can extend beyond the size.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// The file name of a segment.
pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:010}.log")
}

/// Parses a segment's file name, which must be in canonical form.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".log")?.parse().ok()?;
    (number > 0 && segment_name(number) == name).then_some(number)
}

pub(crate) fn aligned(offset: u64) -> u64 {
    offset.next_multiple_of(ALIGNMENT)
}

/// Bytes of a frame with a write set of this length.
pub(crate) fn frame_bytes(write_set_bytes: usize) -> u64 {
    aligned((FRAME_HEADER_BYTES + write_set_bytes) as u64)
}

/// Why bytes are not a valid header or frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Invalid(pub(crate) &'static str);

/// The header of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) number: u64,
    /// The end of the previous segment, and the link that a frame at that position would have.
    pub(crate) previous_end: u32,
    pub(crate) previous_link: u32,
    pub(crate) salt: u32,
    pub(crate) heads: ChainHeads,
    /// Also the link of the first frame.
    pub(crate) crc: u32,
    /// Offset of the first frame.
    pub(crate) first: u64,
}

impl SegmentHeader {
    /// The header and its bytes; `None` if the chain heads are too large.
    pub(crate) fn encode(
        number: u64,
        previous_end: u32,
        previous_link: u32,
        salt: u32,
        heads: &ChainHeads,
    ) -> Option<(Self, Vec<u8>)> {
        let mut bytes = vec![0; SEGMENT_HEADER_BYTES];
        polyarch_crdt::append_encoded(heads, &mut bytes);
        let heads_bytes = bytes.len() - SEGMENT_HEADER_BYTES;
        if heads_bytes > HEADS_BYTES_MAX {
            return None;
        }
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&(heads_bytes as u32).to_le_bytes());
        bytes[16..24].copy_from_slice(&number.to_le_bytes());
        bytes[24..28].copy_from_slice(&previous_end.to_le_bytes());
        bytes[28..32].copy_from_slice(&previous_link.to_le_bytes());
        bytes[32..36].copy_from_slice(&salt.to_le_bytes());
        let crc = Self::checksum(&bytes);
        bytes[36..40].copy_from_slice(&crc.to_le_bytes());
        let first = aligned(bytes.len() as u64);
        bytes.resize(first as usize, 0);
        let header = Self { number, previous_end, previous_link, salt, heads: heads.clone(), crc, first };
        Some((header, bytes))
    }

    /// The length of the entire header, computed from its first [`SEGMENT_HEADER_BYTES`].
    pub(crate) fn bytes_needed(fixed: &[u8]) -> Result<usize, Invalid> {
        if fixed.len() < SEGMENT_HEADER_BYTES || fixed[0..8] != MAGIC {
            return Err(Invalid("no segment header"));
        }
        match u32_at(fixed, 12) as usize {
            heads if heads > HEADS_BYTES_MAX => Err(Invalid("a segment header with an invalid length")),
            heads => Ok(SEGMENT_HEADER_BYTES + heads),
        }
    }

    /// The salt in a header, even if the rest of the header is damaged.
    pub(crate) fn stored_salt(fixed: &[u8]) -> Option<u32> {
        Self::bytes_needed(fixed).is_ok().then(|| u32_at(fixed, 32))
    }

    /// Reads a header from exactly the bytes that [`bytes_needed`](Self::bytes_needed) returns.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let invalid = |what| Err(HeaderError::Invalid(Invalid(what)));
        if bytes.len() != Self::bytes_needed(bytes).map_err(HeaderError::Invalid)? {
            return invalid("a truncated segment header");
        }
        let crc = u32_at(bytes, 36);
        if crc != Self::checksum(bytes) {
            return invalid("a segment header with a wrong checksum");
        }
        // The version is checked after the checksum, because a partially written header can contain any number.
        match u32_at(bytes, 8) {
            VERSION => {}
            version => return Err(HeaderError::Version(version)),
        }
        let heads = match postcard::take_from_bytes(&bytes[SEGMENT_HEADER_BYTES..]) {
            Ok((heads, [])) => heads,
            _ => return invalid("a segment header with malformed chain heads"),
        };
        Ok(Self {
            number: u64_at(bytes, 16),
            previous_end: u32_at(bytes, 24),
            previous_link: u32_at(bytes, 28),
            salt: u32_at(bytes, 32),
            heads,
            crc,
            first: aligned(bytes.len() as u64),
        })
    }

    fn checksum(bytes: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&bytes[..36]), &bytes[SEGMENT_HEADER_BYTES..])
    }

    /// The end of the previous segment. Nothing precedes segment 1.
    pub(crate) fn previous(&self) -> LogPosition {
        LogPosition { segment: self.number.saturating_sub(1), offset: u64::from(self.previous_end) }
    }
}

/// Why a segment header cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// Written by a newer version.
    Version(u32),
    Invalid(Invalid),
}

/// The header of a frame. Decoding checks the header CRC, the length limit and the position. The link and the write set
/// remain to be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) len: usize,
    pub(crate) synced: LogPosition,
    pub(crate) link: u32,
    header_crc: u32,
    frame_crc: u32,
}

impl FrameHeader {
    pub(crate) fn decode(bytes: &[u8; FRAME_HEADER_BYTES], salt: u32, at: LogPosition) -> Result<Self, Invalid> {
        if !Self::is_at(bytes, at) {
            return Err(match bytes.iter().all(|byte| *byte == 0) {
                true => Invalid("zeros"),
                false => Invalid("no frame"),
            });
        }
        let header_crc = u32_at(bytes, 32);
        if header_crc != crc32c::crc32c_append(salt, &bytes[..32]) {
            return Err(Invalid("a frame header with a wrong checksum"));
        }
        let len = u32_at(bytes, 0) as usize;
        if len == 0 || len > wire::LARGE_WRITE_SET_BYTES_MAX {
            return Err(Invalid("a frame with an invalid length"));
        }
        Ok(Self {
            len,
            synced: LogPosition { segment: u64_at(bytes, 16), offset: u64::from(u32_at(bytes, 24)) },
            link: u32_at(bytes, 28),
            header_crc,
            frame_crc: u32_at(bytes, 36),
        })
    }

    /// Whether the bytes contain this position. The test is cheap, so it comes first.
    pub(crate) fn is_at(bytes: &[u8; FRAME_HEADER_BYTES], at: LogPosition) -> bool {
        u64::from(u32_at(bytes, 4)) == at.offset && u64_at(bytes, 8) == at.segment
    }

    /// Checks the write set.
    pub(crate) fn check(&self, write_set: &[u8]) -> Result<(), Invalid> {
        match crc32c::crc32c_append(self.header_crc, write_set) == self.frame_crc {
            true => Ok(()),
            false => Err(Invalid("a write set with a wrong checksum")),
        }
    }

    /// The link of the next frame.
    pub(crate) fn next_link(&self) -> u32 {
        self.frame_crc
    }

    /// The length of the entire frame.
    pub(crate) fn frame_bytes(&self) -> u64 {
        frame_bytes(self.len)
    }
}

/// Appends a frame to `out` and returns the link of the next frame.
pub(crate) fn encode_frame(
    out: &mut Vec<u8>,
    write_set: &[u8],
    at: LogPosition,
    synced: LogPosition,
    link: u32,
    salt: u32,
) -> u32 {
    debug_assert!(at.offset.is_multiple_of(ALIGNMENT) && !write_set.is_empty());
    let mut header = [0; FRAME_HEADER_BYTES];
    header[0..4].copy_from_slice(&(write_set.len() as u32).to_le_bytes());
    header[4..8].copy_from_slice(&(at.offset as u32).to_le_bytes());
    header[8..16].copy_from_slice(&at.segment.to_le_bytes());
    header[16..24].copy_from_slice(&synced.segment.to_le_bytes());
    header[24..28].copy_from_slice(&(synced.offset as u32).to_le_bytes());
    header[28..32].copy_from_slice(&link.to_le_bytes());
    let header_crc = crc32c::crc32c_append(salt, &header[..32]);
    let frame_crc = crc32c::crc32c_append(header_crc, write_set);
    header[32..36].copy_from_slice(&header_crc.to_le_bytes());
    header[36..40].copy_from_slice(&frame_crc.to_le_bytes());
    out.extend_from_slice(&header);
    out.extend_from_slice(write_set);
    let padding = frame_bytes(write_set.len()) as usize - FRAME_HEADER_BYTES - write_set.len();
    out.extend_from_slice(&[0; ALIGNMENT as usize][..padding]);
    frame_crc
}

/// The salt for which the header CRC of this presumed frame header is correct. It is the CRC's initial value, computed
/// backwards one bit at a time.
pub(crate) fn salt_of(header: &[u8; FRAME_HEADER_BYTES]) -> u32 {
    /// The CRC-32C polynomial, reflected like the register.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut register = !u32_at(header, 32);
    for byte in header[..32].iter().rev() {
        for _ in 0..8 {
            register = match register >> 31 {
                1 => ((register ^ POLYNOMIAL) << 1) | 1,
                _ => register << 1,
            };
        }
        register ^= u32::from(*byte);
    }
    !register
}

/// The length of the write set in a frame that this process holds in memory.
pub(crate) fn write_set_bytes(frame: &[u8]) -> usize {
    u32_at(frame, 0) as usize
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}
