//! The figures of `INFO` that need requests to the node.
//!
//! Counting keys is a scan, and some libraries send `INFO` on every new connection. The figures are therefore collected in
//! the background, only on demand, and for a bounded share of the time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::admin::KeyspaceStats;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::users::Access;
use polyarch_model::api::{Read, Report, Request, Response};
use polyarch_node::{Connector, LocalConnection};
use polyarch_redis::Place;
use tokio::time::timeout;

/// The pause after a collection, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// How long the `INFO` that starts a collection waits for it, before it replies with the previous figures.
const WAIT_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Default)]
pub(crate) struct Overview {
    pub(crate) memory: Memory,
    pub(crate) reachable_members: usize,
    pub(crate) expired_records: u64,
    pub(crate) evicted_keys: u64,
    pub(crate) databases: BTreeMap<DatabaseId, KeyspaceStats>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Memory {
    pub(crate) used_bytes: u64,
    pub(crate) peak_bytes: u64,
    pub(crate) machine_bytes: u64,
}

#[derive(Default)]
pub(crate) struct OverviewCache {
    overview: Mutex<Overview>,
    /// When the next collection may start. A running one holds the lock.
    due: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl Memory {
    fn measure(connector: &Connector) -> Self {
        let used_bytes = connector.memory_bytes().unwrap_or(0);
        // The used memory includes pages that are swapped out.
        let peak_bytes = connector.peak_memory_bytes().unwrap_or(0).max(used_bytes);
        Self { used_bytes, peak_bytes, machine_bytes: connector.machine_memory_bytes().unwrap_or(0) }
    }
}

impl OverviewCache {
    pub(crate) fn get(&self) -> Overview {
        self.overview.lock().clone()
    }

    /// Starts a collection if one is due.
    pub(crate) async fn refresh(self: Arc<Self>, connector: &Connector) {
        let started = Instant::now();
        let Ok(mut due) = self.due.clone().try_lock_owned() else { return };
        if due.is_some_and(|due| started < due) {
            return;
        }
        self.overview.lock().memory = Memory::measure(connector);
        // All users share the result, and `INFO` filters it.
        let node = connector.connect(&connector.anonymous(Access::Read));
        let collection = tokio::spawn(async move {
            self.collect(&node).await;
            *due = Some(Instant::now() + started.elapsed() * PAUSE_FACTOR);
        });
        let _ = timeout(WAIT_MAX, collection).await;
    }

    /// A figure that the node cannot provide keeps its previous value.
    async fn collect(&self, node: &LocalConnection) {
        if let Ok(Response::Status(status)) = node.call(Report::Status).await {
            self.overview.lock().reachable_members = status.peers.iter().filter(|peer| peer.reachable).count();
        }
        if let Ok(Response::Coordination(coordination)) = node.call(Report::Coordination).await {
            let mut overview = self.overview.lock();
            overview.expired_records = coordination.counters.swept_expired;
            overview.evicted_keys = coordination.eviction.evicted_keys;
        }
        let Ok(Response::Keyspaces(keyspaces)) = node.call(Read::Keyspaces).await else { return };
        let databases: Vec<_> = keyspaces.iter().filter_map(|keyspace| DatabaseId::named(&keyspace.name)).collect();
        self.overview.lock().databases.retain(|database, _| databases.contains(database));
        for database in databases {
            if let Some(stats) = count_keys(node, database).await {
                self.overview.lock().databases.insert(database, stats);
            }
        }
    }
}

/// Reads only the pages that contain heads, so that large collections cost nothing.
async fn count_keys(node: &LocalConnection, database: DatabaseId) -> Option<KeyspaceStats> {
    let heads = Place::head(b"");
    let mut after = Some(Bytes::from(vec![heads[0] - 1]));
    let mut total = KeyspaceStats::default();
    while after.is_some() {
        let request = Request::from(Read::KeyspaceStats { keyspace: database.keyspace().to_owned(), after });
        let Ok(Response::KeyspaceStats { stats, next }) = node.call(request).await else { return None };
        total += stats;
        after = next.filter(|next| next.first() <= heads.first());
    }
    Some(total)
}
