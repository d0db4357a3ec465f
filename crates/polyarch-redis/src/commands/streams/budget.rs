//! The limits of commands that a client repeats until it has all entries. They return fewer entries instead of failing,
//! because a backlog that exceeds a reply or a write set must not stop its consumers.

use crate::Value;

/// The most entries that `XREADGROUP` and `XAUTOCLAIM` deliver at a time. Each delivery is a write.
pub(super) const DELIVERIES_MAX: usize = 2_000;
/// About half of the lowest limit for replies, which leaves room for the entry that exceeds it.
const REPLY_BYTES: usize = 8 << 20;
/// What an id, a field or a value counts in addition to its length.
const ITEM_BYTES: usize = 48;

/// The size of a reply so far.
#[derive(Default)]
pub(super) struct Budget {
    spent_bytes: usize,
}

impl Budget {
    pub(super) fn is_spent(&self) -> bool {
        self.spent_bytes >= REPLY_BYTES
    }

    pub(super) fn spend(&mut self, entry: Value) -> Value {
        self.spent_bytes += bytes_of(&entry);
        entry
    }
}

fn bytes_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(bytes_of).sum(),
        Value::Bulk(bytes) => ITEM_BYTES + bytes.len(),
        _ => ITEM_BYTES,
    }
}
