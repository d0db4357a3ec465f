//! The parsing of a client's JSON text.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::flatten::{Flattened, flatten};
use super::layout::{FREE, Layout};
use super::{DOCUMENT_DEPTH_MAX, DocumentError, FieldWrite, duplicate_name, elements, leaves, read, text};
use crate::duplicates::has_reserved_name;
use crate::position::{self, End};
use crate::{Dot, number};

/// Reads JSON text.
///
/// # Errors
/// [`DocumentError::NotJson`], [`DocumentError::DuplicateName`], [`DocumentError::ReservedName`],
/// [`DocumentError::TooDeep`], and [`DocumentError::InexactNumber`] for a number whose value would change.
pub fn parse(text: &[u8]) -> Result<Value, DocumentError> {
    if let Ok(Distinct(value)) = serde_json::from_slice(text)
        && number::first_inexact(text).is_none()
    {
        return Ok(value);
    }
    if has_reserved_name(text) {
        return Err(DocumentError::ReservedName);
    }
    let parsed = serde_json::from_slice(text);
    // A number that is out of range fails the first parse only.
    let is_json = parsed.is_ok() || serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok();
    if is_json && let Some(found) = number::first_inexact(text) {
        let number = found.text.chars().take(48).collect();
        return Err(DocumentError::InexactNumber { field: found.pointer, number });
    }
    if is_json && let Some(name) = duplicate_name(text) {
        return Err(DocumentError::DuplicateName { name: name.chars().take(48).collect() });
    }
    parsed.map_err(|error| match nesting_depth(text) {
        depth if is_json && depth > DOCUMENT_DEPTH_MAX => DocumentError::TooDeep { depth },
        _ => DocumentError::NotJson(error.to_string()),
    })
}

/// The most arrays and objects that are open at one place of JSON text.
fn nesting_depth(text: &[u8]) -> usize {
    let mut deepest = 0;
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// The work on a put or a patch that depends on its text alone, so that any thread can do it.
#[derive(Debug)]
pub struct ParsedWrite {
    text: Bytes,
    value: OnceLock<Value>,
    /// For a put within the limits: its leaves, in the order of their paths.
    pub(super) leaves: Option<Vec<FieldWrite>>,
    /// For a put that meets a layout: its fields in the declared forms.
    declared: Option<(Arc<Layout>, Flattened)>,
}

impl ParsedWrite {
    /// Parses a patch, or a put that will be compared with a read.
    ///
    /// # Errors
    /// As [`parse`].
    pub fn new(text: &Bytes) -> Result<Self, DocumentError> {
        Ok(Self { text: text.clone(), value: parse(text)?.into(), leaves: None, declared: None })
    }

    /// Parses a put that may create its document, directly into its leaves.
    ///
    /// # Errors
    /// As [`parse`].
    pub fn of_creation(text: &Bytes) -> Result<Self, DocumentError> {
        let Some(Flattened { leaves, .. }) = flatten(text, &FREE) else { return Self::new(text) };
        Ok(Self { text: text.clone(), value: OnceLock::new(), leaves: Some(leaves), declared: None })
    }

    /// Like [`ParsedWrite::of_creation`], for [`ParsedWrite::declared_creation`].
    ///
    /// # Errors
    /// As [`parse`]. A put that breaks a declaration is no error here.
    pub fn of_declared_creation(text: &Bytes, layout: &Arc<Layout>) -> Result<Self, DocumentError> {
        let Some(fields) = flatten(text, &layout.root) else { return Self::new(text) };
        Ok(Self { text: text.clone(), value: OnceLock::new(), leaves: None, declared: Some((layout.clone(), fields)) })
    }

    /// The writes of a put without a context, if its document has no record. They have the declared types and the
    /// required fields. `None` unless the put was parsed with this layout, and meets it.
    pub fn declared_creation(&mut self, layout: &Arc<Layout>, dot: Dot, now_ms: u64) -> Option<Vec<FieldWrite>> {
        let (_, Flattened { mut leaves, positions }) = self.declared.take_if(|(own, _)| own == layout)?;
        let len = positions.iter().map(|(_, index)| index + 1).max().unwrap_or(0);
        let mut stored = Vec::with_capacity(len);
        let mut previous: Option<Bytes> = None;
        for _ in 0..len {
            let next = position::beyond(End::Right, previous.as_deref(), now_ms, dot);
            stored.push(elements::encode_position(&next));
            previous = Some(next);
        }
        let write =
            |(path, index): (_, usize)| FieldWrite { path, supersedes: Vec::new(), put: Some(stored[index].clone()) };
        leaves.extend(positions.into_iter().map(write));
        Some(leaves)
    }

    /// Adds the leaves, which a put needs if it creates its document.
    #[must_use]
    pub fn with_leaves(mut self) -> Self {
        if self.leaves.is_none() {
            let write = |(path, value)| FieldWrite { path, supersedes: Vec::new(), put: Some(text(value)) };
            self.leaves = leaves(self.value()).ok().map(|leaves| leaves.into_iter().map(write).collect());
        }
        self
    }

    /// The text that was parsed.
    pub fn text(&self) -> &Bytes {
        &self.text
    }

    /// Its value.
    pub fn value(&self) -> &Value {
        self.value.get_or_init(|| read(&self.text))
    }
}

/// A value in which the names of each object are distinct.
struct Distinct(Value);

impl<'de> Deserialize<'de> for Distinct {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DistinctVisitor).map(Self)
    }
}

struct DistinctVisitor;

impl<'de> Visitor<'de> for DistinctVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((name, Distinct(member))) = map.next_entry::<String, _>()? {
            // With some of its features, the parser presents a number as an object with such a name.
            if name.starts_with("$serde_json") || members.insert(name, member).is_some() {
                return Err(A::Error::custom("a name needs the full check"));
            }
        }
        Ok(Value::Object(members))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Distinct(item)) = sequence.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_is_too_deep_gets_the_error_that_names_the_limit() {
        let nested = |depth: usize| format!(r#"{}"\"[{{"{}"#, "[".repeat(depth), "]".repeat(depth));
        assert!(parse(nested(DOCUMENT_DEPTH_MAX).as_bytes()).is_ok());
        for depth in [DOCUMENT_DEPTH_MAX + 1, 100_000] {
            assert_eq!(parse(nested(depth).as_bytes()), Err(DocumentError::TooDeep { depth }));
        }
    }
}
