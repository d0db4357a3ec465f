//! The stream: entries, and the state of its consumer groups.

use bytes::Bytes;
use serde_json::json;

use super::{Collection, as_text};
use crate::Draft;
use crate::records::stream::{Delivery, Entry, Kind, split_name};
use crate::records::stream_id::Id;

#[derive(Debug)]
pub(super) struct Stream;

impl Collection for Stream {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn marker_path(&self) -> &'static str {
        "/type/set/list/zset/stream"
    }

    fn key_tag(&self) -> u8 {
        b'x'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_values(&self) -> bool {
        true
    }

    fn sort_key(&self, element: &[u8], record: &Draft) -> Option<Vec<u8>> {
        if let Some(id) = Entry::id_of(element) {
            return Some(Entry(&record.value()?).sort_key(id));
        }
        let (group, id) = split_name(Kind::Pending.strip(element)?)?;
        let delivery: Delivery = record.state_items().max()?;
        Some(Kind::Pending.key(&[group, &delivery.consumer], id))
    }

    fn element_of_sort_key(&self, sort_key: Bytes) -> Bytes {
        let pending = Kind::Pending.strip(&sort_key).and_then(split_name);
        let pending = pending.and_then(|(group, rest)| Some(Kind::Pending.key(&[group], split_name(rest)?.1)));
        pending.unwrap_or_else(|| Entry::element(Id::at_end_of(&sort_key))).into()
    }

    fn shown_prefix(&self) -> &'static [u8] {
        &[Kind::Entry as u8]
    }

    fn shown_name(&self, element: &[u8]) -> Vec<u8> {
        Entry::id_of(element).map_or_else(|| element.escape_ascii().to_string(), |id| id.to_string()).into()
    }

    /// A JSON array, because an entry can have a field twice.
    fn shown_value(&self, value: Bytes) -> Bytes {
        Entry(&value).fields().into_iter().map(as_text).collect::<serde_json::Value>().to_string().into()
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        let entry =
            |(id, fields): (String, String)| json!({ "id": id, "fields": fields.parse::<serde_json::Value>().ok() });
        ("entries", elements.into_iter().map(entry).collect())
    }
}
