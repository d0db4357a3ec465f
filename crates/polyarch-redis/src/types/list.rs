//! The list: values whose elements are [positions](crate::records::position).

use super::Collection;

#[derive(Debug)]
pub(super) struct List;

impl Collection for List {
    fn name(&self) -> &'static str {
        "list"
    }

    fn marker_path(&self) -> &'static str {
        "/type/set/list"
    }

    fn key_tag(&self) -> u8 {
        b'l'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_values(&self) -> bool {
        true
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("elements", elements.into_iter().map(|(_, value)| value).collect())
    }
}
