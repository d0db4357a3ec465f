//! Pins, which retain the data that a scan of the records and the following replay of the log need.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use polyarch_crdt::{AppliedSet, Dot};
use polyarch_model::frontier::Frontier;
use polyarch_model::storage::LogPosition;

/// The pins of one store.
#[derive(Clone, Default)]
pub(crate) struct Pins {
    table: Arc<Mutex<Table>>,
    #[cfg(feature = "seeded-bugs")]
    bugs: crate::seeded::SeededBugs,
}

#[derive(Default)]
struct Table {
    pinned: BTreeMap<u64, Pinned>,
    taken: u64,
}

struct Pinned {
    start: AppliedSet,
    position: LogPosition,
}

/// Retains what a scan of a store's records needs: the absorb entries whose dots were not applied when it began, and
/// the log from that position on.
///
/// The scan reads records that can be newer than its start, and is followed by a replay of the log from the start. A
/// write set is therefore applied to records that are newer than it. Without the absorb entries, a value that was
/// superseded before it arrived would reappear.
///
/// A pin can be held on any thread for any time, and dropping it releases the retained data. If the store is dropped,
/// the pin stays valid but no longer retains files.
pub struct Pin {
    table: Arc<Mutex<Table>>,
    number: u64,
    start: Frontier,
    position: LogPosition,
}

impl Pin {
    /// The frontier when the pin was taken: V of a snapshot that is scanned under it.
    pub fn start(&self) -> &Frontier {
        &self.start
    }

    /// The end of the log at that time. Write sets that were applied since follow this position.
    pub fn position(&self) -> LogPosition {
        self.position
    }

    /// Whether the pin is still valid. It becomes invalid when the store installs a merged snapshot: the log is then
    /// missing write sets that the records contain, and a scan under this pin must be abandoned.
    pub fn is_valid(&self) -> bool {
        self.table.lock().pinned.contains_key(&self.number)
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.table.lock().pinned.remove(&self.number);
    }
}

impl Pins {
    #[cfg(feature = "seeded-bugs")]
    pub(crate) fn with_bugs(bugs: crate::seeded::SeededBugs) -> Self {
        Self { bugs, ..Self::default() }
    }

    pub(crate) fn pin(&self, start: &Frontier, position: LogPosition) -> Pin {
        let mut table = self.table.lock();
        table.taken += 1;
        let number = table.taken;
        table.pinned.insert(number, Pinned { start: start.heads.applied().clone(), position });
        Pin { table: Arc::clone(&self.table), number, start: start.clone(), position }
    }

    /// The dots in `checkpointed` that are also in every pin's start set. No scan needs their absorb entries.
    ///
    /// A pin taken later is safe from a checkpoint that uses this set, because its start set includes everything that
    /// was checkpointed before.
    pub(crate) fn void(&self, checkpointed: &AppliedSet) -> AppliedSet {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.absorb_not_pinned {
            return checkpointed.clone();
        }
        let table = self.table.lock();
        let least = |dot: Dot| {
            let starts = table.pinned.values().map(|pinned| pinned.start.seq(dot.origin));
            Dot::new(dot.origin, starts.fold(dot.seq, u64::min))
        };
        checkpointed.iter().map(least).collect()
    }

    /// The earliest position from which the log must be retained.
    pub(crate) fn earliest(&self) -> Option<LogPosition> {
        #[cfg(feature = "seeded-bugs")]
        if self.bugs.log_not_pinned {
            return None;
        }
        self.table.lock().pinned.values().map(|pinned| pinned.position).min()
    }

    /// Whether a pin belongs to this store and is valid.
    pub(crate) fn holds(&self, pin: &Pin) -> bool {
        Arc::ptr_eq(&self.table, &pin.table) && pin.is_valid()
    }

    /// Invalidates all pins.
    pub(crate) fn invalidate(&self) {
        self.table.lock().pinned.clear();
    }
}
