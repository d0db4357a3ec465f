//! The frames that members and clients exchange, as raw bytes.

use std::fmt::Debug;

use bytes::Bytes;
use polyarch_crdt::expiry::Expiry;
use polyarch_model::api::WireLayout;
use polyarch_model::api::watch::Cursor;
use polyarch_model::api::{ClientRequest, ClientResponse};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::limits::wire;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::increment::IncrementFetch;
use polyarch_model::replication::snapshot::{SnapshotPart, SnapshotRequest};
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, compress_part, decompress_part};
use polyarch_protocol::peer::{FeedGroup, PeerMessage};
use polyarch_transport::{FRAME_HEADER_BYTES, FrameDecoder, FrameError};

/// An input is used both as a frame, whose first byte selects the decoder, and as a stream of frames.
///
/// Whatever a decoder accepts survives encoding and decoding again. The frames of a stream do not depend on how the
/// stream is split.
pub fn wire_frames(data: &[u8]) {
    frame(data);
    let frames = stream(data, data.len().max(1));
    assert_eq!(frames, stream(data, 1 + data.len() % 7), "the same stream in other pieces");
    frames.iter().for_each(|bytes| frame(bytes));
    let header = (data.len() as u32).to_le_bytes();
    let twice = [&header, data, &header, data].concat();
    assert_eq!(stream(&twice, 1 + data.len() / 3), [data, data], "each frame comes as it was sent");
}

/// An input is a compressed group of a feed, without its kind and version.
pub fn compressed_groups(data: &[u8]) {
    feed_group(&[b"Z\x01", data].concat());
    let group = FeedGroup { subscription: 7, write_sets: vec![Bytes::copy_from_slice(data)] };
    if !data.is_empty() {
        let frame = group.encode_compressed().unwrap_or_else(|| group.encode());
        assert_eq!(FeedGroup::decode(&frame.into()), Ok(group), "what was compressed comes back");
    }
}

/// The frames of a stream that arrives in pieces of `piece` bytes.
fn stream(bytes: &[u8], piece: usize) -> Vec<Bytes> {
    let mut decoder = FrameDecoder::default();
    let mut frames = Vec::new();
    let mut taken = 0;
    for piece in bytes.chunks(piece) {
        decoder.push(piece);
        loop {
            match decoder.next(wire::CONTROL_BYTES_MAX) {
                Ok(Some(frame)) => {
                    taken += FRAME_HEADER_BYTES + frame.len();
                    frames.push(frame);
                }
                Ok(None) => break,
                Err(FrameError::TooLarge { len, max }) => {
                    assert!(len > max);
                    return frames;
                }
                Err(error) => unreachable!("{error} in the middle of a stream"),
            }
        }
    }
    assert_eq!(taken + decoder.buffered_bytes(), bytes.len(), "no byte is lost or made up");
    assert_eq!(decoder.finish().is_ok(), taken == bytes.len());
    frames
}

/// Checks that a decoded value survives encoding and decoding again.
fn read_again<T: PartialEq + Debug, E: Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Result<T, E>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> Option<T> {
    let read = decode(bytes).ok()?;
    let again = decode(&encode(&read)).expect("what was written reads");
    assert_eq!(again, read);
    Some(read)
}

/// Decodes a frame according to its kind byte.
pub(super) fn frame(bytes: &[u8]) {
    match bytes.first() {
        Some(b'P') => peer_message(bytes),
        Some(b'F') => feed_group(bytes),
        Some(b'T') => request(bytes),
        Some(b'E' | b'X') => _ = read_again(bytes, ClientResponse::decode, ClientResponse::encode),
        Some(b'Q' | b'q') => previous_request(bytes),
        Some(b'A' | b'a') => _ = ClientResponse::decode(bytes).map(|read| read.encode_as(WireLayout::Previous)),
        Some(b'S') => _ = read_again(bytes, SystemRecord::decode, |record| record.encode().to_vec()),
        Some(b'R' | b'G') => snapshot_request(bytes),
        Some(b'I') => _ = read_again(bytes, IncrementFetch::decode, IncrementFetch::encode),
        Some(b'N' | b'Y') => snapshot_part(bytes),
        Some(b'W') => write_set(bytes),
        // Expiries and cursors start with their version, not with a kind.
        Some(1) => {
            read_again(bytes, |bytes| Expiry::decode(bytes).ok_or(()), |expiry| expiry.encode().to_vec());
            read_again(bytes, |bytes| Cursor::from_bytes(bytes).ok_or(()), Cursor::to_bytes);
        }
        // Each decoder rejects other kinds.
        _ => {
            assert!(PeerMessage::decode(bytes).is_err() && ClientRequest::decode(bytes).is_err());
            assert!(ClientResponse::decode(bytes).is_err() && SystemRecord::decode(bytes).is_err());
            assert!(SnapshotRequest::decode(bytes).is_err() && SnapshotPart::decode(bytes).is_err());
            assert!(SnapshotFetch::decode(bytes).is_err() && !SnapshotRequest::is_kind(bytes));
            assert!(WriteSet::decode(bytes).is_err() && ClientRequest::peek_id(bytes).is_none());
        }
    }
}

fn peer_message(bytes: &[u8]) {
    read_again(bytes, PeerMessage::decode, PeerMessage::encode);
}

fn snapshot_request(bytes: &[u8]) {
    assert!(SnapshotRequest::is_kind(bytes));
    let older = read_again(bytes, SnapshotRequest::decode, SnapshotRequest::encode);
    let fetch = read_again(bytes, |bytes| SnapshotFetch::decode(bytes).map(|(fetch, _)| fetch), SnapshotFetch::encode);
    if let Some(older) = older {
        assert_eq!(fetch.map(|fetch| fetch.resume), Some(older.resume));
    }
}

fn snapshot_part(bytes: &[u8]) {
    let Ok(plain) = decompress_part(Bytes::copy_from_slice(bytes)) else { return };
    if read_again(&plain, SnapshotPart::decode, SnapshotPart::encode).is_some() {
        assert_eq!(decompress_part(compress_part(plain.to_vec()).into()), Ok(plain), "compressed, it is the same");
    }
}

fn request(bytes: &[u8]) {
    let Some(request) = read_again(bytes, ClientRequest::decode, ClientRequest::encode) else { return };
    assert_eq!(ClientRequest::peek_id(bytes), Some(request.id));
}

fn previous_request(bytes: &[u8]) {
    let Ok(request) = ClientRequest::decode(bytes) else { return };
    assert_eq!(ClientRequest::peek_id(bytes), Some(request.id));
    assert!(request.encode_as(WireLayout::Previous).is_ok(), "it has no added field");
}

fn feed_group(bytes: &[u8]) {
    let decode = |bytes: &[u8]| FeedGroup::decode(&Bytes::copy_from_slice(bytes));
    let Some(group) = read_again(bytes, decode, FeedGroup::encode) else { return };
    assert!(group.write_sets.iter().all(|bytes| (1..=wire::WRITE_SET_BYTES_MAX).contains(&bytes.len())));
    if let Some(compressed) = group.encode_compressed() {
        assert_eq!(decode(&compressed).as_ref(), Ok(&group), "compressed, it is the same");
    }
    group.write_sets.iter().for_each(|bytes| write_set(bytes));
}

fn write_set(bytes: &[u8]) {
    let Some(write_set) = read_again(bytes, WriteSet::decode, |write_set| write_set.encode().to_vec()) else { return };
    assert_eq!(WriteSet::peek_dot(bytes), Ok(write_set.dot));
}
