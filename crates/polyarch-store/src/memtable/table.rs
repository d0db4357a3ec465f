//! The records of a generation but settled entries: found by a hash, and put in order by whoever scans.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::mem;
use std::sync::Arc;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Place;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use polyarch_protocol::{KeyspaceId, RecordKey, is_open_entry, open_key};

use super::arena::{Arena, Cell, Stored};
use super::{Changed, batch_bytes, whole_key};
use crate::memtable::hashing::BuildKeyHasher;
use crate::state::ScanRange;

/// What a key takes beside its cell, in tables that are partly empty.
const KEY_BYTES: usize = 32;

/// Records by their keys.
#[derive(Debug, Default)]
pub(super) struct Table {
    arena: Arena,
    slots: HashTable<Slot>,
    hasher: BuildKeyHasher,
    /// The first cell of each key, in the order in which they came.
    arrivals: Vec<Cell>,
    order: Arc<Order>,
    /// What keys take beside their cells.
    keys_bytes: usize,
    /// A cell of each record that [is contested](Slot::is_contested), in the order in which they became so.
    contested: Vec<Cell>,
    /// What their open entries take.
    open_bytes: usize,
}

#[derive(Debug)]
struct Slot {
    /// Kept, so that the table grows without a look at any key.
    hash: u32,
    cell: Cell,
    /// Whether the record came into a conflict or out of one. Its entry in [`KeyspaceId::OPEN`] is then made of it by whoever
    /// reads that, in the place of any other. (Rejected: to put the entry. That is a second place to find for each write.)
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
            Place::Occupied(place) => {
                let slot = place.into_mut();
                slot.cell = self.arena.put(key.as_bytes(), Some(slot.cell), record);
                slot
            }
            Place::Vacant(place) => {
                let cell = self.arena.put(key.as_bytes(), None, record);
                self.keys_bytes += KEY_BYTES + key.memory_bytes() + batch_bytes(&key);
                match key.keyspace() == KeyspaceId::SYSTEM {
                    true => _ = self.order.sorted.write().insert(key.clone()),
                    false => self.arrivals.push(cell),
                }
                place.insert(Slot { hash, cell, is_contested: false }).into_mut()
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

    /// How many there are at most.
    pub(super) fn len(&self) -> usize {
        self.slots.len() + self.contested.len()
    }

    /// About how many bytes of memory it takes, with the copies of its keys that a scan and a checkpoint make.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes() + self.keys_bytes + self.open_bytes
    }

    /// How many of those are of open entries.
    pub(super) fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    pub(super) fn order(&self) -> &Arc<Order> {
        &self.order
    }

    /// Gives its [`Order`] at most `limit` keys that it lacks; says whether it has all now.
    pub(super) fn note_keys(&self, limit: usize) -> bool {
        let Noted { keys, count, open_count } = &mut *self.order.noted.lock();
        let lacking = self.arrivals[*count..].iter().take(limit);
        let lacking_open = self.contested[*open_count..].iter().take(limit - lacking.len());
        (*count, *open_count) = (*count + lacking.len(), *open_count + lacking_open.len());
        keys.extend(lacking.map(|cell| whole_key(self.arena.key(*cell))));
        keys.extend(lacking_open.map(|cell| open_key(&whole_key(self.arena.key(*cell)))));
        (*count, *open_count) == (self.arrivals.len(), self.contested.len())
    }

    /// All keys of a range, and others.
    pub(super) fn keys(&self, range: &ScanRange) -> RwLockReadGuard<'_, BTreeSet<RecordKey>> {
        if Order::is_put_off(range) {
            self.note_keys(usize::MAX);
            self.order.sort();
        }
        self.order.sorted.read()
    }

    fn slot(&self, key: &RecordKey) -> Option<&Slot> {
        let hash = self.hasher.hash_one(key) as u32;
        self.slots.find(widened(hash), |slot| slot.is_of(key, hash, &self.arena))
    }

    /// The record of which this is the key of the open entry, if that is to be made of it.
    fn contested_under(&self, key: &RecordKey) -> Option<&Slot> {
        let of = is_open_entry(key).then(|| RecordKey::from_bytes(key.key()))??;
        self.slot(&of).filter(|slot| slot.is_contested)
    }
}

impl Slot {
    fn is_of(&self, key: &RecordKey, hash: u32, arena: &Arena) -> bool {
        self.hash == hash && arena.key(self.cell) == key.as_bytes()
    }
}

/// The table looks at the lowest bits and the highest.
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

/// The keys of a table in order.
///
/// Whoever scans puts them in order: to find one's place among all keys is most of what a write into an ordered set costs,
/// and many nodes are never scanned between two checkpoints. But those of the system keyspace, which are few, are in order
/// at once: the thread that writes reads all of them whenever one changes.
#[derive(Debug, Default)]
pub(super) struct Order {
    // Locked before `noted`.
    sorted: RwLock<BTreeSet<RecordKey>>,
    noted: Mutex<Noted>,
}

/// Copies of keys, which can be sorted while the table is written to.
#[derive(Debug, Default)]
struct Noted {
    keys: Vec<RecordKey>,
    /// How many there ever were, of records and of open entries.
    count: usize,
    open_count: usize,
}

impl Order {
    /// Whether a range may have keys that whoever scans it has to put in order.
    pub(super) fn is_put_off(range: &ScanRange) -> bool {
        !range.is_within(KeyspaceId::SYSTEM) && !range.is_within(KeyspaceId::SETTLED)
    }

    /// Takes in the keys that were noted.
    pub(super) fn sort(&self) {
        if self.noted.lock().keys.is_empty() {
            return;
        }
        let mut sorted = self.sorted.write();
        let noted = mem::take(&mut self.noted.lock().keys);
        // Many are sorted together, and then go in side by side.
        match noted.len() > sorted.len() / 8 {
            true => sorted.append(&mut noted.into_iter().collect()),
            false => sorted.extend(noted),
        }
    }
}
