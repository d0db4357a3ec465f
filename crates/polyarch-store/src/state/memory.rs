use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::RwLock;
use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;

use super::layout::decode_record;
use super::{
    BatchEntry, BatchRecord, Checkpoint, ScanBudget, ScanPage, ScanRange, StateError, StateOpener, StateStore,
    Succession, footprint,
};

/// The number of flushed images that are kept for rollbacks.
const FLUSHED_MAX: usize = 4;

/// An in-memory state store that loses data like a disk, for tests and the simulator.
///
/// Clones are handles to the same storage, whose contents persist like files as long as one handle exists.
/// [`MemoryState::crash`] loses unflushed data. A new handle refers to whichever state is current. An opened handle
/// stays with its state when a merged one replaces it.
#[derive(Debug, Clone, Default)]
pub struct MemoryState {
    slots: Arc<RwLock<Slots>>,
    opened: Option<Arc<RwLock<Images>>>,
}

/// The current state and its possible successor.
#[derive(Debug, Default)]
struct Slots {
    current: Arc<RwLock<Images>>,
    next: Option<Arc<RwLock<Images>>>,
    // How many more batches, flushes and installations succeed.
    writes_left: Option<usize>,
}

/// What a crash does to a [`MemoryState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// Flushed data stays, and later changes are lost.
    Unflushed,
    /// The state rolls back to the `n`-th flush before the newest, or to the oldest that is kept. sled does this when
    /// its metadata log is truncated.
    Flushes(usize),
    /// The seed selects which unflushed records stay, and the metadata is that of the last flush. This simulates a
    /// backend whose batches are not atomic.
    Torn(u64),
}

#[derive(Debug, Clone, Default)]
struct Image {
    records: BTreeMap<RecordKey, Arc<Record>>,
    checkpoint: Option<Arc<Checkpoint>>,
}

#[derive(Debug, Clone, Default)]
struct Images {
    live: Image,
    // The newest last.
    flushed: VecDeque<Image>,
    torn: bool,
    damaged: bool,
}

impl MemoryState {
    /// An empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// An independent copy, like a copied disk.
    pub fn copy(&self) -> Self {
        let copied = |images: &Arc<RwLock<Images>>| Arc::new(RwLock::new(images.read().clone()));
        let slots = self.slots.read();
        let (current, next) = (copied(&slots.current), slots.next.as_ref().map(copied));
        Self { slots: Arc::new(RwLock::new(Slots { current, next, writes_left: None })), opened: None }
    }

    /// Simulates a crash. A successor that was not installed is lost too.
    pub fn crash(&self, keep: Rollback) {
        let slots = &mut *self.slots.write();
        slots.next = None;
        slots.writes_left = None;
        slots.current.write().crash(keep);
    }

    /// Makes every open fail until the state is set aside.
    pub fn damage(&self) {
        self.slots.read().current.write().damaged = true;
    }

    /// Makes every batch, flush and installation after the next `writes` of them fail, until the next crash.
    pub fn fail_after(&self, writes: usize) {
        self.slots.write().writes_left = Some(writes);
    }

    /// How many records the state holds.
    pub fn len(&self) -> usize {
        self.images().read().live.records.len()
    }

    /// Whether the state holds no record.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether there is a successor that was not installed.
    pub fn has_next(&self) -> bool {
        self.slots.read().next.is_some()
    }

    fn images(&self) -> Arc<RwLock<Images>> {
        match &self.opened {
            Some(images) => Arc::clone(images),
            None => Arc::clone(&self.slots.read().current),
        }
    }

    fn opened(&self, images: &Arc<RwLock<Images>>) -> Self {
        Self { slots: Arc::clone(&self.slots), opened: Some(Arc::clone(images)) }
    }

    fn count_write(&self) -> Result<(), StateError> {
        self.slots.write().count_write()
    }
}

impl Slots {
    fn count_write(&mut self) -> Result<(), StateError> {
        match &mut self.writes_left {
            Some(0) => return Err(StateError::Stopped("injected failure".into())),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }
}

impl Images {
    fn crash(&mut self, keep: Rollback) {
        if let Rollback::Flushes(flushes) = keep {
            let kept = self.flushed.len().saturating_sub(flushes);
            self.flushed.truncate(kept);
        }
        let flushed = self.flushed.back().cloned().unwrap_or_default();
        let unflushed = std::mem::replace(&mut self.live, flushed);
        self.torn = false;
        if let Rollback::Torn(seed) = keep {
            self.live.keep_some(unflushed.records, seed);
            self.torn = true;
        }
    }
}

impl Succession<MemoryState> for MemoryState {
    fn begin(&self) -> Result<MemoryState, StateError> {
        let images = Arc::default();
        self.slots.write().next = Some(Arc::clone(&images));
        Ok(self.opened(&images))
    }

