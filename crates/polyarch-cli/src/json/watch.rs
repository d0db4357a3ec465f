//! The lines of `watch`, and its cursor as text.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use polyarch_client::{Cursor, KeyChange, Operation, WriteEvent};
use serde::Serialize;

use super::gtids;
use super::record::{Key, Value};

/// A write, or a reset.
#[derive(Debug, Serialize)]
pub(crate) struct WatchObject<'a> {
    cursor: String,
    gtid: Option<String>,
    hlc: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    reset: bool,
    /// For reads that must include this position.
    token: String,
    changes: Vec<ChangeObject<'a>>,
}

#[derive(Debug, Serialize)]
struct ChangeObject<'a> {
    #[serde(flatten)]
    key: Key,
    op: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    field: &'a str,
    #[serde(flatten)]
    value: Option<Value>,
    supersedes: Vec<String>,
}

impl<'a> WatchObject<'a> {
    pub(crate) fn reset(cursor: &Cursor) -> Self {
        let (token, cursor) = (BASE64.encode(cursor.token()), cursor_text(cursor));
        Self { cursor, gtid: None, hlc: None, reset: true, token, changes: Vec::new() }
    }

    pub(crate) fn write(write: &'a WriteEvent) -> Self {
        Self {
            gtid: Some(write.gtid.to_string()),
            hlc: Some(write.hlc.to_string()),
            reset: false,
            changes: write.changes.iter().map(ChangeObject::from).collect(),
            ..Self::reset(&write.cursor)
        }
    }
}

impl<'a> From<&'a KeyChange> for ChangeObject<'a> {
    fn from(change: &'a KeyChange) -> Self {
        let (op, value) = operation_parts(&change.operation);
        let (key, field, supersedes) = (Key::of(&change.key), change.field.as_str(), gtids(&change.supersedes));
        Self { key, op, field, value: value.map(Value::of), supersedes }
    }
}

/// The name of an operation, and its value or element.
pub(crate) fn operation_parts(operation: &Operation) -> (&'static str, Option<&[u8]>) {
    match operation {
        Operation::Put(value) => ("put", Some(value)),
        Operation::Delete => ("delete", None),
        Operation::Add(element) => ("add", Some(element)),
        Operation::Remove(element) => ("remove", Some(element)),
        Operation::Count => ("count", None),
        _ => ("other", None),
    }
}

pub(crate) fn cursor_text(cursor: &Cursor) -> String {
    URL_SAFE_NO_PAD.encode(cursor.to_bytes())
}

pub(crate) fn parse_cursor(text: &str) -> Result<Cursor, &'static str> {
    let cursor = URL_SAFE_NO_PAD.decode(text.trim()).ok().and_then(|bytes| Cursor::from_bytes(&bytes));
    cursor.ok_or("not a cursor, or an incomplete one; pass the \"cursor\" of a line of `watch --json`")
}
