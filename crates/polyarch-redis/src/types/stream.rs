//! The stream: entries, and the state of its consumer groups.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;

use super::{Collection, from_hex, to_hex};
use crate::Draft;
use crate::records::stream::{Delivery, Entry, Kind, split_name};
use crate::records::stream_id::Id;

#[derive(Debug)]
pub(super) struct Stream;

impl Collection for Stream {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn position(&self) -> usize {
        4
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
        Entry(&value).fields().into_iter().map(word_to_json).collect::<serde_json::Value>().to_string().into()
    }

    fn element_named(&self, name: &[u8]) -> Option<Vec<u8>> {
        Id::parse(name).ok().map(Entry::element)
    }

    /// The entry keeps its dot, which is its place in the order in which groups deliver.
    fn stored_value(&self, shown: Bytes, current: Option<&[u8]>) -> Result<Bytes, &'static str> {
        let dot =
            current.and_then(|value| Entry(value).dot()).ok_or("writing an entry that is no longer in its stream")?;
        let words: Vec<Word> = serde_json::from_slice(&shown).unwrap_or_default();
        let fields: Option<Vec<Bytes>> = words.into_iter().map(Word::into_bytes).collect();
        let fields = fields.filter(|fields| !fields.is_empty() && fields.len().is_multiple_of(2));
        Ok(Entry::encode(dot, &fields.ok_or(r#"a stream entry in another form than ["FIELD","VALUE",...]"#)?))
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        let entry =
            |(id, fields): (String, String)| json!({ "id": id, "fields": fields.parse::<serde_json::Value>().ok() });
        ("entries", elements.into_iter().map(entry).collect())
    }
}

/// A field or a value of an entry, as [`word_to_json`] writes it.
#[derive(Deserialize)]
#[serde(untagged)]
enum Word {
    Text(String),
    Binary { hex: String },
}

impl Word {
    fn into_bytes(self) -> Option<Bytes> {
        match self {
            Self::Text(text) => Some(text.into()),
            Self::Binary { hex } => from_hex(hex.as_bytes()).map(Bytes::from),
        }
    }
}

/// It loses nothing, because the resolution of a conflict writes it back.
fn word_to_json(word: &[u8]) -> serde_json::Value {
    str::from_utf8(word).map_or_else(|_| json!({ "hex": to_hex(word) }), serde_json::Value::from)
}
