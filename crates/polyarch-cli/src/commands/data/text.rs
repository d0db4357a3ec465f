//! Conversion of user-supplied text to UTF-8: gzip, byte order marks (BOM) and UTF-16.

use std::io::{self, BufRead, Cursor, ErrorKind, Read};

use flate2::read::MultiGzDecoder;
use polyarch_client::{Client, Error, FieldPath, KeyspaceKind, KeyspaceView, Refusal};
use polyarch_crdt::document::{self, DocumentError};
use serde_json::Value;

use crate::failure::Failure;
use crate::json::duplicates::check_unique_names;

/// Enough bytes to recognize every signature below.
const SIGNATURE_BYTES: u64 = 6;
const CHUNK_BYTES: usize = 64 << 10;

/// Signatures of files that are commonly mistaken for importable text, with the error message for each.
const UNSUPPORTED: &[(&[u8], &str)] = &[
    (b"\xff\xfe\0\0", "the file is not UTF-8 but UTF-32; save it as UTF-8"),
    (b"\0\0\xfe\xff", "the file is not UTF-8 but UTF-32; save it as UTF-8"),
    (b"PK\x03\x04", "the file is a ZIP archive or a workbook; unpack it, or save the sheet as CSV"),
    (b"\xd0\xcf\x11\xe0", "the file is a binary workbook; save the sheet as CSV"),
    (b"\x28\xb5\x2f\xfd", "the file is compressed with zstd; decompress it first"),
    (b"7z\xbc\xaf\x27\x1c", "the file is a 7z archive; unpack it first"),
    (b"\x04\x22\x4d\x18", "the file is compressed with lz4; decompress it first"),
    (b"\xfd7zXZ\0", "the file is compressed with xz; decompress it first"),
];

/// Opens text that may be compressed with gzip. The result is valid UTF-8 without a BOM.
pub(crate) fn open<'a>(input: impl Read + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let (signature, input) = peek(input)?;
    Ok(match signature.starts_with(b"\x1f\x8b") {
        true => Box::new(Decoder::new(Gzip(MultiGzDecoder::new(input)))?),
        false => Box::new(Decoder::new(input)?),
    })
}

/// Converts a document or a patch to UTF-8 without a BOM, and rejects duplicate member names.
pub(crate) fn decoded(bytes: Vec<u8>) -> Result<Vec<u8>, Failure> {
    let text = decode(Cursor::new(bytes)).map_err(Failure::usage)?;
    check_unique_names(&text).map_err(Failure::usage)?;
    Ok(text)
}

/// Parses a document in any supported encoding.
pub(crate) fn parse_document(bytes: &[u8]) -> Result<Value, DocumentError> {
    let text = decode(bytes).map_err(|error| DocumentError::NotJson(error.to_string()))?;
    check_unique_names(&text).map_err(DocumentError::NotJson)?;
    document::parse(&text)
}

/// Parses the value of one document field. Text that is not JSON becomes a string.
pub(crate) fn json_or_string(bytes: Vec<u8>, path: &FieldPath) -> Result<Value, Failure> {
    let text = decoded(bytes)?;
    match document::parse(&text) {
        Err(DocumentError::InexactNumber { field, number }) => {
            Err(Failure::usage(DocumentError::InexactNumber { field: format!("{}{field}", path.as_str()), number }))
        }
        _ => Ok(document::read(&text)),
    }
}

/// Prepares the value of a `put`. Documents and counters are text and are decoded; other values keep their exact bytes.
pub(crate) async fn value_for(client: &Client, keyspace: &str, value: Vec<u8>) -> Result<Vec<u8>, Failure> {
    let is_misencoded_json =
        matches!(value.trim_ascii_start().first(), Some(b'{' | b'[')) && str::from_utf8(&value).is_err();
    // Ordinary values need no extra request.
    if Encoding::of(&value) == (Encoding::Utf8, 0) && !is_misencoded_json && check_unique_names(&value).is_ok() {
        return Ok(value);
    }
    match kind_of(client, keyspace).await {
        Ok(KeyspaceKind::Doc | KeyspaceKind::Counter) => decoded(value),
        // A client may be allowed to write but not to list keyspaces.
        Ok(_) | Err(Error::Refused(_)) => Ok(value),
        Err(error) => Err(error.into()),
    }
}

