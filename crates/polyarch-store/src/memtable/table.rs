//! The records of a generation, except resolved entries: indexed by hash, and sorted on demand by scans.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry as TableEntry;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use polyarch_model::ledger::{is_open_entry, open_key};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use super::arena::{Arena, Cell, Stored};
use super::{Changed, batch_bytes, whole_key};
use crate::memtable::hashing::BuildKeyHasher;
use crate::state::{ScanRange, StoredRecord};

/// The overhead of a key outside its cell, allowing for partly empty tables.
const KEY_BYTES: usize = 32;

/// The keys of a table, each with its place among the arrivals. The record of a key without one must be looked up.
pub(super) type SortedKeys = BTreeMap<RecordKey, Option<u32>>;

/// Records by their keys. A clone shares the [`Order`], so it can be scanned only once it has replaced the original.
#[derive(Debug, Default, Clone)]
pub(super) struct Table {
    arena: Arena,
    slots: HashTable<Slot>,
    hasher: BuildKeyHasher,
    /// The current cell of each key, in insertion order.
    arrivals: Vec<Cell>,
    order: Arc<Order>,
    /// The memory that keys use outside their cells.
    keys_bytes: usize,
    /// A cell of each record that [is conflicting](Slot::is_contested), in the order in which they were marked.
    contested: Vec<Cell>,
    /// The memory that their open entries use.
    open_bytes: usize,
}

#[derive(Debug, Clone)]
struct Slot {
    /// Stored so that the table can grow without reading any key.
    hash: u32,
    cell: Cell,
    /// Its place among the arrivals.
    arrival: u32,
    /// Whether the record entered or left a conflict. Readers then derive its entry in [`KeyspaceId::OPEN`] from the
    /// record, instead of using a stored entry. (Rejected: storing the entry. That is a second lookup for each write.)
    is_contested: bool,
}

impl Table {
    pub(super) fn get(&self, key: &RecordKey) -> Option<Stored<'_>> {
        match self.contested_under(key) {
            Some(slot) => Some(self.arena.record(slot.cell).open_entry()),
            None => Some(self.arena.record(self.slot(key)?.cell)),
        }
    }

    pub(super) fn insert(&mut self, Changed { key, record, is_contested }: Changed) {
        let hash = self.hasher.hash_one(&key) as u32;
        let place =
            self.slots.entry(widened(hash), |slot| slot.is_of(&key, hash, &self.arena), |slot| widened(slot.hash));
        let slot = match place {
            TableEntry::Occupied(place) => {
                let slot = place.into_mut();
                let cell = self.arena.put(key.as_bytes(), Some(slot.cell), record);
                if mem::replace(&mut slot.cell, cell) != cell {
                    self.arrivals[slot.arrival as usize] = cell;
                }
                slot
            }
            TableEntry::Vacant(place) => {
                let cell = self.arena.put(key.as_bytes(), None, record);
                self.keys_bytes += KEY_BYTES + key.memory_bytes() + batch_bytes(&key);
                if key.keyspace() == KeyspaceId::SYSTEM {
                    self.order.sorted.write().insert(key.clone(), None);
                }
                let arrival = u32::try_from(self.arrivals.len()).expect("a checkpoint comes long before");
                self.arrivals.push(cell);
                place.insert(Slot { hash, cell, arrival, is_contested: false }).into_mut()
            }
        };
        if is_contested && !slot.is_contested && key.keyspace().is_of_clients() {
            slot.is_contested = true;
            self.contested.push(slot.cell);
            self.open_bytes += size_of::<Cell>() + batch_bytes(&key);
        }
    }

    /// All records, in no order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (RecordKey, Stored<'_>)> {
        self.slots.iter().flat_map(|slot| {
            let (key, record) = (whole_key(self.arena.key(slot.cell)), self.arena.record(slot.cell));
            let open = slot.is_contested.then(|| (open_key(&key), record.open_entry()));
            self.contested_under(&key).is_none().then_some((key, record)).into_iter().chain(open)
        })
    }

    /// Inserts the records of a later table.
    pub(super) fn extend(&mut self, later: &Self) {
        for &Slot { cell, is_contested, .. } in &later.slots {
            let key = whole_key(later.arena.key(cell));
            self.insert(Changed { key, record: later.arena.record(cell).to_record(), is_contested });
        }
    }

    /// An upper bound of the number of records.
    pub(super) fn len(&self) -> usize {
        self.slots.len() + self.contested.len()
    }

    /// The approximate memory use in bytes, including the key copies that a scan and a checkpoint make.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes() + self.keys_bytes + self.open_bytes
    }

    /// The part of that memory that belongs to open entries.
    pub(super) fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    pub(super) fn order(&self) -> &Arc<Order> {
        &self.order
    }

    /// Passes at most `limit` missing keys to the table's [`Order`], and returns whether it now has all keys.
    pub(super) fn copy_keys(&self, limit: usize) -> bool {
        let UnsortedKeys { keys, count, open_count } = &mut *self.order.noted.lock();
        let arrivals = *count..self.arrivals.len().min(count.saturating_add(limit));
        let contested = self.contested[*open_count..].iter().take(limit - arrivals.len());
        *count = arrivals.end;
        *open_count += contested.len();
        keys.extend(arrivals.map(|arrival| {
            let key = whole_key(self.arena.key(self.arrivals[arrival]));
            // A derived open entry can hide a stored one.
            let arrival = (!is_open_entry(&key)).then_some(arrival as u32);
            (key, arrival)
        }));
        keys.extend(contested.map(|cell| (open_key(&whole_key(self.arena.key(*cell))), None)));
        (*count, *open_count) == (self.arrivals.len(), self.contested.len())
    }

    /// All keys of a range, and possibly others.
    pub(super) fn keys(&self, range: &ScanRange) -> RwLockReadGuard<'_, SortedKeys> {
        if Order::needs_sorting(range) {
            self.copy_keys(usize::MAX);
            self.order.sort();
        }
        self.order.sorted.read()
    }

    /// The records of a range, in order. `keys` are the table's [own](Self::keys).
    pub(super) fn scan<'a>(
        &'a self,
        keys: &'a SortedKeys,
        range: &ScanRange,
    ) -> impl Iterator<Item = (&'a RecordKey, Scanned<'a>)> {
        let from_start = keys.range::<RecordKey, _>((range.start(), Bound::Unbounded));
        from_start.take_while(|(key, _)| range.reaches(key.as_bytes())).filter_map(|(key, arrival)| {
            let Some(arrival) = arrival else {
                return self.get(key).map(|record| (key, Scanned { record, place: None }));
            };
            let cell = self.arrivals[*arrival as usize];
            Some((key, Scanned { record: self.arena.record(cell), place: Some((&self.arena, cell)) }))
        })
    }

    fn slot(&self, key: &RecordKey) -> Option<&Slot> {
        let hash = self.hasher.hash_one(key) as u32;
        self.slots.find(widened(hash), |slot| slot.is_of(key, hash, &self.arena))
    }

    /// The record whose open entry has this key, if the entry is derived from the record.
    fn contested_under(&self, key: &RecordKey) -> Option<&Slot> {
        let of = is_open_entry(key).then(|| RecordKey::from_bytes(key.key()))??;
        self.slot(&of).filter(|slot| slot.is_contested)
    }
}