    fn adopt(&self) -> Result<(), StateError> {
        let slots = &mut *self.slots.write();
        slots.count_write()?;
        let next = slots.next.take();
        slots.current = next.ok_or_else(|| StateError::Damaged("there is no next state".into()))?;
        Ok(())
    }

    fn abandon(&self) -> Result<(), StateError> {
        self.slots.write().next = None;
        Ok(())
    }

    fn remove_previous(&self) -> Result<(), StateError> {
        Ok(())
    }
}

impl Image {
    fn keep_some(&mut self, newer: BTreeMap<RecordKey, Arc<Record>>, seed: u64) {
        let stays = |key: &RecordKey| polyarch_model::model::digest::Digest::bucket_of(key) as u64 & 1 == seed & 1;
        let gone: Vec<RecordKey> =
            self.records.keys().filter(|key| stays(key) && !newer.contains_key(key)).cloned().collect();
        gone.iter().for_each(|key| drop(self.records.remove(key)));
        self.records.extend(newer.into_iter().filter(|(key, _)| stays(key)));
    }
}

fn apply(records: &mut BTreeMap<RecordKey, Arc<Record>>, (key, record): BatchEntry) -> Result<(), StateError> {
    match record {
        None => _ = records.remove(&key),
        Some(BatchRecord::Decoded(record)) => _ = records.insert(key, record),
        Some(BatchRecord::Encoded(bytes)) => _ = records.insert(key.clone(), Arc::new(decode_record(&key, &bytes)?)),
    }
    Ok(())
}

impl StateStore for MemoryState {
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError> {
        Ok(self.images().read().live.records.get(key).map(|record| Record::clone(record)))
    }

    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError> {
        let images = self.images();
        let images = images.read();
        let from = images.live.records.range::<RecordKey, _>((range.start(), Bound::Unbounded));
        let within = from.take_while(|(key, _)| range.reaches(key.as_bytes()));
        Ok(ScanPage::of(within.map(|(key, record)| (key.clone(), Record::clone(record))), budget))
    }

    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError> {
        self.count_write()?;
        let images = self.images();
        let images = &mut *images.write();
        batch.into_iter().try_for_each(|entry| apply(&mut images.live.records, entry))?;
        images.live.checkpoint = Some(Arc::new(checkpoint.clone()));
        Ok(())
    }

    fn flush(&self) -> Result<(), StateError> {
        self.count_write()?;
        let images = self.images();
        let images = &mut *images.write();
        let live = images.live.clone();
        images.flushed.push_back(live);
        if images.flushed.len() > FLUSHED_MAX {
            images.flushed.pop_front();
        }
        images.torn = false;
        Ok(())
    }

    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError> {
        Ok(self.images().read().live.checkpoint.as_deref().cloned())
    }

    fn size(&self) -> Result<u64, StateError> {
        let images = self.images();
        let images = images.read();
        Ok(images.live.records.iter().map(|(key, record)| footprint(key, record) as u64).sum())
    }

    fn is_atomic(&self) -> bool {
        !self.images().read().torn
    }
}

/// Opens one [`MemoryState`] repeatedly.
#[derive(Debug, Clone, Default)]
pub struct MemoryOpener {
    state: MemoryState,
    set_aside: usize,
}

impl MemoryOpener {
    /// Opens `state`.
    pub fn new(state: MemoryState) -> Self {
        Self { state, set_aside: 0 }
    }
}

impl StateOpener for MemoryOpener {
    type State = MemoryState;

    fn open(&mut self) -> Result<MemoryState, StateError> {
        let images = Arc::clone(&self.state.slots.read().current);
        self.state.slots.write().next = None;
        match images.read().damaged {
            true => Err(StateError::Damaged("injected damage".into())),
            false => Ok(self.state.opened(&images)),
        }
    }

    fn set_aside(&mut self) -> Result<String, StateError> {
        self.state.slots.write().current = Arc::default();
        self.set_aside += 1;
        Ok(format!("memory, forgotten {} times", self.set_aside))
    }

    fn succession(&self) -> Arc<dyn Succession<MemoryState>> {
        Arc::new(self.state.clone())
    }
}
