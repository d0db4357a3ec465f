//! The listeners of a node: its watches and live views.
//!
//! The driver wakes a listener only for a publication that changes a key with one of its prefixes. The listener then skips
//! the log up to that publication, so other writes cost it nothing.
//!
//! A view with an equality waits only for those values, which the driver compares with the old and the new record. If a
//! field has siblings, or a publication has needed 10 ms for these comparisons, the driver wakes all views of the path.
//!
//! Two caches of 2 MiB let the listeners of one write share its decoding and rendering.

mod audience;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_crdt::AppliedSet;
use polyarch_crdt::query::QueryPath;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::storage::LogPosition;
use polyarch_model::watch::{Watcher, client_key};
use tokio::sync::Notify;

use audience::{Audience, Place};
pub(crate) use audience::{Interest, possible_keys};
pub(crate) use shared::Rendering;
use shared::SharedWork;

/// The listeners of the root or of one placement. Clones share them.
#[derive(Clone)]
pub(crate) struct Listeners {
    registry: Arc<Mutex<Registry>>,
    shared: Arc<SharedWork>,
}

/// A position in the log, and the write sets before it.
#[derive(Clone)]
pub(crate) struct Mark {
    pub(crate) applied: Arc<AppliedSet>,
    pub(crate) position: LogPosition,
}

struct Registry {
    published: Mark,
    /// The last publication that is on disk. Listeners read only the durable log.
    durable: Mark,
    keyspaces: BTreeMap<KeyspaceId, Keyspace>,
    listeners: HashMap<u64, Listener>,
    next_id: u64,
}

/// The listeners of one keyspace.
struct Keyspace {
    kind: KeyspaceKind,
    by_prefix: HashMap<Bytes, Audience>,
    /// How many of those prefixes have each length.
    lengths: BTreeMap<usize, usize>,
}

struct Listener {
    notify: Arc<Notify>,
    /// `None` while it has passed every published write set that concerns it.
    pending: Option<Pending>,
}

/// The part of the log that a listener has to read.
struct Pending {
    /// Nothing before this concerns it.
    from: Option<Mark>,
    until: Arc<AppliedSet>,
}

/// The listeners that a publication concerns.
#[must_use]
pub(crate) struct Concerned {
    ids: Vec<u64>,
    /// The listeners from this id on have joined during the publication, so their keys were not compared.
    first_new_id: u64,
}

/// The place of one [`Watcher`] among the listeners. Its drop ends it.
pub(crate) struct Subscription {
    listeners: Listeners,
    id: u64,
    keyspace: KeyspaceId,
    prefixes: Vec<Bytes>,
    places: Vec<Place>,
    notify: Arc<Notify>,
}

impl Listeners {
    pub(crate) fn new(durable: Mark) -> Self {
        let registry = Registry {
            published: durable.clone(),
            durable,
            keyspaces: BTreeMap::new(),
            listeners: HashMap::new(),
            next_id: 0,
        };
        Self { registry: Arc::new(Mutex::new(registry)), shared: Arc::default() }
    }

    /// Follows the keys with any of these distinct prefixes. The subscription's watcher can be at any position.
    pub(crate) fn subscribe(
        &self,
        keyspace: KeyspaceId,
        kind: KeyspaceKind,
        prefixes: Vec<Bytes>,
        interest: Interest<'_>,
    ) -> Subscription {
        let mut registry = self.registry.lock();
        let id = registry.next_id;
        registry.next_id += 1;
        let notify = Arc::new(Notify::new());
        let pending = Some(Pending { from: None, until: registry.published.applied.clone() });
        registry.listeners.insert(id, Listener { notify: notify.clone(), pending });
        let new = || Keyspace { kind, by_prefix: HashMap::new(), lengths: BTreeMap::new() };
        let others = registry.keyspaces.get(&keyspace).and_then(|held| held.by_prefix.get(prefixes.first()?));
        let places = others.unwrap_or(&Audience::default()).places(interest, prefixes.len());
        for prefix in &prefixes {
            registry.keyspaces.entry(keyspace).or_insert_with(new).insert(kind, prefix, &places, id);
        }
        self.shared.set_enabled(registry.listeners.len() > 1);
        Subscription { listeners: self.clone(), id, keyspace, prefixes, places, notify }
    }

