//! Decoding of the values on a command line, which depends on the kind of their keyspace.

use std::io::Cursor;

use polyarch_client::{Client, Error, FieldPath, KeyspaceKind, KeyspaceView, Refusal};
use polyarch_crdt::document::{self, DocumentError};
use polyarch_transfer::json::check_unique_names;
use polyarch_transfer::text::{decode, marked_encoding};
use serde_json::Value;

use crate::failure::Failure;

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