/// The kind of the keyspace with this name or id.
pub(crate) async fn kind_of(client: &Client, keyspace: &str) -> Result<KeyspaceKind, Error> {
    view_of(client, keyspace).await.map(|view| view.kind)
}

/// Whether a keyspace has the kind `redis`, which [`kind_of`] reports as `lww`.
pub(crate) async fn is_redis(client: &Client, keyspace: &str) -> Result<bool, Error> {
    view_of(client, keyspace).await.map(|view| view.id.is_redis())
}

async fn view_of(client: &Client, keyspace: &str) -> Result<KeyspaceView, Error> {
    let keyspaces = client.keyspaces().await?;
    let found =
        keyspaces.into_iter().find(|view| (view.by_name && view.name == keyspace) || view.id.to_string() == keyspace);
    found.ok_or_else(|| Error::Refused(Refusal::UnknownKeyspace(keyspace.to_owned())))
}

fn decode(input: impl Read) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    Decoder::new(input)?.read_to_end(&mut text)?;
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// The encoding of text that starts with these bytes, and the length of its BOM.
    fn of(start: &[u8]) -> (Self, usize) {
        match start {
            [0xef, 0xbb, 0xbf, ..] => (Self::Utf8, 3),
            [0xff, 0xfe, ..] => (Self::Utf16Le, 2),
            [0xfe, 0xff, ..] => (Self::Utf16Be, 2),
            [1..=0x7f, 0, 1..=0xff, ..] => (Self::Utf16Le, 0),
            [0, 1..=0x7f, _, 1..=0xff, ..] => (Self::Utf16Be, 0),
            _ => (Self::Utf8, 0),
        }
    }

    /// Appends the longest valid prefix of `raw` to `text`, and returns its length.
    fn convert(self, raw: &[u8], text: &mut Vec<u8>) -> usize {
        let unit = match self {
            Self::Utf8 => {
                let valid = str::from_utf8(raw).map_or_else(|error| error.valid_up_to(), str::len);
                text.extend_from_slice(&raw[..valid]);
                return valid;
            }
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let mut valid = 0;
        for character in char::decode_utf16(raw.as_chunks().0.iter().map(|pair| unit(*pair))).map_while(Result::ok) {
            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            valid += 2 * character.len_utf16();
        }
        valid
    }
}

/// A reader that produces valid UTF-8. It returns all text before an invalid byte first, so its caller knows the line.
struct Decoder<R> {
    input: R,
    encoding: Encoding,
    /// Input that is not converted yet.
    raw: Vec<u8>,
    text: Vec<u8>,
    consumed: usize,
}

impl<R: Read> Decoder<R> {
    fn new(mut input: R) -> io::Result<Self> {
        let mut raw = Vec::new();
        input.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut raw)?;
        if let Some((_, message)) = UNSUPPORTED.iter().find(|(signature, _)| raw.starts_with(signature)) {
            return Err(io::Error::new(ErrorKind::InvalidData, *message));
        }
        if matches!(raw[..], [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A']) {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "the file is compressed with bzip2; decompress it first",
            ));
        }
        let (encoding, bom_bytes) = Encoding::of(&raw);
        raw.drain(..bom_bytes);
        Ok(Self { input, encoding, raw, text: Vec::new(), consumed: 0 })
    }

    /// Appends more input to `raw`; `false` at the end.
    fn read_more(&mut self) -> io::Result<bool> {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            match self.input.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => {
                    let read = read?;
                    self.raw.extend_from_slice(&chunk[..read]);
                    return Ok(read > 0);
                }
            }
        }
    }

    fn invalid(&self) -> io::Error {
        let message = match self.encoding {
            Encoding::Utf8 => format!("the file is not UTF-8 (byte 0x{:02X}); save it as UTF-8", self.raw[0]),
            _ => "the file is not UTF-8, and not valid UTF-16 either; save it as UTF-8".to_owned(),
        };
        io::Error::new(ErrorKind::InvalidData, message)
    }
}

impl<R: Read> BufRead for Decoder<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            self.text.clear();
            self.consumed = 0;
            let valid = self.encoding.convert(&self.raw, &mut self.text);
            self.raw.drain(..valid);
            // No character is longer than four bytes, so more input cannot complete this one.
            if valid == 0 && (self.raw.len() >= 4 || !self.read_more()?) {
                return if self.raw.is_empty() { Ok(&[]) } else { Err(self.invalid()) };
            }
        }
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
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
