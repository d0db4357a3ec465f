//! The state store: the result of applying the log, behind one narrow trait.
//!
//! Only checkpoints write to a [`StateStore`], never the path of an acknowledgement. It therefore needs only one
//! ordered map that applies a sorted batch atomically. Each batch includes its metadata (a [`Checkpoint`]), so after a
//! crash the state store reports its own log position, and replay continues from there.
//!
//! **Architecture Invariant:** nothing above this module depends on the backend, except the setting that selects it.
//! All backends pass the same test suite (`tests/it/storage_suite.rs`), which checks the trait's contract.

mod bundle;
mod check;
mod checkpoint;
mod copy;
mod directory;
mod disk;
mod filter;
#[cfg(feature = "fjall")]
mod fjall;
mod footprint;
mod health;
mod layout;
mod memory;
mod range;
mod run_files;
mod sled;
mod strays;
mod watchdog;

use std::borrow::{Borrow, Cow};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use polyarch_crdt::Record;
use polyarch_model::api::Refusal;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;

use crate::files::is_full;
use crate::host::HostFault;

pub use check::Pace;
pub use checkpoint::{Checkpoint, Provenance};
pub(crate) use copy::{BATCH_DISK_BYTES, CopyProgress, copy, copy_with};
pub(crate) use directory::{STATE, panic_message, set_aside_stores};
pub use directory::{StateDirectory, watched};
pub use disk::{DiskState, StateBackend, StateConfig};
pub(crate) use footprint::{footprint, record_footprint};
pub(crate) use layout::{decode, decode_record, encode};
pub use memory::{MemoryOpener, MemoryState, Rollback};
pub use polyarch_model::scan::{ScanBudget, ScanPage};
pub use polyarch_model::stored::{StoredPage, StoredRecord};
pub use range::ScanRange;

/// One record of a batch; `None` removes it.
pub type BatchEntry<'a> = (RecordKey, Option<BatchRecord<'a>>);

/// Receives a key and the size of its entry, and returns whether to continue.
pub type WeightVisitor<'a> = dyn FnMut(RecordKey, usize) -> ControlFlow<()> + 'a;

/// A record to be written to a state store.
#[derive(Debug, Clone)]
pub enum BatchRecord<'a> {
    /// The in-memory form.
    Decoded(Arc<Record>),
    /// The on-disk form, the same alone and in a bundle: a version byte and the record in postcard.
    Encoded(Cow<'a, [u8]>),
}

impl From<Arc<Record>> for BatchRecord<'_> {
    fn from(record: Arc<Record>) -> Self {
        Self::Decoded(record)
    }
}