    /// The listeners of records that are about to be published. `keys_at` returns the [`possible_keys`] of a record's old and
    /// new version.
    pub(crate) fn concerned_by<'k>(
        &self,
        changed: impl Iterator<Item = &'k RecordKey>,
        keys_at: impl Fn(&RecordKey, &QueryPath) -> Option<Vec<Vec<u8>>>,
    ) -> Concerned {
        let registry = self.registry.lock();
        // Many keys of a publication have the same listeners.
        let mut matched = BTreeMap::new();
        for stored in changed.take_while(|_| !registry.keyspaces.is_empty()) {
            let Some(keyspace) = registry.keyspaces.get(&stored.keyspace()) else { continue };
            let Some(key) = client_key(stored.keyspace(), keyspace.kind, stored.key()) else { continue };
            for (len, _) in keyspace.lengths.range(..=key.len()) {
                let Some(audience) = keyspace.by_prefix.get(&key[..*len]) else { continue };
                audience.concerned(
                    *len == key.len(),
                    |path| keys_at(stored, path),
                    |ids| _ = matched.insert(ids.as_ptr(), ids),
                );
            }
        }
        Concerned { ids: matched.into_values().flatten().copied().collect(), first_new_id: registry.next_id }
    }

    /// Every listener, for a change of the catalog or a snapshot.
    pub(crate) fn all(&self) -> Concerned {
        let registry = self.registry.lock();
        Concerned { ids: registry.listeners.keys().copied().collect(), first_new_id: registry.next_id }
    }

    /// Wakes the listeners of a publication that readers now see.
    pub(crate) fn note_published(&self, concerned: Concerned, published: Mark, is_durable: bool) {
        let mut registry = self.registry.lock();
        let Registry { durable, listeners, next_id, .. } = &mut *registry;
        for id in concerned.ids.into_iter().chain(concerned.first_new_id..*next_id) {
            let Some(Listener { notify, pending }) = listeners.get_mut(&id) else { continue };
            let from = pending.take().map_or_else(|| Some(durable.clone()), |earlier| earlier.from);
            *pending = Some(Pending { from, until: published.applied.clone() });
            notify.notify_one();
        }
        if is_durable {
            registry.durable = published.clone();
        }
        registry.published = published;
    }

    /// Everything that was published is on disk.
    pub(crate) fn note_durable(&self) {
        let mut registry = self.registry.lock();
        registry.durable = registry.published.clone();
    }

    /// For a change that is not in the log.
    pub(crate) fn wake_all(&self) {
        self.registry.lock().listeners.values().for_each(|listener| listener.notify.notify_one());
    }
}

impl Keyspace {
    fn insert(&mut self, kind: KeyspaceKind, prefix: &Bytes, places: &[Place], id: u64) {
        self.kind = kind;
        let audience = self.by_prefix.entry(prefix.clone()).or_default();
        places.iter().for_each(|place| audience.update(place, |ids| ids.push(id)));
        *self.lengths.entry(prefix.len()).or_default() += 1;
    }

    fn remove(&mut self, prefix: &Bytes, places: &[Place], id: u64) {
        let audience = self.by_prefix.get_mut(prefix).expect("a subscription has inserted its prefixes");
        places.iter().for_each(|place| audience.update(place, |ids| ids.retain(|other| *other != id)));
        if audience.is_empty() {
            self.by_prefix.remove(prefix);
        }
        let count = self.lengths.entry(prefix.len()).or_default();
        *count -= 1;
        if *count == 0 {
            self.lengths.remove(&prefix.len());
        }
    }
}

impl Subscription {
    pub(crate) fn follows(&self, prefixes: &[Bytes]) -> bool {
        self.prefixes == prefixes
    }

    /// Moves the subscription's watcher past the write sets that cannot concern it. Returns whether it has passed all that
    /// do.
    pub(crate) fn skip(&self, watcher: &mut Watcher) -> bool {
        let mut registry = self.listeners.registry.lock();
        let Registry { durable, listeners, .. } = &mut *registry;
        let listener = listeners.get_mut(&self.id).expect("only the drop of a subscription removes its listener");
        if let Some(Pending { from, until }) = &mut listener.pending {
            from.take().inspect(|from| watcher.skip_to(&from.applied, from.position));
            if !watcher.has_passed(until) {
                return false;
            }
        }
        listener.pending = None;
        watcher.skip_to(&durable.applied, durable.position);
        true
    }

    /// Waits until a poll of the watcher may find something. `advanced` is from [`View::advanced`](crate::view::View::advanced),
    /// and older than the last poll.
    pub(crate) async fn changed(&self, watcher: &mut Watcher, advanced: &mut tokio::sync::watch::Receiver<u64>) {
        if self.skip(watcher) {
            self.notify.notified().await;
        } else {
            // Its write sets are not on disk yet. The sender lives as long as the caller's view.
            let _ = advanced.changed().await;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut registry = self.listeners.registry.lock();
        registry.listeners.remove(&self.id);
        if let Some(keyspace) = registry.keyspaces.get_mut(&self.keyspace) {
            take(&mut self.prefixes).iter().for_each(|prefix| keyspace.remove(prefix, &self.places, self.id));
            if keyspace.by_prefix.is_empty() {
                registry.keyspaces.remove(&self.keyspace);
            }
        }
        self.listeners.shared.set_enabled(registry.listeners.len() > 1);
    }
}
