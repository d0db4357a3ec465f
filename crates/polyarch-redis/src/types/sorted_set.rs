//! The sorted set: members whose scores are cells.

use super::Collection;

#[derive(Debug)]
pub(super) struct SortedSet;

impl Collection for SortedSet {
    fn name(&self) -> &'static str {
        "zset"
    }

    fn marker_path(&self) -> &'static str {
        "/type/set/list/zset"
    }

    fn key_tag(&self) -> u8 {
        b'z'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_values(&self) -> bool {
        true
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("members", elements.into_iter().collect())
    }
}
