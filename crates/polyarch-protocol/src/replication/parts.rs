//! The transfer of a feed group or a call in several frames, on links of peer protocol 5.
//!
//! Frame of a part: kind (1), version (1), whether it is [compressed](polyarch_model::compression) (1), the bytes that remain of the
//! message including this part (4, little endian), then the next bytes of the message.
//!
//! The receiver reserves address space for the message at its first part. Whole calls can come between the parts. A
//! message has at most 641 MiB, and exceeds 17 MiB only from upgrade level 5 on.

use std::borrow::Cow;

use bytes::{Buf, Bytes};
use polyarch_model::codec::{self, CodecError, Kind};
use polyarch_model::compression::{compress, decompress};
use polyarch_model::limits::wire;

/// The most bytes of the message in one part.
const PART_BYTES: usize = 256 << 10;

/// Whether a frame is a part of a message.
pub fn is_part(frame: &[u8]) -> bool {
    frame.first() == Some(&(Kind::Part as u8))
}

/// Takes the next bytes of a message, and returns their frame.
pub fn next_part(message: &mut impl Buf, compresses: bool) -> Vec<u8> {
    let [a, b, c, d] = (message.remaining() as u32).to_le_bytes();
    let header = |is_compressed: bool| [Kind::Part as u8, 1, is_compressed.into(), a, b, c, d];
    let plain = message.copy_to_bytes(message.remaining().min(PART_BYTES));
    let mut buffer = Vec::new();
    if compresses && let Some(frame) = compress(&header(true), &plain, &mut buffer) {
        return frame.to_vec();
    }
    [&header(false), &plain[..]].concat()
}

/// The parts of one message that have arrived on a stream.
#[derive(Debug, Default)]
pub struct Assembly {
    bytes: Vec<u8>,
    /// The length of the message.
    len: usize,
}

impl Assembly {
    /// Returns the message that a frame completes. A frame that is no part is a message by itself.
    ///
    /// # Errors
    /// If a part is malformed, or its message exceeds [`wire::LARGE_FRAME_BYTES_MAX`].
    pub fn push(&mut self, frame: Bytes) -> Result<Option<Bytes>, CodecError> {
        if !is_part(&frame) {
            return Ok(Some(frame));
        }
        let body = codec::body(Kind::Part, &frame)?;
        let ([is_compressed, remaining @ ..], bytes) = body.split_first_chunk::<5>().ok_or(CodecError::Malformed)?;
        let remaining = u32::from_le_bytes(*remaining) as usize;
        let plain = match is_compressed {
            0 => Cow::Borrowed(bytes),
            1 => decompress(bytes, PART_BYTES).ok_or(CodecError::Malformed)?.into(),
            _ => return Err(CodecError::Malformed),
        };
        if self.bytes.is_empty() {
            self.len = remaining;
        }
        let is_next = self.bytes.len() + remaining == self.len && plain.len() == remaining.min(PART_BYTES);
        if !is_next || self.len > wire::LARGE_FRAME_BYTES_MAX {
            return Err(CodecError::Malformed);
        }
        // Only written pages take memory. Growing in steps would copy all of them, and block the network thread.
        self.bytes.reserve_exact(remaining);
        self.bytes.extend_from_slice(&plain);
        Ok((self.bytes.len() == self.len).then(|| std::mem::take(&mut self.bytes).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_complete_with_its_last_part_and_other_frames_pass_between_parts() {
        for (len, compresses) in [(2 * PART_BYTES, false), (2 * PART_BYTES + 1, true)] {
            let message: Bytes = (0..len).map(|at| (at / 1_000) as u8).collect();
            let mut rest = message.clone();
            let mut assembly = Assembly::default();
            while rest.has_remaining() {
                assert_eq!(assembly.push("other".into()), Ok(Some("other".into())));
                let part = next_part(&mut rest, compresses);
                assert_eq!(part.len() < PART_BYTES / 10, compresses);
                assert!(assembly.push(part.into()) == Ok(rest.is_empty().then(|| message.clone())));
            }
        }
    }

    #[test]
    fn a_malformed_part_is_rejected() {
        let long = [&b"L\x01\x00\xff\xff\xff\x7f"[..], &[0; PART_BYTES]].concat();
        for frame in [&b"L\x01"[..], b"L\x02\x00", b"L\x01\x02\x01\0\0\0x", b"L\x01\0\x02\0\0\0x", &long] {
            assert!(Assembly::default().push(Bytes::copy_from_slice(frame)).is_err());
        }
    }
}
