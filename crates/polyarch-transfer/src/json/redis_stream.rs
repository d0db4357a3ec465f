//! The items of a Redis stream in an export.
//!
//! A stream has its items in the order of the variants of `StreamItem`, whose names and fields are those of the JSON.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_redis::Value;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use super::input::{List, from_base64};
use super::redis::{Element, as_text};
use crate::text::quoted;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum StreamItem {
    Counters(Counters),
    Entry {
        id: Id,
        /// Each field is followed by its value.
        #[serde(deserialize_with = "pairs")]
        fields: Vec<Word>,
    },
    Group {
        name: Word,
        last_delivered_id: Id,
        entries_read: Option<u64>,
    },
    Consumer {
        group: Word,
        name: Word,
    },
    Pending {
        group: Word,
        id: Id,
        consumer: Word,
        delivered_ms: u64,
        deliveries: u64,
    },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Counters {
    pub(crate) last_id: Id,
    pub(crate) entries_added: u64,
    pub(crate) max_deleted_id: Id,
}

/// `MILLISECONDS-SEQUENCE`, with the milliseconds in the upper half.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(u128);

/// A JSON string, or `{"base64": ...}` unless the bytes are UTF-8.
#[derive(Debug, Clone)]
pub(crate) struct Word(pub(crate) Bytes);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: String,
}

impl StreamItem {
    /// Parses a row of `POLYARCH.EXPORT`.
    pub(crate) fn of_row(row: Value) -> Option<Self> {
        let Value::Array(row) = row else { return None };
        let word = |value| if let Value::Bulk(bytes) = value { Some(Word(bytes)) } else { None };
        let words: Vec<Word> = row.into_iter().map(word).collect::<Option<_>>()?;
        let (kind, rest) = words.split_first()?;
        Some(match (&kind.0[..], rest) {
            (b"counters", [last, added, deleted]) => Self::Counters(Counters {
                last_id: last.parse()?,
                entries_added: added.parse()?,
                max_deleted_id: deleted.parse()?,
            }),
            (b"entry", [id, fields @ ..]) => Self::Entry { id: id.parse()?, fields: fields.to_vec() },
            (b"group", [name, last, read]) => {
                Self::Group { name: name.clone(), last_delivered_id: last.parse()?, entries_read: read.parse() }
            }
            (b"consumer", [group, name]) => Self::Consumer { group: group.clone(), name: name.clone() },
            (b"pending", [group, id, consumer, time, count]) => Self::Pending {
                group: group.clone(),
                id: id.parse()?,
                consumer: consumer.clone(),
                delivered_ms: time.parse()?,
                deliveries: count.parse()?,
            },
            _ => return None,
        })
    }

    /// The value is the encoded row. The name identifies a group, consumer or pending entry, and is otherwise empty. Both
    /// are about as long as what a node stores.
    pub(crate) fn pack(&self) -> Element {
        let word = |word: &Word| Value::Bulk(word.0.clone());
        let (kind, identifying, rest) = match self {
            Self::Counters(Counters { last_id, entries_added, max_deleted_id }) => {
                ("counters", 0, vec![Value::bulk(last_id), Value::bulk(entries_added), Value::bulk(max_deleted_id)])
            }
            Self::Entry { id, fields } => {
                ("entry", 0, [Value::bulk(id)].into_iter().chain(fields.iter().map(word)).collect())
            }
            Self::Group { name, last_delivered_id, entries_read } => (
                "group",
                3,
                vec![word(name), Value::bulk(last_delivered_id), entries_read.map_or(Value::bulk(-1), Value::bulk)],
            ),
            Self::Consumer { group, name } => ("consumer", 3, vec![word(group), word(name)]),
            Self::Pending { group, id, consumer, delivered_ms, deliveries } => (
                "pending",
                3,
                vec![word(group), Value::bulk(id), word(consumer), Value::bulk(delivered_ms), Value::bulk(deliveries)],
            ),
        };
        let row: Vec<Value> = [Value::bulk(kind)].into_iter().chain(rest).collect();
        let mut name = Vec::new();
        row.iter().take(identifying).for_each(|word| polyarch_crdt::append_encoded(word, &mut name));
        let mut value = Vec::new();
        polyarch_crdt::append_encoded(&Value::Array(row), &mut value);
        (name.into(), value.into())
    }

    pub(crate) fn unpack((_, value): &Element) -> Self {
        Value::decode(value).and_then(Self::of_row).expect("the elements of a stream come from `pack`")
    }
}

impl Id {
    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

impl FromStr for Id {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let half = |text: &str| text.parse::<u64>().ok().map(u128::from);
        let id = text.split_once('-').and_then(|(ms, sequence)| Some(Self((half(ms)? << 64) | half(sequence)?)));
        id.ok_or_else(|| format!("{} is not a stream id such as 1700000000000-0", quoted(text)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0 >> 64, self.0 as u64)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

impl Word {
    fn parse<T: FromStr>(&self) -> Option<T> {
        str::from_utf8(&self.0).ok()?.parse().ok()
    }
}

impl Serialize for Word {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match as_text(&self.0) {
            Some(text) => serializer.serialize_str(text),
            None => Binary { base64: BASE64.encode(&self.0) }.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = Box::<RawValue>::deserialize(deserializer)?;
        let json = raw.get();
        if let Ok(text) = serde_json::from_str::<String>(json) {
            return Ok(Self(text.into()));
        }
        match serde_json::from_str(json) {
            Ok(Binary { base64 }) if json.starts_with('{') => {
                from_base64("base64", &base64).map(Self).map_err(D::Error::custom)
            }
            _ => {
                Err(D::Error::custom(format_args!("{} is neither a string nor an object with `base64`", quoted(json))))
            }
        }
    }
}

fn pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Word>, D::Error> {
    let List(words) = List::<Word>::deserialize(deserializer)?;
    if words.is_empty() || !words.len().is_multiple_of(2) {
        return Err(D::Error::custom("`fields` needs at least one field, and a value after each"));
    }
    Ok(words)
}
