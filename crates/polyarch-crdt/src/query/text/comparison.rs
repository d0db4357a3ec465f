//! Conditions as people write them, such as `/total>=100`.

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
const SUFFIXES: [(&str, Operator); 3] =
    [(" mistyped", Operator::Mistyped), (" exists", Operator::Exists), (" absent", Operator::Absent)];

const FORM: &str = "expected a condition such as /customer=ada, '/total>=100', '/stage one-of new,paid', \
    '/name contains A', '/tags/*=sale', '/note exists' or '/note absent'; a shell needs the quotes";

/// A condition on the command line or in a schema file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenCondition {
    path: String,
    operator: Operator,
    /// The operator as it was written.
    spelling: &'static str,
    /// The JSON text of the value.
    json: Option<String>,
}

impl WrittenCondition {
    /// # Errors
    /// The expected form, or why the path or the value is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (quoted_path, rest) = split_quoted_path(text)?;
        let position =
            |(spelling, operator): (&'static str, Operator)| Some((rest.find(spelling)?, spelling, operator));
        let suffix = |(spelling, operator): (&'static str, Operator)| {
            Some((rest.strip_suffix(spelling)?.len(), spelling, operator))
        };
        let first = OPERATORS.into_iter().filter_map(position).min_by_key(|(at, ..)| *at);
        let (at, spelling, operator) = first.or_else(|| SUFFIXES.into_iter().find_map(suffix)).ok_or(FORM)?;
        let path = match (quoted_path, rest[..at].trim_end()) {
            (Some(path), "") => path,
            (None, path) if !path.is_empty() => path.to_owned(),
            _ => return Err(FORM.to_owned()),
        };
        if spelling.starts_with(['=', '<', '>', '!']) && rest[at + spelling.len()..].starts_with(['=', '<', '>', '~']) {
            return Err("the operators are =, !=, <, <=, > and >=; write a value \
                        that starts with such a sign as a JSON string"
                .to_owned());
        }
        let json = value_json(operator, rest[at + spelling.len()..].trim_start());
        let checked = Condition::of_text(
            &path,
            if operator == Operator::Mistyped { Operator::Exists } else { operator },
            json.clone().map(Into::into),
        );
        match Filter::new(&[checked]) {
            // Only a node knows the type.
            Ok(_) | Err(QueryError::UntypedZone(_)) => Ok(Self { path, operator, spelling, json }),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The condition with strings instead of the values that were read as other JSON, if it has such values.
    pub fn with_strings(&self) -> Option<Self> {
        let json = self.json.as_deref()?;
        let value = document::parse(json.as_bytes()).ok()?;
        let other = match (self.operator, &value) {
            // A string differs from every other value, so its matches would show no mistake.
            (Operator::NotEqual | Operator::NoneOf, _) | (_, Value::String(_)) => return None,
            (Operator::OneOf, Value::Array(values)) => values.iter().map(as_string).collect(),
            // As text, 9 is greater than 10.
            (Operator::Less | Operator::AtMost | Operator::Greater | Operator::AtLeast, _) => return None,
            _ => Value::from(json),
        };
        (other != value).then(|| Self { json: Some(other.to_string()), ..self.clone() })
    }

    /// A spelling that [`WrittenCondition::parse`] reads as the same condition.
    pub fn text(&self) -> String {
        let is_ambiguous = self.path.contains(['=', '<', '>', '!', ' ']);
        let path = if is_ambiguous { Value::from(&*self.path).to_string() } else { self.path.clone() };
        format!("{path}{}{}", self.spelling, self.json.as_deref().unwrap_or_default())
    }

    /// The condition as clients send it.
    pub fn condition(&self) -> Condition {
        Condition::of_text(&self.path, self.operator, self.json.clone().map(Into::into))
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

fn value_json(operator: Operator, text: &str) -> Option<String> {
    match operator {
        Operator::Exists | Operator::Absent | Operator::Mistyped => None,
        Operator::StartsWith | Operator::Contains if !text.starts_with('"') => Some(Value::from(text).to_string()),
        Operator::OneOf | Operator::NoneOf if !text.starts_with('[') => {
            let values: Vec<String> = text.split(',').map(str::trim).map(json_or_string).collect();
            Some(format!("[{}]", values.join(",")))
        }
        _ => Some(json_or_string(text)),
    }
}

/// The JSON text of a value that is written as JSON, or as a string without quotes.
pub fn json_or_string(text: &str) -> String {
    if serde_json::from_str::<IgnoredAny>(text).is_ok() { text.to_owned() } else { Value::from(text).to_string() }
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
            let condition = WrittenCondition::parse(text).unwrap();
            assert_eq!((&*condition.path, condition.operator, condition.json.as_deref()), (path, operator, json));
            assert_eq!(WrittenCondition::parse(&condition.text()), Ok(condition));
        }
    }

    #[test]
    fn an_incomplete_condition_is_rejected() {
        for text in ["", "/a", "=1", "a=1", "/a in x,y", "/a one-of [1", r#""/a"b=1"#, r#""/a=1"#] {
            assert!(WrittenCondition::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_value_that_is_not_a_string_has_another_reading() {
        let other = |text: &str| WrittenCondition::parse(text).unwrap().with_strings().map(|other| other.text());
        assert_eq!(other("/zip=1.50").as_deref(), Some(r#"/zip="1.50""#));
        assert_eq!(other("/zip one-of a,1").as_deref(), Some(r#"/zip one-of ["a","1"]"#));
        for text in ["/a=b", r#"/a="1""#, "/a!=1", "/a one-of b,c", "/a exists"] {
            assert_eq!(other(text), None, "{text}");
        }
    }
}
