//! From the conditions of a request to a filter.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;

use super::condition::Nested;
use super::{Condition, Filter, Operator, QueryError, QueryPath, Test, Zone};
use crate::document::{self, Declarations};

/// The most conditions of a query.
pub const CONDITIONS_MAX: usize = 32;
/// The most bytes of the values of all conditions.
pub(super) const VALUES_BYTES_MAX: usize = 1 << 20;
/// The most conditions inside others, and the most defaults.
pub(super) const NESTED_MAX: usize = 256;
pub(super) const DEPTH_MAX: usize = 4;
/// Each examined document can need the order key of a default, and each element that of one below `*`.
pub(super) const DEFAULTS_BYTES_MAX: usize = 64 << 10;
pub(super) const ELEMENT_DEFAULT_BYTES_MAX: usize = 256;
/// Defaults inside defaults multiply their values.
pub(super) const ASSUMED_MAX: usize = 1_000;

/// Reads the paths and conditions of one request, with the types of a keyspace and the defaults of a program.
#[derive(Debug)]
pub struct Parser<'a> {
    declarations: &'a Declarations,
    defaults: Vec<(QueryPath, Arc<Value>)>,
    nested: usize,
    zone: Option<Zone>,
}

impl<'a> Parser<'a> {
    /// `defaults` are paths, with the JSON text that stands for each missing field.
    ///
    /// # Errors
    /// If one of them is invalid, or they exceed a limit.
    pub fn new(declarations: &'a Declarations, defaults: &[(String, Bytes)]) -> Result<Self, QueryError> {
        let mut parser = Self { declarations, defaults: Vec::new(), nested: 0, zone: None };
        let mut bytes = 0;
        for (path, text) in defaults {
            let parsed = QueryPath::parse(path)?;
            bytes += text.len();
            let is_long = parsed.has_wildcard() && text.len() > ELEMENT_DEFAULT_BYTES_MAX;
            if is_long || bytes > DEFAULTS_BYTES_MAX || defaults.len() > NESTED_MAX {
                return Err(QueryError::DefaultsTooLarge);
            }
            parser.defaults.push((parsed, document::parse(text).map_err(|error| invalid(path, &error))?.into()));
        }
        Ok(parser)
    }

    /// Sets the zone of the periods that name none.
    pub fn set_zone(&mut self, zone: Option<Zone>) {
        self.zone = zone;
    }

    /// # Errors
    /// As [`QueryPath::parse`], and if its defaults have too many values.
    pub fn path(&self, text: &str) -> Result<QueryPath, QueryError> {
        let path = QueryPath::parse(text)?.typed(self.declarations).with_defaults(&self.defaults);
        if path.assumed_len_max() > ASSUMED_MAX { Err(QueryError::DefaultsTooLarge) } else { Ok(path) }
    }

    /// # Errors
    /// If a condition is invalid or does not fit the type of its path, or there are too many.
    pub fn filter(&mut self, conditions: &[Condition]) -> Result<Filter, QueryError> {
        let bytes: usize = conditions.iter().filter_map(|condition| condition.value.as_ref()).map(Bytes::len).sum();
        if conditions.len() > CONDITIONS_MAX || bytes > VALUES_BYTES_MAX {
            return Err(QueryError::TooLarge);
        }
        let mut filter = Filter::default();
        conditions.iter().try_for_each(|condition| self.add(&mut filter, condition, "", 0))?;
        Ok(filter)
    }

