//! Conversion of input records for the kind of their keyspace.

use bytes::Bytes;
use polyarch_client::KeyspaceKind;
use polyarch_crdt::counter::NUMBER_MAX;
use polyarch_crdt::document::{self, DocumentError};
use polyarch_model::limits::{Limits, wire};

use crate::formats::mongodb::unwrapped_number;
use crate::json::check_unique_names;
use crate::json::input::{Content, Entry, InputRecord, InputValue};
use crate::text::quoted;

/// A record that is ready to be written.
pub(super) struct Shaped {
    /// For a set, the values are its elements.
    pub(super) record: InputRecord,
    /// The number of siblings that the keyspace cannot store.
    pub(super) dropped: u64,
}

/// Validates a record, and gives documents and counters the form in which a node returns them.
pub(super) fn shape(entry: Entry, kind: KeyspaceKind) -> Result<Shaped, String> {
    let key = entry.key().clone();
    let shaped = convert(entry, kind).and_then(|shaped| check_size(&shaped.record).map(|()| shaped));
    shaped.map_err(|cause| format!("key {}: {cause}", quoted(key)))
}

fn convert(entry: Entry, kind: KeyspaceKind) -> Result<Shaped, String> {
    match entry {
        Entry::Plain { key, content, context } => {
            let values = match kind {
                KeyspaceKind::Set => content.into_elements()?,
                _ => vec![single_value(content, kind)?],
            };
            let values = values.into_iter().map(InputValue::plain).collect();
            Ok(Shaped { record: InputRecord { key, values, context }, dropped: 0 })
        }
        Entry::Redis(_) => Err("a Redis key can be imported only into the keyspaces redis-0 to redis-15".to_owned()),
        Entry::Siblings(record)
            if has_deadline(&record) && matches!(kind, KeyspaceKind::Counter | KeyspaceKind::Set) =>
        {
            Err(format!("a {} keyspace has no expiry; remove `deadline_ms` from the record", kind.as_str()))
        }
        Entry::Siblings(record) if matches!(kind, KeyspaceKind::Mv | KeyspaceKind::Set) => {
            Ok(Shaped { record, dropped: 0 })
        }
        Entry::Siblings(InputRecord { key, mut values, context }) => {
            values.sort_by_key(|value| (value.hlc, value.gtid));
            let newest = values.pop().expect("a record has at least one sibling");
            let dropped = values.iter().filter(|older| older.value != newest.value).count() as u64;
            let value = single_value(Content::Text(newest.value), kind)?;
            Ok(Shaped { record: InputRecord { key, values: vec![InputValue { value, ..newest }], context }, dropped })
        }
    }
}

fn has_deadline(record: &InputRecord) -> bool {
    record.values.iter().any(|value| value.deadline_ms.is_some())
}

fn single_value(content: Content, kind: KeyspaceKind) -> Result<Bytes, String> {
    match kind {
        KeyspaceKind::Doc => match content {
            Content::String(text) => Ok(document::text(&String::from_utf8_lossy(&text).into())),
            other => canonical_document(other.into_bytes()),
        },
        KeyspaceKind::Counter => match unwrapped_number(content).integer()? {
            number if number.unsigned_abs() <= NUMBER_MAX.unsigned_abs() => Ok(number.to_string().into()),
            number => Err(format!("{number} exceeds a counter's limit of 2^126")),
        },
        _ => Ok(content.into_bytes()),
    }
}

fn canonical_document(text: Bytes) -> Result<Bytes, String> {
    check_unique_names(&text)?;
    // A parsed document can take 100 times the memory of its text. The node checks a larger one, if it accepts its size.
    if text.len() > Limits::default().value_bytes_max {
        return Ok(text);
    }
    let checked = document::parse(&text).and_then(|value| document::leaves(&value).map(|_| document::text(&value)));
    checked.map_err(|error| match error {
        DocumentError::NotJson(cause) => {
            // The position is in the value, and would be mistaken for one in the file.
            let cause = cause.rsplit_once(" at line ").map_or(cause.as_str(), |(cause, _)| cause);
            format!("the value {} is not a JSON document: {cause}", quoted(&text))
        }
        error => error.to_string(),
    })
}

/// Applies the limits of the protocol. A node has its own, lower limits.
fn check_size(record: &InputRecord) -> Result<(), String> {
    let (key_bytes, value_bytes) = (record.key.len(), longest_value(record));
    if key_bytes > wire::KEY_BYTES_MAX {
        return Err(format!("the key has {key_bytes} bytes, the limit is {}", wire::KEY_BYTES_MAX));
    }
    match value_bytes > wire::WRITE_SET_BYTES_MAX {
        true => Err(format!("the value has {value_bytes} bytes, the limit is {}", wire::WRITE_SET_BYTES_MAX)),
        false => Ok(()),
    }
}

/// Whether a node with the default limits would reject the record for its size.
pub(super) fn exceeds_default_limits(record: &InputRecord, kind: KeyspaceKind) -> bool {
    let limits = Limits::default();
    match kind {
        KeyspaceKind::Set => record.key.len() + longest_value(record) > limits.key_bytes_max,
        _ => record.key.len() > limits.key_bytes_max || longest_value(record) > limits.value_bytes_max,
    }
}

fn longest_value(record: &InputRecord) -> usize {
    record.values.iter().map(|value| value.value.len()).max().unwrap_or(0)
}
