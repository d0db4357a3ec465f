//! Some old and new values of a change, for the person who confirms it.

use std::collections::BTreeSet;

use polyarch_crdt::document::{self, member_path};
use serde_json::Value;

use crate::text::{escaped, quoted, shortened};

const KEYS_MAX: usize = 3;
const FIELDS_MAX: usize = 4;
const VALUE_CHARS_MAX: usize = 100;

/// The changes of the first keys, one line for each value.
#[derive(Debug, Default)]
pub(crate) struct Preview {
    keys: usize,
    lines: Vec<String>,
}

impl Preview {
    pub(crate) fn is_full(&self) -> bool {
        self.keys == KEYS_MAX
    }

    /// `None` is an absent key.
    pub(crate) fn add(&mut self, key: &[u8], old: Option<&Value>, new: Option<&Value>) {
        if self.is_full() {
            return;
        }
        self.keys += 1;
        let mut changes = Vec::new();
        compare("", old, new, &mut changes);
        let key = quoted(key);
        self.lines.extend(changes.iter().take(FIELDS_MAX).map(|change| format!("{key}{change}")));
        if changes.len() > FIELDS_MAX {
            self.lines.push(format!("{key} has more changes"));
        }
    }

    pub(crate) fn lines(&self) -> &[String] {
        &self.lines
    }
}

fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, changes: &mut Vec<String>) {
    match (old, new) {
        _ if old == new || changes.len() > FIELDS_MAX => {}
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                compare(&member_path(path, name), old.get(name), new.get(name), changes);
            }
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}/{index}"), Some(old), Some(new), changes);
            }
        }
        _ => {
            let place = if path.is_empty() { String::new() } else { format!(" {}", escaped(path.as_bytes())) };
            changes.push(format!("{place}: {} -> {}", described(old), described(new)));
        }
    }
}

pub(crate) fn described(value: Option<&Value>) -> String {
    value.map_or("absent".to_owned(), |value| shortened(escaped(&document::text(value)), VALUE_CHARS_MAX))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_changed_values_of_the_first_keys_are_shown() {
        let mut preview = Preview::default();
        let old = json!({"items": [{"n": 1}, {"n": 2}], "note": "a"});
        preview.add(b"k", Some(&old), Some(&json!({"items": [{"n": 1}, {"n": 5}]})));
        assert_eq!(preview.lines(), ["`k` /items/1/n: 2 -> 5", "`k` /note: \"a\" -> absent"]);
        (0..9).for_each(|_| preview.add(b"l", Some(&json!(1)), None));
        assert_eq!(preview.lines()[2..], ["`l`: 1 -> absent"; KEYS_MAX - 1]);
    }
}
