//! The keys that have a remnant before or after any deadline, for each keyspace with required fields.
//!
//! Remnants depend on the required fields, so the ledger has no entries for them. This index is kept in memory, and
//! follows the writes through a [backlog](crate::view::index_backlog). It is built when a keyspace gets its required
//! fields, and after a start by the first listing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::document::{InPlace, Required};
use polyarch_crdt::expiry;
use polyarch_model::api::Refusal;
use polyarch_model::api::response_size::PAGE_BYTES;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_store::state::{ScanBudget, ScanRange, StoredRecord};

use crate::tasks::blocking;
use crate::view::{Reader, View};

/// The records or keys of one step.
const STEP_LEN: usize = 1_024;
/// Changes that arrive within this time are examined together. A listing examines them itself.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct RemnantIndex {
    view: Arc<View>,
    keyspaces: Mutex<BTreeMap<KeyspaceId, Option<Remnants>>>,
}

/// Those of one keyspace. A keyspace that the node had at its start has none until it is listed.
struct Remnants {
    keyspace: KeyspaceId,
    required: Required,
    keys: BTreeSet<Bytes>,
    /// The last key that the build has read, until it is complete. No key is empty.
    built_through: Option<Bytes>,
}

impl RemnantIndex {
    pub(super) fn new(view: Arc<View>) -> Self {
        let keyspaces = with_required_fields(&view.published().catalog).map(|keyspace| (keyspace, None)).collect();
        Self { view, keyspaces: Mutex::new(keyspaces) }
    }

    /// The next keys that may have a remnant, and the key after which more may follow. It blocks.
    pub(super) fn page(&self, keyspace: KeyspaceId, after: &Bytes) -> Result<(Vec<Bytes>, Option<Bytes>), Refusal> {
        let mut keyspaces = self.keyspaces.lock();
        self.work_on(keyspace, keyspaces.entry(keyspace).or_default(), |remnants| {
            remnants.update(&self.view, usize::MAX)?;
            remnants.build(&self.view.records)?;
            let rest = remnants.keys.range::<Bytes, _>((Bound::Excluded(after), Bound::Unbounded));
            let is_built = |key: &&Bytes| remnants.built_through.as_ref().is_none_or(|through| *key <= through);
            let keys: Vec<Bytes> = rest.take_while(is_built).take(STEP_LEN).cloned().collect();
            // The build can be behind a cursor, which then stays where it is.
            let built_through = remnants.built_through.as_ref().map(|through| through.max(after));
            let through = keys.get(STEP_LEN - 1).or(built_through).cloned();
            Ok((keys, through))
        })
    }

    /// Keeps the index current until the node stops.
    pub(super) async fn maintain(self: Arc<Self>) {
        loop {
            let index = self.clone();
            if !blocking(move || index.step()).await.unwrap_or(false) {
                self.view.remnant_backlog.changed.notified().await;
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Works on each keyspace, and returns whether work remains.
    fn step(&self) -> Result<bool, Refusal> {
        let current: BTreeSet<KeyspaceId> = with_required_fields(&self.view.published().catalog).collect();
        self.keyspaces.lock().retain(|keyspace, _| current.contains(keyspace));
        let mut has_work = false;
        for keyspace in current {
            let mut keyspaces = self.keyspaces.lock();
            if keyspaces.get(&keyspace).is_some_and(Option::is_none) {
                continue;
            }
            has_work |= self.work_on(keyspace, keyspaces.entry(keyspace).or_default(), |remnants| {
                remnants.update(&self.view, STEP_LEN)?;
                remnants.build(&self.view.records)?;
                Ok(remnants.built_through.is_some() || self.view.remnant_backlog.len(keyspace) != Some(0))
            })?;
            // A listing may be waiting.
            parking_lot::MutexGuard::unlock_fair(keyspaces);
        }
        Ok(has_work)
    }

    /// Starts again if changes are missing, or the required fields have changed. After an error, only a listing does.
    fn work_on<T>(
        &self,
        keyspace: KeyspaceId,
        slot: &mut Option<Remnants>,
        work: impl FnOnce(&mut Remnants) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let catalog = self.view.published().catalog;
        let required = &catalog.declarations(keyspace).required;
        let backlog = &self.view.remnant_backlog;
        let current = slot.take().filter(|own| own.required == *required && backlog.len(keyspace).is_some());
        let mut remnants = current.unwrap_or_else(|| {
            backlog.start(keyspace);
            backlog.changed.notify_one();
            Remnants { keyspace, required: required.clone(), keys: BTreeSet::new(), built_through: Some(Bytes::new()) }
        });
        let result = work(&mut remnants)?;
        *slot = Some(remnants);
        Ok(result)
    }
}

impl Remnants {
    /// Examines the keys that are in the backlog now, up to a limit.
    fn update(&mut self, view: &View, limit: usize) -> Result<(), Refusal> {
        let backlog = &view.remnant_backlog;
        for _ in 0..backlog.len(self.keyspace).unwrap_or(0).min(limit) {
            let Some(key) = backlog.pop(self.keyspace) else { break };
            self.examine(&view.records, &key, &view.records.get_stored(&key)?)?;
        }
        Ok(())
    }

    /// Reads the next page, unless the build is complete.
    fn build(&mut self, records: &Reader) -> Result<(), Refusal> {
        let Some(after) = &self.built_through else { return Ok(()) };
        let range = ScanRange::prefix_after(self.keyspace, b"", Some(after));
        let page = records.scan_stored(&range, ScanBudget::new(STEP_LEN, PAGE_BYTES))?;
        page.records.iter().try_for_each(|(key, stored)| self.examine(records, key, stored))?;
        self.built_through = page.end().map(RecordKey::key_bytes);
        Ok(())
    }

    fn examine(&mut self, records: &Reader, key: &RecordKey, stored: &StoredRecord) -> Result<(), Refusal> {
        self.keys.remove(key.key());
        if stored.postcard().is_some_and(|bytes| InPlace::new(bytes, &self.required).is_some()) {
            return Ok(());
        }
        let record = records.decode(key, stored)?;
        let mut time_ms = 0;
        while time_ms != expiry::NEVER {
            if !self.required.split(&record.visible(time_ms)).remnants.is_empty() {
                self.keys.insert(Bytes::copy_from_slice(key.key()));
                break;
            }
            time_ms = if record.has_expiry() { expiry::next_deadline(&record, time_ms) } else { expiry::NEVER };
        }
        Ok(())
    }
}

fn with_required_fields(catalog: &Catalog) -> impl Iterator<Item = KeyspaceId> {
    catalog.keyspaces().map(|(id, ..)| id).filter(|id| !catalog.declarations(*id).required.is_empty())
}
