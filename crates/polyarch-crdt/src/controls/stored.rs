//! The binary encoding of a guard, which has the four lists of release 0.8.
//!
//! The later settings are items of `protect`, such as `on create`. A condition with `or`, `and` or `has` begins with `?`.
//! Release 0.8 rejects both, so no guard that it has stored has such an item.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Guard;
use crate::query::text::{Comparison, is_expression};

const EXPRESSION: &str = "?";

#[derive(Serialize, Deserialize)]
struct Stored {
    when: Vec<String>,
    protect: Vec<String>,
    becomes: Vec<String>,
    except: Vec<String>,
}

impl Guard {
    /// The guard that release 0.8 has stored for the same text. It took an expression for one path and one value.
    #[must_use]
    pub fn as_stored_by_0_8(&self) -> Self {
        let respelled = |texts: &[String]| texts.iter().map(|text| single_condition(text)).collect();
        Self { when: respelled(&self.when), becomes: respelled(&self.becomes), ..self.clone() }
    }
}

impl Serialize for Guard {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return Self::serialize(self, serializer);
        }
        let marked = |text: &String| if is_expression(text) { [EXPRESSION, text].concat() } else { text.clone() };
        let mut protect = self.protect.clone();
        for (name, items) in [("allow", &self.allow[..]), ("on", &self.on[..]), ("each", self.each.as_slice())] {
            protect.extend(items.iter().map(|item| format!("{name} {item}")));
        }
        let when = self.when.iter().map(marked).collect();
        let becomes = self.becomes.iter().map(marked).collect();
        Stored { when, protect, becomes, except: self.except.clone() }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Guard {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Self::deserialize(deserializer);
        }
        let stored = Stored::deserialize(deserializer)?;
        let unmarked = |text: &String| match text.strip_prefix(EXPRESSION) {
            Some(expression) => expression.to_owned(),
            None => single_condition(text),
        };
        let when = stored.when.iter().map(unmarked).collect();
        let becomes = stored.becomes.iter().map(unmarked).collect();
        let mut guard = Self { when, becomes, except: stored.except, ..Self::default() };
        for item in stored.protect {
            match item.split_once(' ') {
                Some(("allow", path)) => guard.allow.push(path.to_owned()),
                Some(("on", kind)) => guard.on.push(kind.to_owned()),
                Some(("each", path)) => guard.each = Some(path.to_owned()),
                _ => guard.protect.push(item),
            }
        }
        Ok(guard)
    }
}

/// A spelling of the text that is read as one condition.
fn single_condition(text: &str) -> String {
    match is_expression(text).then(|| Comparison::parse(text.trim())) {
        Some(Ok(comparison)) => comparison.text(),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_setting_survives_both_encodings() {
        let definition = json!({
            "when": ["/a=1 or /b=2", "/c=x"], "protect": ["/l/*/n"], "becomes": ["/l has (/n>1)"], "except": ["g"],
            "allow": ["/a b"], "on": ["create", "update"], "each": "/l/*",
        });
        let guard: Guard = serde_json::from_value(definition.clone()).unwrap();
        assert_eq!(serde_json::to_value(&guard).unwrap(), definition);
        assert_eq!(postcard::from_bytes::<Guard>(&postcard::to_vec(&guard).unwrap()).unwrap(), guard);
    }

    #[test]
    fn an_expression_that_0_8_has_stored_stays_one_condition() {
        let when = vec!["/items has (/sku=a)".to_owned(), r#"/a=x or /b="y""#.to_owned()];
        let old = Stored { when: when.clone(), protect: Vec::new(), becomes: Vec::new(), except: Vec::new() };
        let guard: Guard = postcard::from_bytes(&postcard::to_vec(&old).unwrap()).unwrap();
        assert_eq!(guard.parse().unwrap().read_paths(), ["/a", "/items has (/sku"]);
        assert_eq!(Guard { when, ..Guard::default() }.as_stored_by_0_8(), guard);
    }
}
