//! Detection of duplicate member names in a document, of which a parser keeps only the last.

use std::collections::HashSet;
use std::fmt;

use polyarch_protocol::limits::wire;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::scanner::quoted;

/// Fails if an object in `json` has two members with one name. Invalid and oversized text passes: other checks reject it.
pub(crate) fn check_unique_names(json: &[u8]) -> Result<(), String> {
    let mut duplicate = None;
    if json.len() <= wire::WRITE_SET_BYTES_MAX {
        let _ = Search(&mut duplicate).deserialize(&mut serde_json::Deserializer::from_slice(json));
    }
    duplicate.map_or(Ok(()), |name| Err(format!("an object in the document has several fields named {}", quoted(name))))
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
        let mut names = HashSet::new();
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
