//! A path, an operator and a value, such as `/total>=100`.

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::document;
use crate::query::{Condition, Filter, Operator, QueryError};

/// Of two spellings that start at the same place, the first applies.
const OPERATORS: [(&str, Operator); 12] = [
    ("<>", Operator::NotEqual),
    ("!=", Operator::NotEqual),
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
    (" one-of ", Operator::OneOf),
    (" none-of ", Operator::NoneOf),
    (" contains ", Operator::Contains),
    (" starts-with ", Operator::StartsWith),
];
/// The operators without a value.
pub(super) const SUFFIXES: [(&str, Operator); 3] =
    [(" mistyped", Operator::Mistyped), (" exists", Operator::Exists), (" absent", Operator::Absent)];

const FORM: &str = "expected a condition such as /customer=ada, '/total>=100', '/stage one-of new,paid', \
    '/name contains A', '/note exists', '/tags/*=sale' or '/items has (/sku=tea and /qty>1)'; a shell needs the quotes";

/// The parts of one comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Comparison<'a> {
    pub(super) path: String,
    pub(super) is_path_quoted: bool,
    pub(super) operator: Operator,
    /// The operator as it was written.
    pub(super) spelling: &'static str,
    /// The value as it was written.
    pub(super) value: &'a str,
}

impl<'a> Comparison<'a> {
    /// Fails with the expected form, or with the reason why the path or the value is invalid.
    pub(crate) fn parse(text: &'a str) -> Result<Self, String> {
        let comparison = Self::split(text)?;
        let mut checked = comparison.condition();
        if checked.operator == Operator::Mistyped {
            checked.operator = Operator::Exists;
        }
        match Filter::new(&[checked]) {
            // Only a node knows the type.
            Ok(_) | Err(QueryError::UntypedZone(_)) => Ok(comparison),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Divides a text at its first operator, and checks neither side.
    pub(super) fn split(text: &'a str) -> Result<Self, &'static str> {
        let (quoted_path, rest) = split_quoted_path(text)?;
        let position =
            |(spelling, operator): (&'static str, Operator)| Some((rest.find(spelling)?, spelling, operator));
        let suffix = |(spelling, operator): (&'static str, Operator)| {
            Some((rest.strip_suffix(spelling)?.len(), spelling, operator))
        };
        let first = OPERATORS.into_iter().filter_map(position).min_by_key(|(at, ..)| *at);
        let (at, spelling, operator) = first.or_else(|| SUFFIXES.into_iter().find_map(suffix)).ok_or(FORM)?;
        let is_path_quoted = quoted_path.is_some();
        let path = match (quoted_path, rest[..at].trim_end()) {
            (Some(path), "") => path,
            (None, path) if !path.is_empty() => path.to_owned(),
            _ => return Err(FORM),
        };
        let value = &rest[at + spelling.len()..];
        if spelling.starts_with(['=', '<', '>', '!']) && value.starts_with(['=', '<', '>', '~']) {
            return Err("the operators are =, !=, <, <=, > and >=; write a value \
                        that starts with such a sign as a JSON string");
        }
        Ok(Self { path, is_path_quoted, operator, spelling, value: value.trim_start() })
    }

    /// The condition as clients send it.
    pub(super) fn condition(&self) -> Condition {
        Condition::of_text(&self.path, self.operator, self.json().map(Into::into))
    }

    /// A spelling with the same reading, whose value is JSON.
    pub(crate) fn text(&self) -> String {
        self.text_with(&self.json().unwrap_or_default())
    }

    /// The same with another value.
    pub(super) fn text_with(&self, json: &str) -> String {
        let needs_quotes = self.is_path_quoted || self.path.contains(['=', '<', '>', '!', ' ']);
        let path = if needs_quotes { Value::from(&*self.path).to_string() } else { self.path.clone() };
        format!("{path}{}{json}", self.spelling)
    }

    pub(super) fn takes_list(&self) -> bool {
        matches!(self.operator, Operator::OneOf | Operator::NoneOf)
    }

    /// The texts between the commas of its value.
    pub(super) fn items(&self) -> impl Iterator<Item = &'a str> {
        self.value.split(',').map(str::trim)
    }

    /// The JSON array of those texts.
    pub(super) fn json_of_items(&self) -> String {
        format!("[{}]", Vec::from_iter(self.items().map(json_or_string)).join(","))
    }

    /// The JSON text of its value.
    pub(super) fn json(&self) -> Option<String> {
        match self.operator {
            Operator::Exists | Operator::Absent | Operator::Mistyped => None,
            Operator::StartsWith | Operator::Contains if !self.value.starts_with('"') => {
                Some(Value::from(self.value).to_string())
            }
            _ if self.takes_list() && !self.value.starts_with('[') => Some(self.json_of_items()),
            _ => Some(json_or_string(self.value)),
        }
    }

    /// The same with strings instead of the values that were read as other JSON, if it has such values.
    pub(super) fn json_of_strings(&self) -> Option<String> {
        let json = self.json()?;
        let value = document::parse(json.as_bytes()).ok()?;
        let other = match (self.operator, &value) {
            // A string differs from every other value, so its matches would show no mistake.
            (Operator::NotEqual | Operator::NoneOf, _) | (_, Value::String(_)) => return None,
            (Operator::OneOf, Value::Array(values)) => values.iter().map(as_string).collect(),
            // As text, 9 is greater than 10.
            (Operator::Less | Operator::AtMost | Operator::Greater | Operator::AtLeast, _) => return None,
            _ => Value::from(json),
        };
        (other != value).then(|| other.to_string())
    }
}

/// Splits off a path that is written as a JSON string.
///
/// # Errors
/// If that string is invalid.
pub fn split_quoted_path(text: &str) -> Result<(Option<String>, &str), &'static str> {
    if !text.starts_with('"') {
        return Ok((None, text));
    }
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let path = strings.next().and_then(Result::ok).ok_or(FORM)?;
    Ok((Some(path), &text[strings.byte_offset()..]))
}

/// The JSON text of a value that is written as JSON, or as a string without quotes.
pub fn json_or_string(text: &str) -> String {
    if is_json(text) { text.to_owned() } else { Value::from(text).to_string() }
}

pub(super) fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn as_string(value: &Value) -> Value {
    if value.is_string() { value.clone() } else { value.to_string().into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_operator_divides_the_path_from_a_value_that_is_json_or_a_string() {
        for (text, path, operator, json) in [
            ("/a=ada", "/a", Operator::Equal, Some(r#""ada""#)),
            ("/a==1", "/a", Operator::Equal, Some("1")),
            ("/a=", "/a", Operator::Equal, Some(r#""""#)),
            ("/a=b<=c exists", "/a", Operator::Equal, Some(r#""b<=c exists""#)),
            ("/a!=null", "/a", Operator::NotEqual, Some("null")),
            ("/a b >= 1.5", "/a b", Operator::AtLeast, Some("1.5")),
            ("/a/*<007", "/a/*", Operator::Less, Some(r#""007""#)),
            ("/a one-of x, 2", "/a", Operator::OneOf, Some(r#"["x",2]"#)),
            (r#"/a one-of ["x,y"]"#, "/a", Operator::OneOf, Some(r#"["x,y"]"#)),
            ("/a starts-with 2026", "/a", Operator::StartsWith, Some(r#""2026""#)),
            ("/a exists", "/a", Operator::Exists, None),
            (r#""/a=b" absent"#, "/a=b", Operator::Absent, None),
        ] {
            let comparison = Comparison::parse(text).unwrap();
            assert_eq!((&*comparison.path, comparison.operator, comparison.json().as_deref()), (path, operator, json));
            assert_eq!(Comparison::parse(&comparison.text()).unwrap().condition(), comparison.condition());
        }
    }

    #[test]
    fn an_incomplete_condition_is_rejected() {
        for text in ["", "/a", "=1", "a=1", "/a in x,y", "/a one-of [1", r#""/a"b=1"#, r#""/a=1"#] {
            assert!(Comparison::parse(text).is_err(), "{text}");
        }
    }
}
