//! The hash: fields whose values are cells.

use polyarch_crdt::FieldPath;

use super::Collection;
use crate::path_of_field;

#[derive(Debug)]
pub(super) struct Hash;

impl Collection for Hash {
    fn name(&self) -> &'static str {
        "hash"
    }

    fn position(&self) -> usize {
        0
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

    fn has_long_names(&self) -> bool {
        true
    }

    fn has_values(&self) -> bool {
        true
    }

    /// Without the type, as in release 0.3.
    fn path_of(&self, field: &[u8]) -> FieldPath {
        path_of_field(field)
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("fields", elements.into_iter().collect())
    }
}
