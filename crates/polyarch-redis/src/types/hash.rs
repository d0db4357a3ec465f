//! The hash: fields whose values are cells.

use super::Collection;

#[derive(Debug)]
pub(super) struct Hash;

impl Collection for Hash {
    fn name(&self) -> &'static str {
        "hash"
    }

    fn marker_path(&self) -> &'static str {
        "/type"
    }

    fn key_tag(&self) -> u8 {
        b'h'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_values(&self) -> bool {
        true
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("fields", elements.into_iter().collect())
    }
}
