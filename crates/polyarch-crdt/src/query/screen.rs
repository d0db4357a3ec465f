//! A quick test of stored bytes, which excludes most documents of a selective scan.
//!
//! It reads a record only up to the tested field. The rest can still hide that field, as a deadline, a missing required
//! field or another shape does, but cannot give it another value. A condition that fails both for the stored value and for
//! a missing one therefore excludes the document.

use super::order::{ABSENT, kind, text_key};
use super::{Filter, QueryPath, Test, instant};
use crate::document;
use crate::encoded::FieldReader;

/// Each test reads the record again, and none counts its steps.
const TESTS_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 256;

/// The first conditions of a filter, as far as they can be tested on single fields.
#[derive(Debug)]
pub struct Screen<'a> {
    tests: &'a [(QueryPath, Test)],
}

impl<'a> Screen<'a> {
    /// The screen of a filter. It may have no conditions.
    pub fn of(filter: &'a Filter) -> Self {
        let is_suitable = |(path, test): &&(QueryPath, Test)| path.is_of_member() && !test.holds(ABSENT);
        let len = filter.tests.iter().take(TESTS_MAX).take_while(is_suitable).count();
        Self { tests: &filter.tests[..len] }
    }

    /// Whether the filter certainly does not match a record in postcard. `needs_no_warning` receives each comparison with
    /// the order key of the stored value, and can keep the record from being excluded.
    pub fn excludes(&self, record: &[u8], needs_no_warning: &dyn Fn(&QueryPath, &Test, &[u8]) -> bool) -> bool {
        for (path, test) in self.tests {
            let Some(text) = only_value(record, path) else { return false };
            let key = text.map_or_else(|| ABSENT.to_vec(), |text| key_of_text(path, text));
            if !needs_no_warning(path, test, &key) {
                return false;
            }
            let holds = match (test, text) {
                // Near the end of a period, the zone can need a warning.
                (Test::During(_), _) if test.decide(&key).is_none() => return false,
                (_, Some(text)) => test.decide(&key).unwrap_or_else(|| test.holds_for(&document::read(text), &key)),
                (_, None) => false,
            };
            if !holds {
                return true;
            }
        }
        false
    }
}

/// The text at a path, if any. The outer `None` means that it is long, or that other fields can contribute to the value.
fn only_value<'a>(record: &'a [u8], path: &QueryPath) -> Option<Option<&'a [u8]>> {
    let wanted = path.as_str().as_bytes();
    let mut reader = FieldReader::new(record)?;
    let mut found = None;
    while let Some(field) = reader.next_live()? {
        let shared = field.path.iter().zip(wanted).take_while(|(one, other)| one == other).count();
        match (field.path.get(shared), wanted.get(shared)) {
            (None, None) => found = Some(field.value.filter(|text| text.len() <= VALUE_BYTES_MAX)?),
            // A field above or below the path.
            (None, Some(b'/')) | (Some(b'/'), None) => return None,
            // The totals and marks of a sum.
            (Some(..b'/'), _) if shared == 0 && field.path[1..].starts_with(path.first_member().as_bytes()) => {
                return None;
            }
            (Some(next), expected) if next > expected.unwrap_or(&b'/') => break,
            _ => {}
        }
    }
    Some(found)
}

fn key_of_text(path: &QueryPath, text: &[u8]) -> Vec<u8> {
    if let ([b'"', string @ .., b'"'], None) = (text, path.value_type())
        && string.get(instant::DATE_BYTES) != Some(&b'T')
        && string.iter().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'))
    {
        return text_key(kind::STRING, string);
    }
    path.key(&document::read(text))
}
