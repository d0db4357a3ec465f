//! The declared types of paths. A type changes no stored value: it restricts writes, and determines how queries compare.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde_json::Value;

use super::pointer::{member_at, member_path, outer_paths};
use super::{ArrayForm, DocumentError, FIELD_BYTES_MAX, elements, is_same_value, normalized, read, sums, text};
use crate::merge::PathPattern;
use crate::query::instant;

/// The type of the values at a path. Each also allows `null` and absence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum ValueType {
    /// A JSON number or a decimal string. Queries compare and add exact values.
    Number,
    /// The same without a fraction.
    Integer,
    /// RFC 3339 with an offset, or a date, which is midnight in UTC. Queries compare instants.
    Time,
    /// A string that queries compare without case and accents.
    Text,
    /// A string that queries compare by its code points.
    String,
    /// `true` or `false`.
    Boolean,
}

/// The text is not the name of a type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{}` is not a type; expected number, integer, time, text, string or boolean", .0.escape_debug())]
#[non_exhaustive]
pub struct UnknownType(String);

impl ValueType {
    const ALL: [Self; 6] = [Self::Number, Self::Integer, Self::Time, Self::Text, Self::String, Self::Boolean];

    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::Integer => "integer",
            Self::Time => "time",
            Self::Text => "text",
            Self::String => "string",
            Self::Boolean => "boolean",
        }
    }

    /// Its values, for a message.
    pub fn description(self) -> &'static str {
        match self {
            Self::Number => "a number, or a decimal string such as \"19.99\"",
            Self::Integer => "a number without a fraction",
            Self::Time => "a time with an offset, such as \"2026-03-01T09:30:00Z\", or a date, such as \"2026-03-01\"",
            Self::Text | Self::String => "a string",
            Self::Boolean => "true or false",
        }
    }

    /// Whether its values are numbers.
    pub fn is_numeric(self) -> bool {
        matches!(self, Self::Number | Self::Integer)
    }

    /// Whether a value has this type.
    pub fn fits(self, value: &Value) -> bool {
        match (self, value) {
            (_, Value::Null) | (Self::Number, Value::Number(_)) => true,
            (Self::Number, _) => sums::amount_of(value).is_some(),
            (Self::Integer, _) => value.is_i64() || sums::amount_of(value).is_some_and(|number| number.is_integer()),
            (Self::Time, _) => value.as_str().and_then(instant::parse).is_some(),
            (Self::Text | Self::String, _) => value.is_string(),
            (Self::Boolean, _) => value.is_boolean(),
        }
    }

    /// The error for a value at a path that does not fit.
    pub fn error(self, path: &str, value: &Value) -> DocumentError {
        let found = match value {
            Value::Object(_) => "an object".to_owned(),
            Value::Array(_) => "an array".to_owned(),
            _ => value.to_string().chars().take(48).filter(|c| !c.is_control()).collect(),
        };
        DocumentError::WrongType { path: path.to_owned(), expected: self, found }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ValueType {
    type Err = UnknownType;

    fn from_str(text: &str) -> Result<Self, UnknownType> {
        Self::ALL
            .into_iter()
            .find(|one| one.as_str() == text)
            .ok_or_else(|| UnknownType(text.chars().take(48).collect()))
    }
}

/// The types of a keyspace. The first pattern that matches a path applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Types(Vec<Declared>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Declared {
    pattern: PathPattern,
    /// The length of the pattern before its first `*`.
    stem_len: usize,
    /// The names of the pattern, without a final `**`.
    names: Vec<String>,
    of_values: ValueType,
}

impl FromIterator<(PathPattern, ValueType)> for Types {
    fn from_iter<I: IntoIterator<Item = (PathPattern, ValueType)>>(types: I) -> Self {
        let declared = |(pattern, of_values): (PathPattern, _)| {
            let stem_len = pattern.as_str().find('*').unwrap_or(pattern.as_str().len());
            let names = pattern.as_str().split('/').skip(1).filter(|name| *name != "**").map(str::to_owned).collect();
            Declared { pattern, stem_len, names, of_values }
        };
        Self(types.into_iter().map(declared).collect())
    }
}

impl Types {
    /// No types.
    pub const NONE: Self = Self(Vec::new());