/// Records in key order, and the metadata of their checkpoint.
///
/// One thread writes ([`StateStore::apply_sorted`], then [`StateStore::flush`]). Any number read concurrently, and wait
/// at most for one part of a batch.
pub trait StateStore: Send + Sync + 'static {
    /// The record; `None` when there is none.
    ///
    /// # Errors
    /// If it cannot be read or decoded.
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError>;

    /// The first records of `range`, in key order, up to `budget`. No record beyond the budget is decoded.
    ///
    /// # Errors
    /// If they cannot be read or decoded.
    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError>;

    /// Like [`StateStore::get`] for a key outside the conflict ledger, without the need to decode the record.
    ///
    /// # Errors
    /// If it cannot be read.
    fn get_stored(&self, key: &RecordKey) -> Result<Option<StoredRecord>, StateError> {
        Ok(self.get(key)?.map(Arc::new).map(StoredRecord::Decoded))
    }

    /// The same for [`StateStore::scan`].
    ///
    /// # Errors
    /// If they cannot be read.
    fn scan_stored(&self, range: &ScanRange, budget: ScanBudget) -> Result<StoredPage, StateError> {
        self.scan(range, budget).map(StoredPage::from)
    }

    /// The last `limit` keys of `range` that are less than `before`, in descending order. `range` is a whole
    /// [prefix](ScanRange::prefix). The default implementation reads the range from its start.
    ///
    /// # Errors
    /// If they cannot be read.
    fn last_keys(
        &self,
        range: &ScanRange,
        before: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RecordKey>, StateError> {
        let mut keys = VecDeque::new();
        self.weigh(range, &mut |key, _| {
            if before.is_some_and(|before| key >= *before) {
                return ControlFlow::Break(());
            }
            keys.push_front(key);
            keys.truncate(limit);
            ControlFlow::Continue(())
        })?;
        Ok(keys.into())
    }

    /// Calls `visit` in order with each key of `range` and the approximate uncompressed size of the key and record.
    /// `visit` may read the state store. The default implementation decodes each record.
    ///
    /// # Errors
    /// When they cannot be read.
    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        for_each_of(self, range.clone(), |key, record| {
            visit(key.clone(), key.as_bytes().len() + record.encoded_bytes())
        })
    }

    /// Writes a batch that is sorted by key without duplicates, together with its metadata. A crash leaves all of it or
    /// none, and all of it after [`StateStore::flush`]. A reader can see it partly applied, so the caller hides its
    /// keys until it is complete, except for pruned ledger entries.
    ///
    /// # Errors
    /// If the backend fails. The state store is then unchanged, or must not be written again.
    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError>;

    /// Makes all applied batches durable.
    ///
    /// # Errors
    /// If the backend fails. The state store must not be written again, because a failed sync cannot be retried.
    fn flush(&self) -> Result<(), StateError>;

    /// The metadata of the newest applied batch; `None` if there was none.
    ///
    /// # Errors
    /// When it cannot be read.
    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError>;

    /// Bytes on disk, or in memory for a backend without a disk.
    ///
    /// # Errors
    /// When they cannot be determined.
    fn size(&self) -> Result<u64, StateError>;

    /// For a backend whose cache does not limit its memory, about how much its records can take. Default: `None`.
    fn unbounded_memory_bytes(&self) -> Option<u64> {
        None
    }

    /// How many records or bundles the backend may rewrite when one of them changes. Default 0: no others.
    fn leaf_len(&self) -> usize {
        0
    }

    /// The disk space that a batch and its flush can need in addition to the records. Default 0.
    fn flush_bytes(&self) -> u64 {
        0
    }

    /// The disk space of the stored records that a sorted batch makes the backend write again. Default 0.
    ///
    /// # Errors
    /// When it cannot be determined.
    fn moved_bytes(&self, _batch: &[BatchEntry]) -> Result<u64, StateError> {
        Ok(0)
    }

    /// The part of [`StateStore::moved_bytes`] that is not likely to fit into the gaps of the files. Default 0.
    ///
    /// # Errors
    /// When it cannot be determined.
    fn growth_bytes(&self, _batch: &[BatchEntry]) -> Result<u64, StateError> {
        Ok(0)
    }

    /// About the most disk space that a copy takes. Default: [`StateStore::size`].
    ///
    /// # Errors
    /// When it cannot be determined.
    fn copy_bytes(&self) -> Result<u64, StateError> {
        self.size()
    }

    /// Why the state store rejects batches until it is reopened, if it does. Default: `None`.
    fn failure(&self) -> Option<StateError> {
        None
    }

    /// The damage that a read or write has met since the open, if any. Default: `None`.
    fn damage(&self) -> Option<String> {
        None
    }

    /// Reads everything back from the disk, and checks all checksums and encodings. It also compares the records with the
    /// checkpoint's digest, unless a batch is written meanwhile. The state store stays in use, also after a finding. The
    /// default implementation checks nothing, for a backend without a disk.
    ///
    /// # Errors
    /// An error that [is damage](StateError::is_damage) is a finding. Any other, such as one of `pace`, ends the check.
    fn check(&self, _pace: &mut Pace<'_>) -> Result<(), StateError> {
        Ok(())
    }

    /// Whether a crash leaves all of a batch or none of it. Without that guarantee, the records can be newer than the
    /// metadata. Every open then recomputes the digest, and replay rewrites the open ledger entry of each record that
    /// it changes. For conflicts that replay resolves over newer records, the ledger has only the GTIDs.
    fn is_atomic(&self) -> bool {
        true
    }
}

/// The location of a state store, in which a snapshot merge can build a successor while the current one is in use.
/// There is at most one successor.
///
/// A crash at any moment leaves the current state store or, once it is installed, the successor. An open removes all
/// others.
pub trait Succession<S>: Send + Sync {
    /// Creates an empty successor. An earlier successor that was not installed is removed, and must not be open.
    ///
    /// # Errors
    /// If it cannot be created. The current state store is never affected.
    fn begin(&self) -> Result<S, StateError>;

