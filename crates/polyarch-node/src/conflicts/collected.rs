//! The conflicts of one response, within its limits.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use polyarch_crdt::Hlc;
use polyarch_model::api::conflict::{ConflictQuery, ConflictValue, ConflictView};
use polyarch_model::api::response_size::RECORD_BYTES_MAX;

/// The maximum number of conflicts in one response, and the size of their values at which it ends.
const CONFLICTS_MAX: usize = 10_000;
pub(super) const RESPONSE_BYTES: usize = 4 << 20;

/// The conflicts that a request has collected so far.
pub(super) struct Collected {
    /// Newest first, or in ledger order.
    pub(super) conflicts: BTreeMap<(Reverse<Hlc>, usize), ConflictView>,
    count: usize,
    bytes: usize,
    limit: usize,
    pub(super) has_more: bool,
    /// The timestamp of the newest dropped conflict. Older ones are omitted, or the list would have gaps.
    newest_dropped: Hlc,
}

impl Collected {
    pub(super) fn new(query: &ConflictQuery) -> Self {
        let limit = (query.limit as usize).clamp(1, CONFLICTS_MAX);
        Self { conflicts: BTreeMap::new(), count: 0, bytes: 0, limit, has_more: false, newest_dropped: Hlc::default() }
    }

    pub(super) fn add(&mut self, timestamp: Hlc, conflict: ConflictView) {
        if timestamp < self.newest_dropped {
            return;
        }
        self.count += 1;
        self.bytes += bytes_of(&conflict);
        self.conflicts.insert((Reverse(timestamp), self.count), conflict);
    }

    pub(super) fn is_full(&self) -> bool {
        self.conflicts.len() >= self.limit || self.bytes >= RESPONSE_BYTES
    }

    /// Drops the oldest conflicts beyond the limits.
    pub(super) fn shorten(&mut self) {
        while self.conflicts.len() > 1 && (self.conflicts.len() > self.limit || self.bytes > RESPONSE_BYTES) {
            let Some(((Reverse(timestamp), _), oldest)) = self.conflicts.pop_last() else { return };
            self.newest_dropped = self.newest_dropped.max(timestamp);
            self.bytes -= bytes_of(&oldest);
            self.has_more = true;
        }
    }

    /// Whether a conflict with this timestamp is too old for the full list.
    pub(super) fn is_beyond(&self, timestamp: Hlc) -> bool {
        let oldest = self.conflicts.last_key_value().map(|((Reverse(oldest), _), _)| *oldest);
        self.is_full() && oldest.is_some_and(|oldest| timestamp < oldest)
    }
}

/// Omits the longest values of a conflict that does not fit in a frame. The client requests those singly.
pub(super) fn make_fit(conflicts: &mut [ConflictView]) {
    let mut bytes: usize = conflicts.iter().map(bytes_of).sum();
    if bytes <= RECORD_BYTES_MAX {
        return;
    }
    let mut values: Vec<&mut ConflictValue> = conflicts.iter_mut().flat_map(|conflict| &mut conflict.values).collect();
    values.sort_by_key(|value| Reverse(len(value)));
    for value in values {
        if bytes <= RECORD_BYTES_MAX {
            return;
        }
        bytes -= len(value);
        value.known = None;
    }
}

fn bytes_of(conflict: &ConflictView) -> usize {
    let values: usize = conflict.values.iter().map(|value| 64 + len(value)).sum();
    128 + conflict.key.len() + conflict.field.as_str().len() + values
}

/// The size of a value, or 0 if it is unknown.
pub(super) fn len(value: &ConflictValue) -> usize {
    value.known.as_ref().map_or(0, |(_, value)| value.len())
}
