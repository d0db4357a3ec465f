//! The values at a path of a document, without assembling the rest of it.

use std::sync::Arc;

use serde_json::Value;

use super::order::{kind, number_of_key, string_of_key, typed_key};
use super::steps::{self, BYTES_PER_STEP};
use super::{DocumentSource, QueryError, Steps, instant};
use crate::document::{self, DOCUMENT_DEPTH_MAX, Declarations, FIELD_BYTES_MAX, InPlace, ValueType, unescaped};
use crate::{Field, FieldPath, Record, Sibling};

/// Any element or member.
const ANY: &str = "*";
/// The total length of the stems below a top-level member. Each repeats the earlier ones.
const STEMS_BYTES_MAX: usize = 1 << 10;
/// The steps in which a plan examines the defaults of one condition.
const ASSUMED_STEPS_MAX: usize = 4_096;

/// A stored document as reads see it.
#[derive(Clone, Copy)]
pub struct Document<'a> {
    /// The [kept](document::Split::kept) part of the record, without expired values.
    pub kept: &'a Record,
    /// As for [`document::show`].
    pub merge: &'a dyn Fn(&FieldPath, &[Sibling]) -> Value,
}

/// A path that ends with `*`, and one of its values.
pub type Element<'a> = (&'a QueryPath, &'a Value);

