//! Detection of member names that a parser would lose: duplicates, and those that it reserves.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// `serde_json` reads an object with a name that begins so as another value.
pub(crate) const RESERVED_PREFIX: &str = "$serde_json::private::";

/// The first name that two members of one object have, at any depth. The search ends where the text is not JSON.
pub fn duplicate_name(json: &[u8]) -> Option<String> {
    first_name(json, |name, earlier| earlier.contains(name))
}

pub(crate) fn has_reserved_name(json: &[u8]) -> bool {
    first_name(json, |name, _| name.starts_with(RESERVED_PREFIX)).is_some()
}

fn first_name(json: &[u8], is_wanted: NameTest) -> Option<String> {
    let mut found = None;
    let _ = Search(&mut found, is_wanted).deserialize(&mut serde_json::Deserializer::from_slice(json));
    found
}

/// Receives a name, and the earlier names of its object.
type NameTest = fn(&str, &BTreeSet<String>) -> bool;

/// Visits all values, and stops with an error at the first name that passes the test.
struct Search<'a>(&'a mut Option<String>, NameTest);

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut names = BTreeSet::new();
        while let Some(name) = map.next_key::<String>()? {
            if self.1(&name, &names) {
                *self.0 = Some(name);
                return Err(A::Error::custom("the name is found"));
            }
            names.insert(name);
            map.next_value_seed(Search(self.0, self.1))?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<(), A::Error> {
        while sequence.next_element_seed(Search(self.0, self.1))?.is_some() {}
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{DocumentError, FieldEdit, ParsedWrite, checked};

    #[test]
    fn a_write_with_a_name_of_the_parser_is_rejected() {
        for json in [
            r#"{"v":{"$serde_json::private::RawValue":"[1,2]"}}"#,
            r#"{"v":[{"z":1,"\u0024serde_json::private::RawValue":"hello"}]}"#,
            r#"{"$serde_json::private::Number":"1","z":2}"#,
        ] {
            assert_eq!(ParsedWrite::of_creation(&json.into()).unwrap_err(), DocumentError::ReservedName);
        }
        assert!(ParsedWrite::of_creation(&r#"{"$serde_json":"$serde_json::private::RawValue"}"#.into()).is_ok());
        let edit = |put| [FieldEdit { path: "/v/$serde_json::private::RawValue".into(), put }];
        assert_eq!(checked(&edit(Some("1".into()))).unwrap_err(), DocumentError::ReservedName);
        assert!(checked(&edit(None)).is_ok());
    }

    #[test]
    fn only_names_within_one_object_are_duplicates() {
        for (json, expected) in [
            (r#"{"a": 1, "a": 1}"#, Some("a")),
            (r#"[null, {"x": [{"b": -1, "c": 0.5, "\u0062": true}]}]"#, Some("b")),
            (r#"{"a": {"a": "a"}, "A": [{"a": 1}, {"a": 2}]}"#, None),
            (r#"{"a": "#, None),
        ] {
            assert_eq!(duplicate_name(json.as_bytes()).as_deref(), expected, "{json}");
        }
    }
}
