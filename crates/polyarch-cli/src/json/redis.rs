//! JSON for Redis keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_client::RecordKey;
use polyarch_client::redis::{DatabaseId, Type};
use polyarch_redis::Place;
use serde::{Deserialize, Serialize};

use super::input::{List, from_base64};
use super::record::Key;
use super::scanner::quoted;

/// A name and a value. A string is one element without a name, and a set member has no value.
pub(crate) type Element = (Bytes, Bytes);

/// One line of the export of a Redis database: a string, or consecutive elements of a hash or set.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RedisPage {
    pub(crate) key: Bytes,
    pub(crate) of: Type,
    /// In Unix milliseconds.
    pub(crate) deadline_ms: Option<u64>,
    pub(crate) elements: Vec<Element>,
    /// Whether the next line continues this key.
    pub(crate) has_more: bool,
}

/// The JSON of a [`RedisPage`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RedisLine {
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
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

/// A hash field, or a set member, which has only a name.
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
}

impl RedisLine {
    /// The field that only these lines have.
    pub(crate) const TYPE_FIELD: &'static str = "redis_type";

    pub(crate) fn of(page: &RedisPage) -> Self {
        let redis_type = page.of.as_str().to_owned();
        let mut line = Self { redis_type, deadline_ms: page.deadline_ms, more: page.has_more, ..Self::default() };
        (line.key, line.key_base64) = encoded(&page.key);
        match (page.of, &page.elements[..]) {
            (Type::String, [(_, value)]) => (line.value, line.value_base64) = encoded(value),
            (of, elements) => {
                line.elements = Some(List(elements.iter().map(|element| ElementObject::of(of, element)).collect()));
            }
        }
        line
    }

    pub(crate) fn into_page(self) -> Result<RedisPage, String> {
        let of = [Type::String, Type::Hash, Type::Set].into_iter().find(|of| of.as_str() == self.redis_type);
        let of = of.ok_or_else(|| format!("redis_type {} is not string, hash or set", quoted(&self.redis_type)))?;
        let has_value = self.value.is_some() || self.value_base64.is_some();
        let elements = match (of, self.elements) {
            (Type::String, None) if !self.more => {
                vec![(Bytes::new(), decoded("value", self.value, self.value_base64)?)]
            }
            (Type::String, _) => return Err("a string has a `value`, and neither `elements` nor `more`".to_owned()),
            (_, Some(List(elements))) if !has_value => {
                elements.into_iter().map(|element| element.into_element(of)).collect::<Result<_, _>>()?
            }
            _ => return Err("a hash or set has `elements`, and no `value`".to_owned()),
        };
        let key = decoded("key", self.key, self.key_base64)?;
        Ok(RedisPage { key, of, deadline_ms: self.deadline_ms, elements, has_more: self.more })
    }
}

impl ElementObject {
    fn of(of: Type, (name, value): &Element) -> Self {
        let mut object = Self::default();
        (object.name, object.name_base64) = encoded(name);
        if of == Type::Hash {
            (object.value, object.value_base64) = encoded(value);
        }
        object
    }

    fn into_element(self, of: Type) -> Result<Element, String> {
        let name = decoded("name", self.name, self.name_base64)?;
        match (of, self.value, self.value_base64) {
            (Type::Set, None, None) => Ok((name, Bytes::new())),
            (Type::Set, ..) => Err("a member of a set has no `value`".to_owned()),
            (_, text, base64) => Ok((name, decoded("value", text, base64)?)),
        }
    }
}

/// The bytes as text if they are UTF-8, or else as Base64.
fn encoded(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(BASE64.encode(bytes))),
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
    #[serde(flatten)]
    key: Key,
    /// `skipped`, `too_large`, or the name of an unsupported type.
    reason: String,
}

impl LeftOutObject {
    pub(crate) fn new(database: DatabaseId, key: &[u8], reason: &str) -> Self {
        Self { database: database.index(), key: Key::of(key), reason: reason.to_owned() }
    }
}

/// The element that a record stores, as `/NAME`.
pub(crate) fn element_path(key: &RecordKey) -> Option<String> {
    let (of, element) = Place::parse(key.key()).filter(|_| key.keyspace().is_redis())?.element?;
    Some(of.path_of(element).as_str().to_owned())
}
