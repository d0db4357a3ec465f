//! Framing, which splits a byte stream into messages.
//!
//! ```text
//! +----------------+------------------+
//! | length, u32 LE | `length` bytes   |   and so on until the stream ends
//! +----------------+------------------+
//! ```
//!
//! The decoder does no I/O: it takes bytes and returns frames, so it can be tested with hostile input without a stream.
//! Two rules make it safe:
//!
//! - A length is checked against the limit before it is used.
//! - Memory use depends on the bytes received, never on the announced length. A peer that opens a thousand streams and
//!   announces the largest permitted frame on each makes the decoders hold four thousand bytes. Only a caller
//!   that limits the sum of such frames reserves their memory in advance.

use bytes::{Buf, Bytes, BytesMut};

/// The size of a frame's header, in bytes.
pub const FRAME_HEADER_BYTES: usize = 4;

/// A buffer grows at least by this much, so that many small frames share one allocation.
pub(crate) const BUFFER_BYTES_MIN: usize = 16 * 1024;

/// An empty buffer larger than this is freed instead of being kept for the next frame.
const BUFFER_BYTES_KEPT: usize = 64 * 1024;

/// Splits bytes into frames, in whatever chunks they arrive.
///
/// ```
/// use polyarch_transport::FrameDecoder;
///
/// let mut decoder = FrameDecoder::default();
/// decoder.push(&[2, 0, 0, 0, b'h']);
/// assert_eq!(decoder.next(1024)?, None);
/// decoder.push(b"i");
/// assert_eq!(decoder.next(1024)?.as_deref(), Some(&b"hi"[..]));
/// decoder.finish()?;
/// # Ok::<(), polyarch_transport::FrameError>(())
/// ```
#[derive(Debug, Default)]
pub struct FrameDecoder {
    /// The received bytes that were not returned yet. They begin at the header of a frame.
    buffer: BytesMut,
}

impl FrameDecoder {
    /// Adds the next bytes of the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.buffer.capacity() - self.buffer.len() < bytes.len() {
            self.buffer.reserve(bytes.len().max(BUFFER_BYTES_MIN));
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Allocates the buffer for the next frame, which has `len` bytes. A buffer that grows instead leaves copies with
    /// the allocator, which can take twice as much memory as the frame.
    pub(crate) fn reserve(&mut self, len: usize) {
        let end = FRAME_HEADER_BYTES + len;
        if len > BUFFER_BYTES_KEPT && self.buffer.capacity() < end {
            // The last read can include the start of later frames.
            self.buffer.reserve(end + BUFFER_BYTES_KEPT - self.buffer.len());
        }
    }

    /// The next complete frame, without its header, or `None` until more bytes are [pushed](Self::push).
    ///
    /// A frame shares its memory with the frames that arrived with it (usually 16 KiB). Copy a frame to keep it for
    /// long.
    ///
    /// # Errors
    ///
    /// [`FrameError::TooLarge`] when the next frame is longer than `frame_bytes_max`. The decoder stays at that frame,
    /// and returns the same error again.
    pub fn next(&mut self, frame_bytes_max: usize) -> Result<Option<Bytes>, FrameError> {
        let Some(len) = self.announced(frame_bytes_max)? else { return Ok(None) };
        if self.buffer.len() - FRAME_HEADER_BYTES < len {
            return Ok(None);
        }
        self.buffer.advance(FRAME_HEADER_BYTES);
        let frame = self.buffer.split_to(len).freeze();
        if self.buffer.is_empty() && self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer = BytesMut::new();
        } else if len > BUFFER_BYTES_KEPT && self.buffer.len() < len {
            // The rest shares the frame's allocation, which would otherwise outlive the frame.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(frame))
    }

    /// The length of the next frame, without its header, once that is known. The frame need not be complete.
    ///
    /// # Errors
    ///
    /// [`FrameError::TooLarge`] as for [`next`](Self::next).
    pub fn announced(&self, frame_bytes_max: usize) -> Result<Option<usize>, FrameError> {
        let Some(header) = self.buffer.first_chunk::<FRAME_HEADER_BYTES>() else { return Ok(None) };
        // Usize has at least 32 bits wherever a runtime with sockets exists.
        let len = u32::from_le_bytes(*header) as usize;
        match len > frame_bytes_max {
            true => Err(FrameError::TooLarge { len, max: frame_bytes_max }),
            false => Ok(Some(len)),
        }
    }

    /// Bytes that were pushed and not yet returned as frames.
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Declares that the stream has ended.
    ///
    /// # Errors
    ///
    /// [`FrameError::Truncated`] when it ended inside a frame. Call this once [`next`](Self::next) returns `None`,
    /// because complete frames that were not yet taken count as the beginning of a truncated one.
    pub fn finish(&self) -> Result<(), FrameError> {
        match self.buffer.len() {
            0 => Ok(()),
            have => Err(FrameError::Truncated { have }),
        }
    }
}