    /// Installs the successor as the current state store in one durable step. The previous one stays until
    /// [`Succession::remove_previous`].
    ///
    /// # Errors
    /// If the step failed. It is then unknown which of the two an open finds.
    fn adopt(&self) -> Result<(), StateError>;

    /// Removes the successor, which must not be open.
    ///
    /// # Errors
    /// If it cannot be removed. The next open or [`Succession::begin`] removes it.
    fn abandon(&self) -> Result<(), StateError>;

    /// Removes the previous state stores, which must not be open.
    ///
    /// # Errors
    /// If they cannot be removed. The next open removes them.
    fn remove_previous(&self) -> Result<(), StateError>;
}

/// Opens a [`StateStore`], and sets aside an unusable one.
pub trait StateOpener {
    /// The type of state store.
    type State: StateStore;

    /// Opens the state store, or creates an empty one if there is none.
    ///
    /// # Errors
    /// When it is damaged, unreadable, or does not open in time.
    fn open(&mut self) -> Result<Self::State, StateError>;

    /// Sets the state store aside, so that the next [`StateOpener::open`] creates an empty one. Returns its new
    /// location.
    ///
    /// # Errors
    /// If it cannot be moved. It then stays in place.
    fn set_aside(&mut self) -> Result<String, StateError>;

    /// The means to give the state store a successor, which a snapshot merge requires.
    fn succession(&self) -> Arc<dyn Succession<Self::State>> {
        Arc::new(NoSuccession)
    }

    /// Runs a long read of a possibly damaged state store, with the same guards as [`StateOpener::open`].
    ///
    /// # Errors
    /// The errors of `read`, and a panic or timeout.
    fn guarded<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        read()
    }
}

/// The succession of a state store that supports no successor.
struct NoSuccession;

impl<S> Succession<S> for NoSuccession {
    fn begin(&self) -> Result<S, StateError> {
        Err(StateError::io("recreated while in use")(io::ErrorKind::Unsupported.into()))
    }

    fn adopt(&self) -> Result<(), StateError> {
        Err(StateError::io("replaced")(io::ErrorKind::Unsupported.into()))
    }

    fn abandon(&self) -> Result<(), StateError> {
        Ok(())
    }

    fn remove_previous(&self) -> Result<(), StateError> {
        Ok(())
    }
}

/// Why a state store cannot be used. The log still has all changes after its newest checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// An I/O error occurred, or the backend read damaged data.
    #[error("the state store cannot be {doing}: {source}")]
    Io {
        /// The operation that failed: "read", "written".
        doing: &'static str,
        /// The backend's error.
        source: io::Error,
    },
    /// The stored data is damaged.
    #[error("the state store is damaged: {0}")]
    Damaged(String),
    /// Written by a newer version: upgrade this node. The state store is unchanged.
    #[error(
        "the state store contains a value of format version {0}, which this version of polyarch does not support; \
         upgrade this node"
    )]
    Version(u8),
    /// The state store was created with a different backend than the configured one. It is unchanged.
    #[error(
        "the state store uses {found}, but the configuration specifies {wanted}. Nothing was changed. Remove the \
         setting, set `storage.state_backend = \"{found}\"`, or run `polyarch storage convert --to {wanted}`"
    )]
    OtherBackend {
        /// The backend that it was created with.
        found: StateBackend,
        /// The configured backend.
        wanted: StateBackend,
    },
    /// This binary was built without the backend. The state store is unchanged.
    #[error("the state store uses {0}, which this binary was built without; use a binary built with `--features {0}`")]
    NotBuilt(StateBackend),
    /// The backend panicked. It is not used any more in this process.
    #[error("the state store's backend panicked: {0}")]
    Panicked(String),
    /// The backend timed out. One of its threads may keep running until the process ends.
    #[error("the state store did not respond within {}", seconds(*.0))]
    Hung(Duration),
    /// The state store failed earlier with this message. It accepts no more writes, and reads from disk can fail too.
    #[error("the state store accepts no more writes because it failed ({0}); check the disk and restart the node")]
    Stopped(String),
    /// The state store ran out of disk space earlier with this message. It accepts no more writes, and reads from disk
    /// can fail too.
    #[error(
        "the state store accepts no more writes because the disk was full ({0}); free disk space and restart the node"
    )]
    StoppedFull(String),
}

