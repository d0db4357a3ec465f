//! The events of a watch, and its cursor as text.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use polyarch_model::api::state::StateCursor;
use polyarch_model::api::watch::{Current, Cursor, KeyChange, Operation, WriteEvent};
use serde::Serialize;
use utoipa::ToSchema;

use super::document::DocumentObject;
use super::gtids;
use super::record::{DeleteObject, KeyText, SiblingObject, ValueText};

/// A write, or a reset.
#[derive(Debug, Serialize, ToSchema)]
pub struct WatchObject {
    cursor: String,
    gtid: Option<String>,
    /// The write's timestamp: Unix milliseconds, a period and a counter.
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
    /// `put`, `delete`, `add`, `remove`, `count`, or `expire` for a change of the deadline alone.
    op: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    field: String,
    #[serde(flatten)]
    value: ValueText,
    /// The GTIDs of the values that the change replaces or removes.
    supersedes: Vec<String>,
    /// The key at delivery, which a cache applies. Null for sets and Redis keys, and if a later change of the key has it.
    current: Option<CurrentObject>,
}

/// A key as a read returns it.
#[derive(Debug, Default, Serialize, ToSchema)]
struct CurrentObject {
    /// The concurrent values of an `mv` key, or else one value. Empty if the key is absent or `omitted`.
    siblings: Vec<SiblingObject>,
    /// The deletes that are concurrent with the values of an `mv` key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    deletes: Vec<DeleteObject>,
    /// A write with this context replaces these values.
    context: Option<String>,
    /// The deadline in Unix milliseconds.
    expires_ms: Option<u64>,
    #[serde(flatten)]
    document: DocumentObject,
    /// The node could not send the values, so the key may exist. Read it with the event's `token`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    omitted: bool,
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
        Self {
            key: KeyText::of(&change.key),
            op,
            field: change.field.as_str().to_owned(),
            value: value.map(ValueText::of).unwrap_or_default(),
            supersedes: gtids(&change.supersedes),
            current: change.current.as_ref().map(CurrentObject::from),
        }
    }
}

impl From<&Current> for CurrentObject {
    fn from(current: &Current) -> Self {
        let record = match current {
            Current::Absent => return Self::default(),
            Current::Omitted => return Self { omitted: true, ..Self::default() },
            Current::Present(record) => record,
        };
        let read = &record.read;
        Self {
            siblings: SiblingObject::all(read),
            deletes: read.deletes.iter().map(DeleteObject::from).collect(),
            context: read.view.context.as_ref().map(|context| BASE64.encode(context.as_bytes())),
            expires_ms: record.deadline_ms,
            document: read.into(),
            omitted: false,
        }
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
        Operation::Expire => ("expire", None),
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
