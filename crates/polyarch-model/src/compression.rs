//! The compressed format on disk and on links: the uncompressed length (4 bytes, little-endian), then one LZ4 block.

/// The maximum expansion of an LZ4 block. A greater declared length is rejected before memory is allocated.
const RATIO_MAX: usize = 255;
const LENGTH_BYTES: usize = 4;

/// Overwrites `buffer` with `header` and the compressed `plain`, and returns the result. Returns `None` unless
/// compression saves at least an eighth.
pub fn compress<'a>(header: &[u8], plain: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let len = u32::try_from(plain.len()).ok()?;
    let start = header.len() + LENGTH_BYTES;
    let space = start + lz4_flex::block::get_maximum_output_size(plain.len());
    if buffer.len() < space {
        buffer.resize(space, 0);
    }
    buffer[..header.len()].copy_from_slice(header);
    buffer[header.len()..start].copy_from_slice(&len.to_le_bytes());
    let end = start + lz4_flex::block::compress_into(plain, &mut buffer[start..]).ok()?;
    (end <= plain.len() - plain.len() / 8).then(|| &buffer[..end])
}

/// The declared uncompressed length. `compressed` starts after the header.
fn decompressed_len(compressed: &[u8]) -> Option<usize> {
    compressed.first_chunk::<LENGTH_BYTES>().map(|len| u32::from_le_bytes(*len) as usize)
}

/// Decompresses the bytes after the header; `None` if they are corrupt or expand beyond `bytes_max`.
pub fn decompress(compressed: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let (len, block) = (decompressed_len(compressed)?, &compressed[LENGTH_BYTES..]);
    if len > bytes_max || len / RATIO_MAX > block.len() {
        return None;
    }
    lz4_flex::block::decompress(block, len).ok().filter(|plain| plain.len() == len)
}
