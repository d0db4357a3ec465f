//! The stream: entries, and the state of its consumer groups.

use super::Collection;

#[derive(Debug)]
pub(super) struct Stream;

impl Collection for Stream {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn marker_path(&self) -> &'static str {
        "/type/set/list/zset/stream"
    }

    fn key_tag(&self) -> u8 {
        b'x'
    }

    fn key_terminator(&self) -> u8 {
        2
    }

    fn has_values(&self) -> bool {
        true
    }

    fn to_json(&self, elements: Vec<(String, String)>) -> (&'static str, serde_json::Value) {
        ("entries", elements.into_iter().collect())
    }
}
