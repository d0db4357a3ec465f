//! The checkpoint of a clean stop, which spares the next start its replay, and the index cache that follows it.
//!
//! The node writes this checkpoint after it has closed its connections, if the stop would leave 8 MiB of log to replay.
//! With a state store of at least 8 MiB, 64 KiB of log suffice. A kill at that time loses nothing.

use parking_lot::Mutex;
use polyarch_model::model::chain::ChainHeads;
use polyarch_protocol::Replica;
use polyarch_store::DiskStore;
use tracing::{Span, info, warn};

/// A shorter log is replayed faster than sled may write its checkpoint.
const REPLAY_BYTES_MIN: u64 = 8 << 20;
/// The same for a large state store. There each replayed key reads another leaf, which the next checkpoint then writes.
const LARGE_REPLAY_BYTES_MIN: u64 = 64 << 10;
const LARGE_STATE_BYTES: u64 = 8 << 20;

type SaveIndexes = Box<dyn FnOnce(&ChainHeads) + Send + Sync>;

/// A stopped replica, which keeps its data directory locked. Dropping it loses nothing.
pub(crate) struct LastCheckpoint {
    /// The mutex keeps the future of a stop `Sync`.
    replica: Box<Mutex<Replica<DiskStore>>>,
    is_useful: bool,
    has_indexes: bool,
    save_indexes: Option<SaveIndexes>,
    span: Span,
}

impl LastCheckpoint {
    /// `is_published`: whether readers, and so the indexes, see all of the replica's write sets.
    pub(super) fn of(replica: Replica<DiskStore>, may_checkpoint: bool, is_published: bool) -> Option<Self> {
        let store = replica.storage();
        let is_large = store.used_state_bytes() >= LARGE_STATE_BYTES;
        let replay_bytes_min = if is_large { LARGE_REPLAY_BYTES_MIN } else { REPLAY_BYTES_MIN };
        let is_useful = may_checkpoint && store.replay_bytes() >= replay_bytes_min && !store.is_conversion_due();
        let has_indexes = is_published && replica.catalog().indexed_keyspaces().next().is_some();
        let replica = Box::new(Mutex::new(replica));
        (is_useful || has_indexes).then(|| Self {
            replica,
            is_useful,
            has_indexes,
            save_indexes: None,
            span: Span::current(),
        })
    }

    /// Adds the step that writes the index cache. It gets the replica's final chain heads.
    pub(crate) fn followed_by(mut self, save_indexes: impl FnOnce(&ChainHeads) + Send + Sync + 'static) -> Self {
        if self.has_indexes {
            self.save_indexes = Some(Box::new(save_indexes));
        }
        self
    }

    /// It can take seconds, so clients and peers should have been disconnected.
    pub(crate) async fn write(self) {
        let Self { mut replica, is_useful, save_indexes, span, .. } = self;
        let write = move || {
            let _entered = span.enter();
            let (store, frontier) = replica.get_mut().storage_and_frontier();
            if is_useful {
                info!("writing a checkpoint, which shortens the next start");
                if let Some(Err(error)) = store.begin_checkpoint_now(frontier).map(|job| job.run()) {
                    warn!(%error, "the next start replays the log");
                }
            }
            if let Some(save_indexes) = save_indexes {
                save_indexes(&frontier.heads);
            }
        };
        // This fails only if the runtime is stopping.
        let _ = tokio::task::spawn_blocking(write).await;
    }
}
