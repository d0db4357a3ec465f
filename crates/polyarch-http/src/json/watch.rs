//! The events of a watch, and its cursor as text.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use polyarch_model::api::state::StateCursor;
use polyarch_model::api::watch::{Cursor, KeyChange, Operation, WriteEvent};
use serde::Serialize;
use utoipa::ToSchema;

use super::gtids;
use super::record::{KeyText, ValueText};

/// A write, or a reset.
#[derive(Debug, Serialize, ToSchema)]
pub struct WatchObject {
    cursor: String,
    gtid: Option<String>,
    hlc: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    reset: bool,
    /// For reads that must include this position.
    token: String,
    changes: Vec<ChangeObject>,
}

#[derive(Debug, Serialize, ToSchema)]
struct ChangeObject {
    #[serde(flatten)]
    key: KeyText,
    /// `put`, `delete`, `add`, `remove` or `count`.
    op: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    field: String,
    #[serde(flatten)]
    value: ValueText,
    supersedes: Vec<String>,
}

impl WatchObject {
    pub fn reset(cursor: &Cursor) -> Self {
        let (token, cursor) = (BASE64.encode(cursor.token()), cursor_text(cursor));
        Self { cursor, gtid: None, hlc: None, reset: true, token, changes: Vec::new() }
    }

    pub fn write(write: &WriteEvent) -> Self {
        Self {
            gtid: Some(write.gtid.to_string()),
            hlc: Some(write.hlc.to_string()),
            reset: false,
            changes: write.changes.iter().map(ChangeObject::from).collect(),
            ..Self::reset(&write.cursor)
        }
    }
}

impl From<&KeyChange> for ChangeObject {
    fn from(change: &KeyChange) -> Self {
        let (op, value) = operation_parts(&change.operation);
        let (key, field, supersedes) =
            (KeyText::of(&change.key), change.field.as_str().to_owned(), gtids(&change.supersedes));
        Self { key, op, field, value: value.map(ValueText::of).unwrap_or_default(), supersedes }
    }
}

/// The name of an operation, and its value or element.
pub fn operation_parts(operation: &Operation) -> (&'static str, Option<&[u8]>) {
    match operation {
        Operation::Put(value) => ("put", Some(value)),
        Operation::Delete => ("delete", None),
        Operation::Add(element) => ("add", Some(element)),
        Operation::Remove(element) => ("remove", Some(element)),
        Operation::Count => ("count", None),
        _ => ("other", None),
    }
}

pub fn cursor_text(cursor: &Cursor) -> String {
    URL_SAFE_NO_PAD.encode(cursor.to_bytes())
}

pub fn parse_cursor(text: &str) -> Result<Cursor, &'static str> {
    let cursor = URL_SAFE_NO_PAD.decode(text.trim()).ok().and_then(|bytes| Cursor::from_bytes(&bytes));
    cursor.ok_or("not a cursor, or an incomplete one; pass the \"cursor\" of a line of `watch --json`")
}

pub fn state_cursor_text(cursor: &StateCursor) -> String {
    URL_SAFE_NO_PAD.encode(cursor.to_bytes())
}

pub fn parse_state_cursor(text: &str) -> Option<StateCursor> {
    StateCursor::from_bytes(&URL_SAFE_NO_PAD.decode(text.trim()).ok()?)
}
