//! JSON for Redis keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_client::redis::DatabaseId;
use polyarch_redis::{Float, parse_float};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::input::{List, from_base64};
use super::redis_stream::StreamItem;
use crate::text::quoted;

/// A name and a value. A string and a list element have no name, a set member has no value, and the value of a member of a
/// sorted set is its [`score`]. The elements of a stream are packed [`StreamItem`]s.
pub(crate) type Element = (Bytes, Bytes);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    String,
    Hash,
    Set,
    List,
    SortedSet,
    Stream,
}

impl Type {
    /// The name that `TYPE` returns.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::List => "list",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [Self::String, Self::Hash, Self::Set, Self::List, Self::SortedSet, Self::Stream];
        all.into_iter().find(|of| of.as_str() == name)
    }
}

/// One line of the export of a Redis database: a string, or consecutive elements of a collection.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisPage {
    /// The name of the key.
    pub key: Bytes,
    pub(crate) of: Type,
    /// In Unix milliseconds.
    pub(crate) deadline_ms: Option<u64>,
    pub(crate) elements: Vec<Element>,
    /// Whether the next line continues this key.
    pub has_more: bool,
}

/// The JSON of a [`RedisPage`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedisLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    redis_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    elements: Option<List<ElementObject>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<List<StreamItem>>,
    /// All lines of a large collection but the last have it. If the last line is missing, `import` stops without
    /// changing the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

/// An element of a hash, set, list or sorted set.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ElementObject {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// A number, or a string, because JSON has no infinite numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    score: Option<Box<RawValue>>,
}

impl RedisLine {
    /// The field that only these lines have.
    pub(crate) const TYPE_FIELD: &'static str = "redis_type";

    /// The line that an export has for a page.
    pub fn of(page: &RedisPage) -> Self {
        let redis_type = page.of.as_str().to_owned();
        let mut line = Self { redis_type, deadline_ms: page.deadline_ms, more: page.has_more, ..Self::default() };
        (line.key, line.key_base64) = encoded(&page.key);
        match (page.of, &page.elements[..]) {
            (Type::String, [(_, value)]) => (line.value, line.value_base64) = encoded(value),
            (Type::Stream, elements) => line.items = Some(List(elements.iter().map(StreamItem::unpack).collect())),
            (of, elements) => {
                line.elements = Some(List(elements.iter().map(|element| ElementObject::of(of, element)).collect()));
            }
        }
        line
    }

    pub(crate) fn into_page(self) -> Result<RedisPage, String> {
        let of = Type::named(&self.redis_type).ok_or_else(|| {
            format!("redis_type {} is not string, hash, set, list, zset or stream", quoted(&self.redis_type))
        })?;
        let has_value = self.value.is_some() || self.value_base64.is_some();
        let elements = match (of, self.elements, self.items) {
            (Type::String, None, None) if !self.more => {
                vec![(Bytes::new(), decoded("value", self.value, self.value_base64)?)]
            }
            (Type::String, ..) => return Err("a string has a `value`, and no `elements`, `items` or `more`".to_owned()),
            (Type::Stream, None, Some(List(items))) if !has_value => items.iter().map(StreamItem::pack).collect(),
            (Type::Stream, ..) => return Err("a stream has `items`, and no `value` or `elements`".to_owned()),
            (_, Some(List(elements)), None) if !has_value => {
                elements.into_iter().map(|element| element.into_element(of)).collect::<Result<_, _>>()?
            }
            _ => return Err(format!("a {} has `elements`, and no `value` or `items`", of.as_str())),
        };
        let key = decoded("key", self.key, self.key_base64)?;
        Ok(RedisPage { key, of, deadline_ms: self.deadline_ms, elements, has_more: self.more })
    }
}

impl ElementObject {
    fn of(of: Type, (name, value): &Element) -> Self {
        let mut object = Self::default();
        if of != Type::List {
            (object.name, object.name_base64) = encoded(name);
        }
        if of == Type::SortedSet {
            let text = String::from_utf8_lossy(value);
            object.score = RawValue::from_string(text.to_string()).or_else(|_| to_raw_value(&text)).ok();
        } else if of != Type::Set {
            (object.value, object.value_base64) = encoded(value);
        }
        object
    }

    fn into_element(self, of: Type) -> Result<Element, String> {
        let has_name = self.name.is_some() || self.name_base64.is_some();
        let has_value = self.value.is_some() || self.value_base64.is_some();
        let name = || decoded("name", self.name, self.name_base64);
        let value = || decoded("value", self.value, self.value_base64);
        match (of, self.score) {
            (Type::SortedSet, Some(json)) if !has_value => {
                let text = serde_json::from_str::<String>(json.get()).unwrap_or_else(|_| json.get().to_owned());
                Ok((name()?, score(text.as_bytes()).ok_or_else(|| format!("score {} is not a number", quoted(&text)))?))
            }
            (Type::SortedSet, _) => Err("a member of a zset has a `score`, and no `value`".to_owned()),
            (_, Some(_)) => Err("only a member of a zset has a `score`".to_owned()),
            (Type::Set, _) if has_value => Err("a member of a set has no `value`".to_owned()),
            (Type::Set, _) => Ok((name()?, Bytes::new())),
            (Type::List, _) if has_name => Err("an element of a list has no `name`".to_owned()),
            (Type::List, _) => Ok((Bytes::new(), value()?)),
            _ => Ok((name()?, value()?)),
        }
    }
}

/// A score as a node prints it, so that equal scores have equal texts.
pub(crate) fn score(text: &[u8]) -> Option<Bytes> {
    // The addition turns -0 into 0.
    parse_float(text).map(|number| Float::from(number + 0.0).to_string().into())
}

/// The bytes as text if they are UTF-8, unless JSON's escapes would make a large value much longer than Base64.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let escape_bytes = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    let is_compact = bytes.len() <= 1 << 20 || bytes.iter().map(escape_bytes).sum::<usize>() <= bytes.len() / 2;
    str::from_utf8(bytes).ok().filter(|_| is_compact)
}

/// The bytes as text, or else as Base64.
fn encoded(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match as_text(bytes) {
        Some(text) => (Some(text.to_owned()), None),
        None => (None, Some(BASE64.encode(bytes))),
    }
}

fn decoded(field: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => from_base64(&format!("{field}_base64"), &base64),
        _ => Err(format!("expected exactly one of `{field}` and `{field}_base64`")),
    }
}

/// A key that `import --from-redis` did not copy.
#[derive(Debug, Serialize)]
pub(crate) struct LeftOutObject {
    database: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// `skipped`, `too_large`, or the name of an unsupported type.
    reason: String,
}

impl LeftOutObject {
    pub(crate) fn new(database: DatabaseId, key: &[u8], reason: &str) -> Self {
        let (key, key_base64) = encoded(key);
        Self { database: database.index(), key, key_base64, reason: reason.to_owned() }
    }
}
