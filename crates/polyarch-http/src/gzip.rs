//! Compression of event streams that holds no event back.
//!
//! Each chunk is deflated by itself. (Rejected: one encoder for a stream, which keeps 300 KiB while the stream is idle.)

use std::io::{self, Write as _};
use std::mem::take;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT_ENCODING;
use bytes::Bytes;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};
use futures_util::stream::{self, Stream, StreamExt as _};

/// RFC 1952: deflate, without a name or a time.
const HEADER: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// RFC 1951: an empty block that is marked as the last.
const LAST_BLOCK: &[u8] = &[3, 0];
/// A page is compressed as the client takes it, so it keeps its reservation and does not occupy the thread.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Less text fits in a packet, and is not worth an encoder for each listener.
const STORED_BYTES_MAX: u16 = 1_200;
const LEVEL: Compression = Compression::new(2);

pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight > Some(0.0)
    })
}

pub(crate) fn compress(pages: impl Stream<Item = Bytes>) -> impl Stream<Item = io::Result<Vec<u8>>> {
    let mut crc = Crc::new();
    let chunks = pages.flat_map(|page| stream::iter(chunks_of(page)));
    let blocks = chunks.map(Some).chain(stream::iter([None])).map(move |chunk| match chunk {
        Some(chunk) => {
            crc.update(&chunk);
            deflate(&chunk)
        }
        None => Ok([LAST_BLOCK, &crc.sum().to_le_bytes(), &crc.amount().to_le_bytes()].concat()),
    });
    stream::iter([Ok(HEADER.to_vec())]).chain(blocks)
}

fn chunks_of(mut page: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!page.is_empty()).then(|| page.split_to(page.len().min(CHUNK_BYTES_MAX))))
}

/// Returns blocks that end on a byte, and do not end the stream.
fn deflate(chunk: &[u8]) -> io::Result<Vec<u8>> {
    if let Ok(len @ ..=STORED_BYTES_MAX) = u16::try_from(chunk.len()) {
        return Ok([&[0][..], &len.to_le_bytes(), &(!len).to_le_bytes(), chunk].concat());
    }
    let mut encoder = DeflateEncoder::new(Vec::new(), LEVEL);
    encoder.write_all(chunk)?;
    // The first flush can find the encoder's output buffer full, and then writes no marker.
    encoder.flush()?;
    encoder.flush()?;
    Ok(take(encoder.get_mut()))
}

#[cfg(test)]
mod tests {
    use flate2::write::GzDecoder;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn every_chunk_can_be_decoded_before_the_next_arrives() {
        let mut noise = vec![0; 200_000];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        let text: Vec<u8> = noise.iter().map(|byte| b'0' + byte % 64).collect();
        let lengths = [1, 1_200, 1_201, 200_000].into_iter().chain((30_000..66_000).step_by(997));
        let pages: Vec<_> = lengths.flat_map(|len| [&noise[..len], &text[..len]]).map(Bytes::copy_from_slice).collect();
        let blocks: Vec<_> = compress(stream::iter(pages.clone())).collect().now_or_never().unwrap();
        let mut chunks = [Bytes::new()].into_iter().chain(pages.into_iter().flat_map(chunks_of));
        let mut decoder = GzDecoder::new(Vec::new());
        for block in blocks {
            decoder.write_all(&block.unwrap()).unwrap();
            decoder.flush().unwrap();
            assert!(take(decoder.get_mut()) == chunks.next().unwrap_or_default());
        }
        decoder.finish().unwrap();
    }

    #[test]
    fn a_weight_of_zero_rejects_gzip() {
        let accepts = |text: &str| is_accepted(&HeaderMap::from_iter([(ACCEPT_ENCODING, text.parse().unwrap())]));
        assert_eq!(["br, GZIP", "gzip; q=0.5", "gzip;q=0", "identity"].map(accepts), [true, true, false, false]);
    }
}