/// A record that a scan has found.
pub(super) struct Scanned<'a> {
    pub(super) record: Stored<'a>,
    place: Option<(&'a Arena, Cell)>,
}

impl Scanned<'_> {
    pub(super) fn shared(&self) -> StoredRecord {
        self.place.map_or_else(|| self.record.copied(), |(arena, cell)| arena.shared(cell))
    }
}

impl Slot {
    fn is_of(&self, key: &RecordKey, hash: u32, arena: &Arena) -> bool {
        self.hash == hash && arena.key(self.cell) == key.as_bytes()
    }
}

/// The table uses both the lowest and the highest bits.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

/// The sorted keys of a table.
///
/// Scans do the sorting: finding a key's position is most of the cost of a write to an ordered set, and many nodes are
/// never scanned between two checkpoints. The few keys of the system keyspace are sorted on insertion, because the
/// writing thread reads all of them whenever one changes.
#[derive(Debug, Default)]
pub(super) struct Order {
    // Locked before `noted`.
    sorted: RwLock<SortedKeys>,
    noted: Mutex<UnsortedKeys>,
}

/// Copies of keys, which can be sorted while the table is written to.
#[derive(Debug, Default)]
struct UnsortedKeys {
    keys: Vec<(RecordKey, Option<u32>)>,
    /// The total number of keys copied so far, of records and of open entries.
    count: usize,
    open_count: usize,
}

impl Order {
    /// Whether a range can contain keys that a scan has to sort first.
    pub(super) fn needs_sorting(range: &ScanRange) -> bool {
        !range.is_within(KeyspaceId::SYSTEM) && !range.is_within(KeyspaceId::SETTLED)
    }

    /// Inserts the copied keys into the sorted set.
    pub(super) fn sort(&self) {
        if self.noted.lock().keys.is_empty() {
            return;
        }
        let mut sorted = self.sorted.write();
        let noted = mem::take(&mut self.noted.lock().keys);
        // Many keys are sorted first, and then merged in one pass.
        match noted.len() > sorted.len() / 8 {
            true => sorted.append(&mut noted.into_iter().collect()),
            false => sorted.extend(noted),
        }
    }
}
