//! The set: distinct members, each stored with an empty value.

use super::Collection;

#[derive(Debug)]
pub(super) struct Set;

impl Collection for Set {
    fn name(&self) -> &'static str {
        "set"
    }

    fn position(&self) -> usize {
        1
    }

    fn marker_path(&self) -> &'static str {
        "/type/set"
    }

    fn key_tag(&self) -> u8 {
        b's'
    }

    fn key_terminator(&self) -> u8 {
        1
    }

    fn has_long_names(&self) -> bool {
        true
    }

    fn has_values(&self) -> bool {
        false
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("members", elements.into_iter().map(|(member, _)| member).collect())
    }
}
