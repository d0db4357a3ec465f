//! Text from and for users: gzip, byte order marks (BOM), encodings, durations and escaping.

mod code_page;
mod decoder;
mod escape;

use std::io::{self, BufRead, Cursor, Read};

pub use encoding_rs::Encoding;
use flate2::read::MultiGzDecoder;

pub use code_page::parse_encoding;
pub(crate) use decoder::Charset;
pub use decoder::marked_encoding;
use decoder::{Decoder, SIGNATURE_BYTES};
pub use escape::{escaped, is_unprintable, printable, printable_line, quoted, shortened, unescaped};
pub use polyarch_model::duration::{duration_text, parse_duration};

/// Opens text that may be compressed with gzip. The result is valid UTF-8 without a BOM.
pub(crate) fn open<'a>(input: impl Read + 'a, charset: Charset) -> io::Result<Box<dyn BufRead + 'a>> {
    let (signature, input) = peek(input)?;
    if signature.starts_with(b"\x1f\x8b") {
        return Ok(Box::new(Decoder::new(Gzip(MultiGzDecoder::new(input)), charset)?));
    }
    Ok(Box::new(Decoder::new(input, charset)?))
}

/// Converts UTF-8 or UTF-16 to UTF-8 without a BOM. Any other input is an error.
pub fn decode(input: impl Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    Decoder::new(input, Charset::Unicode)?.read_to_end(&mut text)?;
    Ok(text)
}

/// Returns the first bytes of the input, and the complete input.
fn peek(mut input: impl Read) -> io::Result<(Vec<u8>, impl Read)> {
    let mut signature = Vec::new();
    input.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut signature)?;
    Ok((signature.clone(), Cursor::new(signature).chain(input)))
}

/// A gzip stream whose errors name gzip as their source.
struct Gzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let described = |error: io::Error| io::Error::new(error.kind(), format!("cannot decompress gzip: {error}"));
        self.0.read(buffer).map_err(described)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one byte per read, like a slow pipe.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    #[test]
    fn characters_that_span_reads_are_decoded() {
        let text = "{\"é\": \"€ 𝄞\"}";
        for source in [text.to_owned(), format!("\u{feff}{text}")] {
            let utf16 = |unit: fn(u16) -> [u8; 2]| source.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            for bytes in [source.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(decode(Trickle(&bytes)).unwrap(), text.as_bytes());
            }
        }
    }

    #[test]
    fn invalid_and_truncated_characters_are_errors() {
        for bytes in [&b"caf\xe9 au lait"[..], b"caf\xc3", b"\xff\xfea\0b", b"\xff\xfea\0\0\xd8b\0"] {
            assert!(decode(bytes).unwrap_err().to_string().contains("not UTF-8"), "{bytes:?}");
        }
    }
}
