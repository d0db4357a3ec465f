//! Detection of duplicate member names in a document, of which a parser keeps only the last.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The first name that two members of one object have, at any depth. The search ends where the text is not JSON.
pub fn duplicate_name(json: &[u8]) -> Option<String> {
    let mut duplicate = None;
    let _ = Search(&mut duplicate).deserialize(&mut serde_json::Deserializer::from_slice(json));
    duplicate
}

/// Visits all values, and stops with an error at the first duplicate name.
struct Search<'a>(&'a mut Option<String>);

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
            if let Some(duplicate) = names.replace(name) {
                *self.0 = Some(duplicate);
                return Err(A::Error::custom("duplicate name"));
            }
            map.next_value_seed(Search(self.0))?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<(), A::Error> {
        while sequence.next_element_seed(Search(self.0))?.is_some() {}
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
