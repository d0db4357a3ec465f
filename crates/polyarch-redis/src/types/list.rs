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

    /// Hexadecimal digits, which sort as the list does.
    fn shown_name(&self, position: &[u8]) -> Vec<u8> {
        let digits = position.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]).collect()
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("elements", elements.into_iter().map(|(_, value)| value).collect())
    }
}
