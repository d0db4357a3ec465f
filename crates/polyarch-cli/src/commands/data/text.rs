//! Conversion of user-supplied text to UTF-8: gzip, byte order marks (BOM) and other encodings.

use std::io::{self, BufRead, Cursor, Read};

use flate2::read::MultiGzDecoder;
use polyarch_client::{Client, Error, FieldPath, KeyspaceKind, KeyspaceView, Refusal};
use polyarch_crdt::document::{self, DocumentError};
use serde_json::Value;

use super::decoder::{Charset, Decoder, SIGNATURE_BYTES, marked_encoding};
use crate::failure::Failure;
use crate::json::duplicates::check_unique_names;

/// Opens text that may be compressed with gzip. The result is valid UTF-8 without a BOM.
pub(crate) fn open<'a>(input: impl Read + 'a, charset: Charset) -> io::Result<Box<dyn BufRead + 'a>> {
    let (signature, input) = peek(input)?;
    if signature.starts_with(b"\x1f\x8b") {
        return Ok(Box::new(Decoder::new(Gzip(MultiGzDecoder::new(input)), charset)?));
    }
    Ok(Box::new(Decoder::new(input, charset)?))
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
    if marked_encoding(&value).is_none() && !is_misencoded_json && check_unique_names(&value).is_ok() {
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

/// The keyspace with this name or id.
pub(crate) async fn view_of(client: &Client, keyspace: &str) -> Result<KeyspaceView, Error> {
    let keyspaces = client.keyspaces().await?;
    let found =
        keyspaces.into_iter().find(|view| (view.by_name && view.name == keyspace) || view.id.to_string() == keyspace);
    found.ok_or_else(|| Error::Refused(Refusal::UnknownKeyspace(keyspace.to_owned())))
}

fn decode(input: impl Read) -> io::Result<Vec<u8>> {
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