impl From<StateError> for Refusal {
    fn from(error: StateError) -> Self {
        Self::Unreadable(error.to_string())
    }
}

impl StateError {
    /// Whether the disk was full.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Io { source, .. } => is_full(source),
            Self::StoppedFull(_) => true,
            _ => false,
        }
    }

    /// The fault of the host that caused the error, if any. The state store is then not known to be damaged.
    pub fn host_fault(&self) -> Option<HostFault> {
        match self {
            Self::Io { source, .. } => HostFault::of(source),
            Self::Panicked(message) | Self::Stopped(message) => HostFault::in_message(message),
            Self::StoppedFull(_) => Some(HostFault::NoSpace),
            Self::Hung(_) => Some(HostFault::Timeout),
            Self::Damaged(_) | Self::Version(_) | Self::OtherBackend { .. } | Self::NotBuilt(_) => None,
        }
    }

    /// Whether the error shows that the stored data is damaged. A panic that the host did not cause counts as damage.
    pub fn is_damage(&self) -> bool {
        let is_of_the_data = match self {
            Self::Damaged(_) | Self::Panicked(_) => true,
            // The second kind indicates a truncated file.
            Self::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
            }
            _ => false,
        };
        is_of_the_data && self.host_fault().is_none()
    }

    fn digest_mismatch() -> Self {
        Self::Damaged("its records do not match its checkpoint".into())
    }

    /// Converts the error of reading a file that must exist.
    fn unreadable(file: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| match HostFault::of(&source) {
            None => Self::Damaged(format!("its file {} is missing or truncated", file.display())),
            Some(_) => Self::Io { doing: "read", source },
        }
    }

    pub(crate) fn io(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f32())
}

/// Recomputes the digest of all records of a state store. Records are read a page at a time.
///
/// # Errors
/// When the state store cannot be read.
pub fn count_digest(state: &impl StateStore) -> Result<Digest, StateError> {
    let mut digest = Digest::default();
    for_each_record(state, |key, record| {
        for field in record.fields() {
            field.siblings().iter().for_each(|sibling| digest.add(key, field.path(), sibling));
        }
    })?;
    Ok(digest)
}

/// Calls `visit` for every record of a state store, in key order.
///
/// # Errors
/// When the state store cannot be read.
pub fn for_each_record(state: &impl StateStore, mut visit: impl FnMut(&RecordKey, &Record)) -> Result<(), StateError> {
    for_each_of(state, ScanRange::everything(), |key, record| {
        visit(key, record);
        ControlFlow::Continue(())
    })
}

fn for_each_of(
    state: &(impl StateStore + ?Sized),
    range: ScanRange,
    mut visit: impl FnMut(&RecordKey, &Record) -> ControlFlow<()>,
) -> Result<(), StateError> {
    for entry in paged(range, |rest| state.scan(rest, ScanBudget::PAGE)) {
        let (key, record) = entry?;
        if visit(&key, &record).is_break() {
            break;
        }
    }
    Ok(())
}

/// Iterates over all records of `range` with one page in memory at a time. `scan` returns the first page of the range that
/// it is given, and is called only when a record of that page is needed. The iterator ends after an error.
pub fn paged<R: Borrow<Record>>(
    range: ScanRange,
    mut scan: impl FnMut(&ScanRange) -> Result<ScanPage<R>, StateError>,
) -> impl Iterator<Item = Result<(RecordKey, R), StateError>> {
    let (mut unread, mut records) = (Some(range), Vec::new().into_iter());
    iter::from_fn(move || {
        if records.len() == 0 {
            let range = unread.take()?;
            let page = match scan(&range) {
                Ok(page) => page,
                Err(error) => return Some(Err(error)),
            };
            unread = page.records.last().filter(|_| page.is_full()).map(|(last, _)| range.after(last.clone()));
            records = page.records.into_iter();
        }
        records.next().map(Ok)
    })
}