/// A JSON Pointer in which `*` stands for any element or member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryPath {
    text: String,
    names: Vec<String>,
    /// The document and the members on the way to the first `*`.
    stems: Vec<Stem>,
    value_type: Option<ValueType>,
    /// The values that stand for missing fields, by the index of their names.
    defaults: Vec<(usize, Arc<Value>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Stem {
    path: FieldPath,
    /// What the fields of its members or elements begin with, and what those of its elements begin with.
    below: String,
    elements: String,
}

impl QueryPath {
    /// # Errors
    /// [`QueryError::Path`] if the text is not such a path.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let parts = || text.split('/').skip(1);
        let is_valid = text.len() <= FIELD_BYTES_MAX
            && FieldPath::from(text).check_pointer().is_ok()
            && parts().count() <= DOCUMENT_DEPTH_MAX
            && parts().all(|part| part != "**");
        if !is_valid {
            return Err(QueryError::Path(text.chars().take(200).collect()));
        }
        let stem = |path: &str| Stem { path: path.into(), below: format!("{path}/"), elements: format!("{path}/~[") };
        let mut stems = vec![stem("")];
        let mut len = 0;
        let mut total = 0;
        for part in parts().take_while(|part| *part != ANY) {
            len += 1 + part.len();
            total += len;
            if stems.len() > 1 && total > STEMS_BYTES_MAX {
                break;
            }
            stems.push(stem(&text[..len]));
        }
        Ok(Self {
            text: text.to_owned(),
            names: parts().map(unescaped).collect(),
            stems,
            value_type: None,
            defaults: Vec::new(),
        })
    }

    /// The path of the document itself.
    pub(super) fn root() -> Self {
        Self::parse("").expect("the empty pointer is valid")
    }

    /// The path with the type that a keyspace declares for it.
    #[must_use]
    pub fn typed(self, declarations: &Declarations) -> Self {
        Self { value_type: declarations.type_of(&self.text), ..self }
    }

    /// Takes the defaults of this path and of those above it.
    pub(super) fn with_defaults(mut self, all: &[(Self, Arc<Value>)]) -> Self {
        for (path, value) in all {
            if path.names.last().is_some_and(|last| last != ANY) && self.names.starts_with(&path.names) {
                self.defaults.push((path.names.len() - 1, value.clone()));
            }
        }
        self
    }

    /// Whether a missing value can have a default.
    pub fn has_defaults(&self) -> bool {
        !self.defaults.is_empty()
    }

    /// The path whose values are the stored ones.
    #[must_use]
    pub fn without_defaults(&self) -> Self {
        Self { defaults: Vec::new(), ..self.clone() }
    }

    /// Whether its defaults may add a value for which `holds`. Large defaults are not examined completely.
    pub(super) fn may_assume(&self, holds: impl Fn(&Value) -> bool) -> bool {
        let budget = Steps::up_to(ASSUMED_STEPS_MAX);
        let mut is_found = |value: &Value| !budget.take(steps::of_key(self.value_type, value)) || holds(value);
        self.defaults.iter().any(|(at, value)| self.descend(at + 1, value, &budget, &mut is_found))
    }

    /// A bound for the number of the values that its defaults add.
    pub(super) fn assumed_len_max(&self) -> usize {
        fn leaves(value: &Value) -> usize {
            match value {
                Value::Array(items) => items.iter().map(leaves).sum::<usize>().max(1),
                Value::Object(members) => members.values().map(leaves).sum::<usize>().max(1),
                _ => 1,
            }
        }
        let expanded = self.defaults.iter().filter(|(at, _)| self.names[*at..].iter().any(|name| name == ANY));
        expanded.map(|(_, value)| leaves(value)).fold(1, usize::saturating_mul)
    }

    /// The names of its members, without escapes.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The type by which its values are compared.
    pub fn value_type(&self) -> Option<ValueType> {
        self.value_type
    }

    /// The order key of a value at this path.
    pub fn key(&self, value: &Value) -> Vec<u8> {
        typed_key(self.value_type, value)
    }

    /// The key of the number or string that had this key in release 0.6, if it differs.
    pub fn respelled(&self, old: &[u8]) -> Option<Vec<u8>> {
        let value = string_of_key(old).map(Value::from).or_else(|| number_of_key(old).map(Value::from))?;
        Some(self.key(&value)).filter(|new| new != old)
    }

    /// Whether the value with this key is compared by the path's type.
    pub fn fits_key(&self, key: &[u8]) -> bool {
        match self.value_type {
            None => true,
            Some(ValueType::Number | ValueType::Integer) => key[0] == kind::NUMBER,
            Some(ValueType::Time) => {
                // A key has each byte of its string plus 1.
                let is_utc = |text: String| instant::may_be_utc(&text);
                key.len() == instant::KEY_BYTES
                    && key[0] == kind::STRING
                    && key[1 + instant::DATE_BYTES] == b'T' + 1
                    && (key[instant::KEY_BYTES - 2] == b'Z' + 1 || string_of_key(key).is_some_and(is_utc))
            }
            Some(ValueType::Text | ValueType::String) => key[0] == kind::STRING,
            Some(ValueType::Boolean) => key[0] == kind::BOOLEAN,
        }
    }

    /// The path as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it has a `*`, so that a document can have several values at it.
    pub fn has_wildcard(&self) -> bool {
        self.names.iter().any(|name| name == ANY)
    }

    /// Whether it can only name a stored member of an object: neither an element nor a default.
    pub(super) fn is_of_member(&self) -> bool {
        let may_be_element = |name: &String| name == ANY || name.parse::<usize>().is_ok();
        self.defaults.is_empty() && !self.names.is_empty() && !self.names.iter().any(may_be_element)
    }

    /// The path up to its last `*`, if it has one.
    pub fn elements(&self) -> Option<&str> {
        let last = self.names.iter().rposition(|name| name == ANY)?;
        Some(self.text.match_indices('/').nth(last + 1).map_or(&self.text, |(end, _)| &self.text[..end]))
    }

    /// The innermost element that contains this path: one of the nested `chosen`, or `known`, which does contain it.
    pub fn innermost<'a>(&self, chosen: &[Element<'a>], known: Option<Element<'a>>) -> Option<Element<'a>> {
        let depth = known.map_or(0, |(above, _)| above.names.len());
        let contains = |(above, _): &Element<'_>| above.names.len() > depth && self.names.starts_with(&above.names);
        chosen.iter().copied().rfind(contains).or(known)
    }

    /// The values that a read of the document has at this path. It copies them without a limit, so a request uses an
    /// [`Evaluation`](super::Evaluation) instead.
    pub fn values(&self, document: Document<'_>) -> Vec<Value> {
        DocumentSource::Decoded(document).values(self)
    }

    /// The depth and the value of a stem that contains all its stored values.
    pub(super) fn stem_value(&self, document: Document<'_>) -> (usize, Option<Value>) {
        let Document { kept, merge } = document;
        let is_live = |fields: &[Field]| fields.iter().any(|field| !field.siblings().is_empty());
        // Above this, the document has only objects that are stored by their members.
        let is_other_shape =
            |stem: &Stem| !kept.siblings(&stem.path).is_empty() || is_live(kept.fields_from(&stem.elements));
        let last = self.last_stem();
        let depth = self.stems[..last].iter().position(is_other_shape).unwrap_or(last);
        let stem = &self.stems[depth];
        let value = match (kept.siblings(&stem.path), kept.fields_from(&stem.below)) {
            ([], []) => None,
            ([only], []) => Some(document::value_of(only)),
            (_, below) => {
                let shown = document::show_fields(kept, kept.field(&stem.path).into_iter().chain(below), merge);
                shown.and_then(|mut shown| shown.value.pointer_mut(stem.path.as_str()).map(Value::take))
            }
        };
        (depth, value)
    }

    /// Like [`QueryPath::stem_value`], if the path meets at most one stored value.
    pub(super) fn stem_value_of_leaf(&self, document: &InPlace<'_>) -> Option<(usize, Option<Value>)> {
        if document.has_totals_within(self.first_member()) {
            return None;
        }
        let last = self.last_stem();
        for (depth, stem) in self.stems[..=last].iter().enumerate().skip(1) {
            let mut fields = document.record.fields_within(stem.path.as_str());
            let Some(first) = fields.next() else { return Some((last, None)) };
            if first.path.len() == stem.path.as_str().len() {
                let text = first.value.filter(|_| fields.next().is_none())?;
                return Some((depth, Some(document::read(text))));
            }
            if document.record.fields_from(&stem.elements).next().is_some() {
                return None;
            }
        }
        None
    }

    /// The path of the top-level member that has all its values, or else of the document.
    pub(super) fn first_member(&self) -> &str {
        self.stems.get(1).map_or("", |stem| stem.path.as_str())
    }

    /// The deepest stem that is looked up among the fields. A default applies only if the object around it exists.
    fn last_stem(&self) -> usize {
        self.defaults.iter().map(|(at, _)| *at.max(&1)).fold(self.stems.len() - 1, usize::min)
    }

    /// Visits the values below one at a depth, until `is_found` or the steps run out.
    pub(super) fn any_from(
        &self,
        depth: usize,
        value: Option<&Value>,
        steps: &Steps,
        is_found: &mut dyn FnMut(&Value) -> bool,
    ) -> bool {
        let value = value.or_else(|| self.default_at(0).filter(|_| depth == 1));
        value.is_some_and(|value| self.descend(depth, value, steps, is_found))
    }

    fn descend(&self, depth: usize, value: &Value, steps: &Steps, is_found: &mut dyn FnMut(&Value) -> bool) -> bool {
        let name = self.names.get(depth);
        if !steps.take(1 + (name.map_or(0, String::len) + self.defaults.len()) / BYTES_PER_STEP) {
            return true;
        }
        let Some(name) = name else { return is_found(value) };
        let below = |member: &Value| self.descend(depth + 1, member, steps, is_found);
        match value {
            Value::Array(items) if name == ANY => items.iter().any(below),
            Value::Object(members) if name == ANY => members.values().any(below),
            Value::Array(items) if name == "0" || !name.starts_with(['0', '+']) => {
                name.parse().ok().and_then(|index: usize| items.get(index)).is_some_and(below)
            }
            Value::Object(members) => members.get(name).or_else(|| self.default_at(depth)).is_some_and(below),
            _ => false,
        }
    }

    fn default_at(&self, wanted: usize) -> Option<&Value> {
        self.defaults.iter().find(|(at, _)| *at == wanted).map(|(_, value)| &**value)
    }
}