    /// Whether no path has a type.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The patterns with their types, in the order of their precedence.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&PathPattern, ValueType)> + Clone {
        self.0.iter().map(|one| (&one.pattern, one.of_values))
    }

    /// The type of a path, in which `*` can stand for all elements or members.
    pub fn at(&self, path: &str) -> Option<ValueType> {
        let is_match = |one: &&Declared| one.pattern.as_str() == path || one.pattern.matches_text(path);
        self.near(path).find(is_match).map(|one| one.of_values)
    }

    /// The types that may concern a path, a value above it, or one below it. This excludes most with one comparison.
    fn near(&self, path: &str) -> impl Iterator<Item = &Declared> {
        self.0
            .iter()
            .filter(move |one| one.pattern.as_str().bytes().take(one.stem_len).zip(path.bytes()).all(|(a, b)| a == b))
    }

    /// Checks a value and all values inside it.
    ///
    /// # Errors
    /// [`DocumentError::WrongType`] for the first one that does not fit.
    pub fn check(&self, path: &str, value: &Value) -> Result<(), DocumentError> {
        self.visit_misfits(path, value, &mut |path, expected, found| Err(expected.error(path, found)))
    }

    /// Checks the new value of a stored field. `held` returns the document before the write, whose values may stay.
    ///
    /// # Errors
    /// [`DocumentError::WrongType`] for the first new value that does not fit.
    pub fn check_field<'d>(
        &self,
        field: &str,
        stored: &[u8],
        held: impl FnOnce() -> &'d Value,
    ) -> Result<(), DocumentError> {
        if self.near(field).next().is_none() {
            return Ok(());
        }
        let (array, last) = field.rsplit_once('/').unwrap_or_default();
        let (path, value) = match elements::parse(last) {
            Some((_, None)) => (array, Value::Array(Vec::new())),
            Some((ArrayForm::Set, Some(element))) => (field, element),
            _ => (field, read(stored)),
        };
        let enclosing = outer_paths(path).skip(1).find_map(|outer| Some((outer, self.at(outer)?)));
        if enclosing.is_none() && self.check(path, &value).is_ok() {
            return Ok(());
        }
        let before = member_at(held(), path);
        if before.is_some_and(|before| is_same_value(before, &value)) {
            return Ok(());
        }
        if let Some((outer, expected)) = enclosing {
            return Err(expected.error(outer, &Value::Object(Default::default())));
        }
        self.check_changes(path, before.unwrap_or(&Value::Null), &value)
    }

    /// Elements can move, so a value counts as unchanged if any element had it in the same member.
    fn check_changes(&self, path: &str, before: &Value, after: &Value) -> Result<(), DocumentError> {
        let identity = |path: &str, value: &Value| {
            let pattern = self.0.iter().position(|one| one.pattern.matches_text(path));
            (pattern, text(&normalized(value.clone())))
        };
        let mut tolerated = BTreeSet::new();
        let mut left = 0_usize;
        self.visit_misfits(path, before, &mut |path, _, found| {
            tolerated.insert(identity(path, found));
            left += 1;
            Ok(())
        })?;
        self.visit_misfits(path, after, &mut |path, expected, found| {
            if left == 0 || !tolerated.contains(&identity(path, found)) {
                return Err(expected.error(path, found));
            }
            left -= 1;
            Ok(())
        })
    }

    fn visit_misfits(
        &self,
        path: &str,
        value: &Value,
        visit: &mut impl FnMut(&str, ValueType, &Value) -> Result<(), DocumentError>,
    ) -> Result<(), DocumentError> {
        if let Some(expected) = self.at(path) {
            return if expected.fits(value) { Ok(()) } else { visit(path, expected, value) };
        }
        let inner: Vec<&Declared> = self.near(path).filter(|one| one.pattern.matches_within(path)).collect();
        visit_inside(&inner, path.matches('/').count(), path, value, visit)
    }
}

/// Visits the misfits inside a value without a type. `types` are those that match the `depth` names of its path, so each
/// member costs one comparison of names for each of them.
fn visit_inside(
    types: &[&Declared],
    depth: usize,
    path: &str,
    value: &Value,
    visit: &mut impl FnMut(&str, ValueType, &Value) -> Result<(), DocumentError>,
) -> Result<(), DocumentError> {
    if types.is_empty() {
        return Ok(());
    }
    if path.len() > FIELD_BYTES_MAX {
        return Err(DocumentError::PathTooLong { len: path.len() });
    }
    let members = value.as_object().into_iter().flatten().map(|(name, member)| (member_path(path, name), member));
    let items =
        value.as_array().into_iter().flatten().enumerate().map(|(index, item)| (format!("{path}/{index}"), item));
    let mut inner = Vec::new();
    for (inner_path, member) in members.chain(items) {
        let name = &inner_path[path.len() + 1..];
        inner.clear();
        inner.extend(
            types.iter().copied().filter(|one| one.names.get(depth).is_some_and(|own| own == "*" || own == name)),
        );
        match inner.iter().find(|one| one.names.len() == depth + 1) {
            Some(own) if own.of_values.fits(member) => {}
            Some(own) => visit(&inner_path, own.of_values, member)?,
            None => visit_inside(&inner, depth + 1, &inner_path, member, visit)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_write_may_keep_a_value_that_does_not_fit_and_add_none() {
        let declared = [("/n", "integer"), ("/at", "time"), ("/l/*/n", "number"), ("/tags/*", "text")];
        let types: Types = declared.iter().map(|(path, name)| (path.parse().unwrap(), name.parse().unwrap())).collect();
        let held = json!({"n": "many", "l": [{"id": 1, "n": "x"}, {"n": 1}]});
        for (field, stored, rejected) in [
            ("/n", r#""many""#, None),
            ("/n", r#""12.0""#, None),
            ("/n", "null", None),
            ("/name", "{}", None),
            ("/n", "1.5", Some("/n")),
            ("/n/inner", "1", Some("/n")),
            ("/at", r#""2024-02-29""#, None),
            ("/at", r#""2026-02-29""#, Some("/at")),
            ("/at", r#""2026-03-01T09:00:00""#, Some("/at")),
            ("/l", r#"[{"n":2},{"n":"x"}]"#, None),
            ("/l", r#"[{"n":"x"},{"n":"x"}]"#, Some("/l/1/n")),
            ("/l", r#"[{"n":"NaN"}]"#, Some("/l/0/n")),
            ("/l/~[id]1/n", r#""x""#, None),
            ("/tags/~[]", "true", None),
            (r#"/tags/~[]"a""#, "true", None),
            ("/tags/~[]7", "true", Some("/tags/~[]7")),
            ("", r#"{"n":[]}"#, Some("/n")),
        ] {
            let error = types.check_field(field, stored.as_bytes(), || &held).err().map(|error| error.to_string());
            assert_eq!(error.as_ref().and_then(|text| text.split('`').nth(1)), rejected, "{field} {stored}");
        }
    }
}
