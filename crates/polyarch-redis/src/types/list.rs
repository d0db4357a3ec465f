//! The list: values whose elements are [positions](crate::records::position).

use bytes::Bytes;

use super::{Collection, from_hex, to_hex};

#[derive(Debug)]
pub(super) struct List;

impl Collection for List {
    fn name(&self) -> &'static str {
        "list"
    }

    fn position(&self) -> usize {
        2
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

    fn is_searched(&self) -> bool {
        true
    }

    fn has_values(&self) -> bool {
        true
    }

    /// Hexadecimal digits, which sort as the list does.
    fn shown_name(&self, position: &[u8]) -> Vec<u8> {
        to_hex(position).into()
    }

    fn element_named(&self, name: &[u8]) -> Option<Vec<u8>> {
        from_hex(name)
    }

    fn stored_value(&self, shown: Bytes, current: Option<&[u8]>) -> Result<Bytes, &'static str> {
        current.map(|_| shown).ok_or("writing an element that is no longer in its list")
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("elements", elements.into_iter().map(|(_, value)| value).collect())
    }
}