/// Why bytes are not a sequence of frames. The frames returned earlier are complete and valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The peer announced a frame longer than the caller's limit. Nothing was allocated for it. Close the connection:
    /// the sender does not respect the limits.
    #[error("a frame of {len} bytes was announced, the limit is {max}")]
    TooLarge {
        /// The announced length in bytes, without header.
        len: usize,
        /// The limit that was given.
        max: usize,
    },
    /// The stream ended inside a frame: the sender was dropped, or failed, in the middle of a write. The bytes of that
    /// frame are lost; request them again on a new stream.
    #[error("the stream ended inside a frame, after {have} bytes of it")]
    Truncated {
        /// The received bytes of the frame, including its header.
        have: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encode(frames: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend_from_slice(&u32::try_from(frame.len()).unwrap().to_le_bytes());
            bytes.extend_from_slice(frame);
        }
        bytes
    }

    #[test]
    fn an_announced_length_allocates_nothing() {
        let mut decoder = FrameDecoder::default();
        decoder.push(&(1u32 << 30).to_le_bytes());
        assert_eq!(decoder.next(1 << 30), Ok(None));
        assert_eq!(decoder.announced(1 << 30), Ok(Some(1 << 30)));
        assert!(decoder.buffer.capacity() <= BUFFER_BYTES_MIN);
    }

    #[test]
    fn a_frame_at_the_limit_passes_and_one_byte_more_does_not() {
        let mut decoder = FrameDecoder::default();
        decoder.push(&encode(&[vec![7; 10], vec![8; 11]]));
        assert_eq!(decoder.next(10).unwrap().unwrap(), vec![7; 10]);
        assert_eq!(decoder.next(10), Err(FrameError::TooLarge { len: 11, max: 10 }));
        assert_eq!(decoder.next(10), Err(FrameError::TooLarge { len: 11, max: 10 }), "there is no way past it");
    }

    #[test]
    fn an_end_inside_a_header_or_a_body_is_not_a_clean_end() {
        let whole = encode(&[vec![1, 2, 3]]);
        for cut in 1..whole.len() {
            let mut decoder = FrameDecoder::default();
            decoder.push(&whole[..cut]);
            assert_eq!(decoder.next(100), Ok(None));
            assert_eq!(decoder.finish(), Err(FrameError::Truncated { have: cut }));
        }
        assert_eq!(FrameDecoder::default().finish(), Ok(()));
    }

    #[test]
    fn the_memory_of_a_large_frame_is_freed() {
        let mut decoder = FrameDecoder::default();
        decoder.push(&encode(&[vec![0; 1 << 20]]));
        drop(decoder.next(1 << 20).unwrap().unwrap());
        assert!(decoder.buffer.capacity() <= BUFFER_BYTES_KEPT);
    }

    #[test]
    fn the_decoder_keeps_no_part_of_a_large_frames_buffer() {
        let bytes = encode(&[vec![0; 1 << 20], vec![7; 3]]);
        for missing in [0, 1, 7] {
            let (first, rest) = bytes.split_at(bytes.len() - missing);
            let mut decoder = FrameDecoder::default();
            decoder.push(first);
            assert!(decoder.next(1 << 20).unwrap().unwrap().is_unique());
            decoder.push(rest);
            assert_eq!(decoder.next(1 << 20).unwrap().unwrap(), vec![7; 3]);
        }
    }

    #[test]
    fn a_reserved_frame_is_never_moved() {
        let bytes = encode(&[vec![5; 1 << 20], vec![7; 2_000]]);
        let mut decoder = FrameDecoder::default();
        decoder.push(&bytes[..1_000]);
        decoder.reserve(1 << 20);
        let capacity = decoder.buffer.capacity();
        for chunk in bytes[1_000..].chunks(1_000) {
            decoder.reserve(1 << 20);
            decoder.push(chunk);
            assert_eq!(decoder.buffer.capacity(), capacity);
        }
        assert_eq!(decoder.next(1 << 20).unwrap().unwrap(), vec![5; 1 << 20]);
    }

    proptest! {
        #[test]
        fn frames_survive_any_cut_into_pieces(
            frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..40),
            pieces in prop::collection::vec(1usize..300, 1..60)
        ) {
            let bytes = encode(&frames);
            let mut decoder = FrameDecoder::default();
            let (mut rest, mut came) = (&bytes[..], Vec::new());
            for piece in pieces.iter().cycle() {
                if rest.is_empty() { break; }
                let (head, tail) = rest.split_at((*piece).min(rest.len()));
                decoder.push(head);
                rest = tail;
                while let Some(frame) = decoder.next(200).unwrap() { came.push(frame.to_vec()); }
            }
            prop_assert_eq!(came, frames);
            prop_assert_eq!(decoder.finish(), Ok(()));
        }

        #[test]
        fn hostile_bytes_give_frames_within_the_limit_or_an_error(
            bytes in prop::collection::vec(any::<u8>(), 0..4096), limit in 0usize..600
        ) {
            check_hostile(&bytes, limit);
        }

        #[test]
        fn mutated_frames_give_frames_within_the_limit_or_an_error(
            frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..100), 1..20),
            flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
            cut in any::<prop::sample::Index>()
        ) {
            let mut bytes = encode(&frames);
            for (at, value) in flips { let at = at.index(bytes.len()); bytes[at] = value; }
            bytes.truncate(cut.index(bytes.len()) + 1);
            check_hostile(&bytes, 100);
        }
    }

    /// Checks that there is no panic, no frame beyond the limit and no invented byte, and that memory stays within a
    /// constant of the input's size.
    fn check_hostile(bytes: &[u8], limit: usize) {
        let mut decoder = FrameDecoder::default();
        let mut handed_out = 0;
        for piece in bytes.chunks(97) {
            decoder.push(piece);
            while let Ok(Some(frame)) = decoder.next(limit) {
                assert!(frame.len() <= limit);
                handed_out += frame.len() + FRAME_HEADER_BYTES;
            }
        }
        assert_eq!(handed_out + decoder.buffered_bytes(), bytes.len());
        assert!(decoder.buffer.capacity() <= 2 * bytes.len() + BUFFER_BYTES_MIN);
    }
}