    /// `base` is the path of the element at which the condition's path begins.
    fn add(&mut self, filter: &mut Filter, condition: &Condition, base: &str, depth: usize) -> Result<(), QueryError> {
        if !base.is_empty() {
            QueryPath::parse(&condition.path)?;
        }
        let text = &format!("{base}{}", condition.path);
        let path = self.path(text)?;
        let value = condition.value.as_deref().unwrap_or_default();
        match condition.operator {
            Operator::AnyOf if !condition.path.is_empty() => return Err(invalid(text, &"`any` takes no path")),
            Operator::AnyOf => {
                let groups: Vec<Vec<Nested<'_>>> = serde_json::from_slice(value).map_err(|error| {
                    invalid(text, &format!("`any` takes an array of arrays of conditions: {error}"))
                })?;
                let options = groups.into_iter().map(|group| self.group(group, base, depth + 1));
                filter.choices.push(options.collect::<Result<_, _>>()?);
            }
            Operator::Element => {
                let group = serde_json::from_slice(value)
                    .map_err(|error| invalid(text, &format!("`element` takes an array of conditions: {error}")))?;
                let elements = if condition.path.ends_with("/*") { path } else { self.path(&format!("{text}/*"))? };
                let inner = self.group(group, elements.as_str(), depth + 1)?;
                filter.elements.push((elements, inner));
            }
            _ if path.value_type().is_none() && condition.names_zone() => {
                return Err(QueryError::UntypedZone(text.clone()));
            }
            _ => {
                let test = Test::of(condition, &path, self.declarations.types.at(text), self.zone.as_ref())
                    .map_err(|reason| invalid(text, &reason))?;
                // An operator without a value asks about what is stored.
                filter.tests.push((if condition.value.is_some() { path } else { path.without_defaults() }, test));
            }
        }
        Ok(())
    }

    fn group(&mut self, group: Vec<Nested<'_>>, base: &str, depth: usize) -> Result<Filter, QueryError> {
        self.nested += group.len().max(1);
        if depth > DEPTH_MAX || self.nested > NESTED_MAX {
            return Err(QueryError::TooNested);
        }
        let mut filter = Filter::default();
        for nested in group {
            self.add(&mut filter, &nested.into_condition().map_err(|reason| invalid(base, &reason))?, base, depth)?;
        }
        Ok(filter)
    }
}

fn invalid(path: &str, reason: &dyn std::fmt::Display) -> QueryError {
    QueryError::Value { path: path.to_owned(), reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn equal(path: &str, value: u8) -> Condition {
        Condition::new(path, Operator::Equal, &json!(value))
    }

    #[test]
    fn groups_have_a_limited_depth_and_size() {
        let deep = |depth| (0..depth).fold(equal("/a", 1), |inner, _| Condition::any_of(&[vec![inner]]));
        let wide = |len| Condition::any_of(&vec![Vec::new(); len]);
        for (largest, beyond) in [(deep(DEPTH_MAX), deep(DEPTH_MAX + 1)), (wide(NESTED_MAX), wide(NESTED_MAX + 1))] {
            assert!(Filter::new(&[largest]).is_ok());
            assert_eq!(Filter::new(&[beyond]), Err(QueryError::TooNested));
        }
    }

    #[test]
    fn defaults_cannot_multiply_without_limit_and_their_elements_imply_nothing() {
        let path = |depth| format!("/a{}", "/*/a".repeat(depth));
        let defaults: Vec<_> = (0..12).map(|depth| (path(depth), Bytes::from(r#"[{"n":1},{},{}]"#))).collect();
        let declarations = Declarations::NONE;
        let mut parser = Parser::new(&declarations, &defaults).unwrap();
        assert_eq!(parser.path(&path(12)), Err(QueryError::DefaultsTooLarge));
        let element = Condition::element("/a", &[Condition::of_text("/n", Operator::Exists, None)]);
        assert_eq!(parser.filter(&[element]).unwrap().implied(), (Filter::default(), false));
    }

    #[test]
    fn alternatives_and_elements_imply_conditions_that_an_index_serves() {
        let filter = |condition| Filter::new(&[condition]).unwrap();
        let either = Condition::any_of(&[vec![equal("/a", 2)], vec![equal("/a", 1)]]);
        assert_eq!(filter(either).implied(), (filter(Condition::new("/a", Operator::OneOf, &json!([1, 2]))), true));
        let element = Condition::element("/items", &[equal("/n", 1), Condition::of_text("/m", Operator::Absent, None)]);
        assert_eq!(filter(element).implied(), (filter(equal("/items/*/n", 1)), false));
    }
}
