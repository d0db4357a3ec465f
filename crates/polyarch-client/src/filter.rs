//! The conditions of a query or of live state.

use bytes::Bytes;
use polyarch_crdt::document::member_path;
use polyarch_model::api::query::{Condition, Operator};
use serde::Serialize;
use serde_json::Value;

/// Conditions on documents, all of which must hold. A filter without conditions matches every document.
///
/// A path is a JSON Pointer, in which `*` stands for any element or member. A name without a leading `/` is one
/// top-level member. A value is always data, so it can come from an untrusted source. Comparisons hold within one type,
/// and `null` is a value.
///
/// ```
/// use polyarch_client::Filter;
///
/// let open = Filter::new().equal("customer", "ada").one_of("stage", ["new", "paid"]).at_least("/items/*/price", 100);
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[must_use]
pub struct Filter {
    pub(crate) conditions: Vec<Condition>,
}

impl Filter {
    /// A filter without conditions.
    pub fn new() -> Self {
        Self::default()
    }

    #[doc(hidden)]
    pub fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    /// Starts a condition with a value of any serializable type, as in `.field("stage").equal(Stage::Paid)`.
    pub fn field(self, path: &str) -> FieldFilter {
        FieldFilter { filter: self, path: path.to_owned() }
    }

    /// The field has this value.
    pub fn equal(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::Equal, &value.into())
    }

    /// The field exists, and has another value.
    pub fn not_equal(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::NotEqual, &value.into())
    }

    /// The field has a smaller value of the same type.
    pub fn less_than(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::Less, &value.into())
    }

    /// The field has this value, or a smaller value of the same type.
    pub fn at_most(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::AtMost, &value.into())
    }

    /// The field has a greater value of the same type.
    pub fn greater_than(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::Greater, &value.into())
    }

    /// The field has this value, or a greater value of the same type.
    pub fn at_least(self, path: &str, value: impl Into<Value>) -> Self {
        self.compare(path, Operator::AtLeast, &value.into())
    }

    /// The field has one of at most 1,000 values.
    pub fn one_of<V: Into<Value>>(self, path: &str, values: impl IntoIterator<Item = V>) -> Self {
        self.compare(path, Operator::OneOf, &values.into_iter().collect())
    }

    /// The field has none of at most 1,000 values, or does not exist.
    pub fn none_of<V: Into<Value>>(self, path: &str, values: impl IntoIterator<Item = V>) -> Self {
        self.compare(path, Operator::NoneOf, &values.into_iter().collect())
    }

    /// The field is a string that contains `part`. The type `text` ignores case and accents.
    pub fn contains(self, path: &str, part: &str) -> Self {
        self.compare(path, Operator::Contains, &part.into())
    }

    /// At least one of these filters matches.
    pub fn any_of(mut self, alternatives: impl IntoIterator<Item = Self>) -> Self {
        let groups: Vec<_> = alternatives.into_iter().map(|filter| filter.conditions).collect();
        self.conditions.push(Condition::any_of(&groups));
        self
    }

    /// One element of an array matches a filter, whose paths begin at that element. The empty path is the element itself.
    pub fn element(mut self, path: &str, filter: Self) -> Self {
        let conditions = filter.conditions;
        self.conditions.push(Condition::element(pointer(path), &conditions));
        self
    }

    /// The field is a string that begins with `prefix`.
    pub fn starts_with(self, path: &str, prefix: &str) -> Self {
        self.compare(path, Operator::StartsWith, &prefix.into())
    }

    /// The field has any value, which can be `null`.
    pub fn exists(self, path: &str) -> Self {
        self.condition(path, Operator::Exists, None)
    }

    /// The field does not exist.
    pub fn absent(self, path: &str) -> Self {
        self.condition(path, Operator::Absent, None)
    }

    /// The field has a value that does not fit its [declared type](crate::Client::set_type).
    pub fn mistyped(self, path: &str) -> Self {
        self.condition(path, Operator::Mistyped, None)
    }

    /// Any condition, with the JSON text of its value if the operator takes one. The node checks it.
    pub fn condition(mut self, path: &str, operator: Operator, json: Option<Bytes>) -> Self {
        self.conditions.push(Condition::of_text(pointer(path), operator, json));
        self
    }

    fn compare(mut self, path: &str, operator: Operator, value: &Value) -> Self {
        self.conditions.push(Condition::new(pointer(path), operator, value));
        self
    }
}

/// A [`Filter`] with the path of its next condition. From [`Filter::field`].
#[derive(Debug, Clone)]
#[must_use]
pub struct FieldFilter {
    filter: Filter,
    path: String,
}

impl FieldFilter {
    /// As [`Filter::equal`].
    pub fn equal(self, value: impl Serialize) -> Filter {
        self.compare(Operator::Equal, value)
    }

    /// As [`Filter::not_equal`].
    pub fn not_equal(self, value: impl Serialize) -> Filter {
        self.compare(Operator::NotEqual, value)
    }

    /// As [`Filter::less_than`].
    pub fn less_than(self, value: impl Serialize) -> Filter {
        self.compare(Operator::Less, value)
    }

    /// As [`Filter::at_most`].
    pub fn at_most(self, value: impl Serialize) -> Filter {
        self.compare(Operator::AtMost, value)
    }

    /// As [`Filter::greater_than`].
    pub fn greater_than(self, value: impl Serialize) -> Filter {
        self.compare(Operator::Greater, value)
    }

    /// As [`Filter::at_least`].
    pub fn at_least(self, value: impl Serialize) -> Filter {
        self.compare(Operator::AtLeast, value)
    }

    /// As [`Filter::one_of`].
    pub fn one_of(self, values: impl IntoIterator<Item: Serialize>) -> Filter {
        self.compare(Operator::OneOf, Vec::from_iter(values))
    }

    /// As [`Filter::none_of`].
    pub fn none_of(self, values: impl IntoIterator<Item: Serialize>) -> Filter {
        self.compare(Operator::NoneOf, Vec::from_iter(values))
    }

    /// If the value cannot be serialized, the condition has none, and the node rejects the query.
    fn compare(self, operator: Operator, value: impl Serialize) -> Filter {
        let json = serde_json::to_value(value).ok().map(|value| value.to_string().into());
        self.filter.condition(&self.path, operator, json)
    }
}

/// Converts the name of a top-level member into a JSON Pointer. The empty text is the pointer to the whole document.
pub(crate) fn pointer(path: &str) -> String {
    if path.is_empty() || path.starts_with('/') { path.to_owned() } else { member_path("", path) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_member_and_a_pointer_stays() {
        assert_eq!(["a", "a/b~", "/a/b", ""].map(pointer), ["/a", "/a~1b~0", "/a/b", ""]);
    }
}
