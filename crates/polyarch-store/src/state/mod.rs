//! What the log adds up to, behind one narrow trait.
//!
//! A [`StateStore`] is written by checkpoints only, never on the path of an acknowledgement, so it
//! needs no more than one ordered map that takes a sorted batch whole. With the records of a
//! checkpoint go its metadata (a [`Checkpoint`]): after a crash a state says by itself which
//! position of the log it stands at, and replay goes on from there.
//!
//! **Architecture Invariant:** nothing above this module depends on which backend there is, but for the setting
//! that names one. That all of them pass one test suite (`tests/it/storage_suite.rs`) keeps the trait honest.

mod bundle;
mod checkpoint;
mod copy;
mod directory;
mod disk;
#[cfg(feature = "fjall")]
mod fjall;
mod footprint;
mod health;
mod layout;
mod memory;
mod run_files;
mod sled;
mod watch;

use std::borrow::{Borrow, Cow};
use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_protocol::{Digest, KeyspaceId, RecordKey};

use crate::files::is_full;
use crate::host::HostFault;

pub use checkpoint::{Checkpoint, Provenance};
pub(crate) use copy::{BATCH_DISK_BYTES, CopyProgress, copy};
pub(crate) use directory::{STATE, panic_message};
pub use directory::{StateDirectory, watched};
pub use disk::{DiskState, StateBackend, StateConfig};
pub(crate) use footprint::{footprint, record_footprint};
pub(crate) use layout::{decode, encode};
pub use memory::{MemoryOpener, MemoryState, Rollback};
pub use polyarch_protocol::{ScanBudget, ScanPage};

/// One record of a batch; `None` removes it.
pub type BatchEntry<'a> = (RecordKey, Option<BatchRecord<'a>>);

/// Is told a key and the bytes under it, and says whether to go on.
pub type WeightVisitor<'a> = dyn FnMut(RecordKey, usize) -> ControlFlow<()> + 'a;

/// A record on its way into a state.
#[derive(Debug, Clone)]
pub enum BatchRecord<'a> {
    /// As it is in memory.
    Decoded(Arc<Record>),
    /// As it lies on a disk, alone or in a bundle: a version byte and the record in postcard.
    Encoded(Cow<'a, [u8]>),
}

impl From<Arc<Record>> for BatchRecord<'_> {
    fn from(record: Arc<Record>) -> Self {
        Self::Decoded(record)
    }
}

/// Records in order of their keys, and the metadata of the checkpoint they belong to.
///
/// One thread writes ([`StateStore::apply_sorted`], then [`StateStore::flush`]); any number read
/// meanwhile and do not wait for it longer than a part of the batch takes.
pub trait StateStore: Send + Sync + 'static {
    /// The record; `None` when there is none.
    ///
    /// # Errors
    /// When it cannot be read, or what was read is no record.
    fn get(&self, key: &RecordKey) -> Result<Option<Record>, StateError>;

    /// The first records of `range`, in key order, up to `budget`. No record beyond the budget is decoded.
    ///
    /// # Errors
    /// When they cannot be read, or what was read is no record.
    fn scan(&self, range: &ScanRange, budget: ScanBudget) -> Result<ScanPage<Record>, StateError>;

    /// Calls `visit` with each key of `range`, in order, and about how many bytes key and record have before compression.
    /// It may read the state meanwhile. Default: decodes each record.
    ///
    /// # Errors
    /// When they cannot be read.
    fn weigh(&self, range: &ScanRange, visit: &mut WeightVisitor<'_>) -> Result<(), StateError> {
        for_each_of(self, range.clone(), |key, record| {
            visit(key.clone(), key.as_bytes().len() + record.encoded_bytes())
        })
    }

    /// Writes a batch, sorted by key without repetitions, and the metadata that goes with it. What
    /// a crash leaves is all of it or nothing, and after [`StateStore::flush`] all of it. A reader
    /// may see it half done: the caller covers its keys until it is, but for what the ledger forgets.
    ///
    /// # Errors
    /// When the backend fails. The state is then what it was or is not to be written any more.
    fn apply_sorted(&self, batch: Vec<BatchEntry>, checkpoint: &Checkpoint) -> Result<(), StateError>;

    /// Returns when all that was applied outlasts a power cut.
    ///
    /// # Errors
    /// When the backend fails; it is not to be written any more, since a failed sync may not be
    /// tried again.
    fn flush(&self) -> Result<(), StateError>;

    /// The metadata of the newest batch applied; `None` in a state that never took one.
    ///
    /// # Errors
    /// When it cannot be read.
    fn checkpoint(&self) -> Result<Option<Checkpoint>, StateError>;

    /// Bytes on disk, or in memory for a backend without a disk.
    ///
    /// # Errors
    /// When they cannot be counted.
    fn size(&self) -> Result<u64, StateError>;

    /// How many records or bundles it may write anew where one of them changes. Default 0: no others.
    fn leaf_len(&self) -> usize {
        0
    }

    /// Bytes of the disk that a batch and its flush may take beside its records. Default 0.
    fn flush_bytes(&self) -> u64 {
        0
    }

    /// Why it takes no more batches until it is opened anew, once that is so. Default: it never is.
    fn failure(&self) -> Option<StateError> {
        None
    }

    /// Whether a crash leaves all of a batch or nothing. Of a state that does not promise it, the
    /// records may be newer than the metadata: the digest is counted anew at every open, and replay writes the ledger's
    /// open entry of each record anew that it changes. Of what it settles over newer records the ledger has the GTIDs alone.
    fn is_atomic(&self) -> bool {
        true
    }
}

/// The place of a state, in which the next one may be made while the current one is in use: that of
/// a join. There is one next at most.
///
/// At any moment a crash leaves the current one or, once it is adopted, the next: an open removes
/// what is neither.
pub trait Succession<S>: Send + Sync {
    /// Begins an empty next state. One that was begun before and not adopted is removed; nobody may
    /// have it open.
    ///
    /// # Errors
    /// When it cannot be made. The current one is as it was in every case.
    fn begin(&self) -> Result<S, StateError>;

    /// Makes the next state the current one, in one durable step. The state that was current stays
    /// where it is until [`Succession::remove_previous`].
    ///
    /// # Errors
    /// When the step failed: which of the two an open finds is then unknown.
    fn adopt(&self) -> Result<(), StateError>;

    /// Removes the next state. Nobody may have it open.
    ///
    /// # Errors
    /// When it cannot be removed; the next open, or the next [`Succession::begin`], does.
    fn abandon(&self) -> Result<(), StateError>;

    /// Removes states that were current before. Nobody may have them open.
    ///
    /// # Errors
    /// When they cannot be removed; the next open does.
    fn remove_previous(&self) -> Result<(), StateError>;
}

/// Opens a [`StateStore`], and puts one out of the way that is of no use.
pub trait StateOpener {
    /// What it opens.
    type State: StateStore;

    /// Opens the state, an empty one when there is none.
    ///
    /// # Errors
    /// When it is damaged, unreadable, or does not open in time.
    fn open(&mut self) -> Result<Self::State, StateError>;

    /// Puts the state out of the way, so that the next [`StateOpener::open`] begins an empty one,
    /// and says where it is now.
    ///
    /// # Errors
    /// When it cannot be moved; it is then where it was.
    fn set_aside(&mut self) -> Result<String, StateError>;

    /// How the state it opens can get a successor. Without one no snapshot can be joined.
    fn succession(&self) -> Arc<dyn Succession<Self::State>> {
        Arc::new(NoSuccession)
    }

    /// Runs a long read of a state that may be damaged, as guarded as [`StateOpener::open`] is.
    ///
    /// # Errors
    /// Those of `read`, and that it panicked or did not end in time.
    fn guarded<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        read()
    }
}

/// The succession of a state that can have none.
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

/// Why a state cannot be used. The log still has whatever the state should hold beyond its newest
/// checkpoint.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The disk does not answer, or the backend found what it read damaged.
    #[error("the state store cannot be {doing}: {source}")]
    Io {
        /// What was tried: "read", "written".
        doing: &'static str,
        /// What the backend said.
        source: io::Error,
    },
    /// What was read is not what was written.
    #[error("the state store is damaged: {0}")]
    Damaged(String),
    /// Written by a newer version: upgrade this node. The state is as it was.
    #[error(
        "the state store contains a value of format version {0}, which this version of polyarch does not support; \
         upgrade this node"
    )]
    Version(u8),
    /// It was made in another backend than the configuration asks for. The state is as it was.
    #[error(
        "the state store uses {found}, but the configuration specifies {wanted}. Nothing was changed. Remove the \
         setting, set `storage.state_backend = \"{found}\"`, or run `polyarch storage convert --to {wanted}`"
    )]
    OtherBackend {
        /// What it was made in.
        found: StateBackend,
        /// What is asked for.
        wanted: StateBackend,
    },
    /// This program was built without the backend. The state is as it was.
    #[error("the state store uses {0}, which this binary was built without; use a binary built with `--features {0}`")]
    NotBuilt(StateBackend),
    /// The backend panicked. It is not used any more in this process.
    #[error("the state store's backend panicked: {0}")]
    Panicked(String),
    /// The backend did not come back. A thread of it may be left running until the process ends.
    #[error("the state store did not respond within {}", seconds(*.0))]
    Hung(Duration),
    /// It failed before, with what is said here: it takes no more writes, and what it reads from the
    /// disk may fail too. The log has what is missing.
    #[error("the state store accepts no more writes because it failed ({0}); check the disk and restart the node")]
    Stopped(String),
    /// It found the disk full before, with what is said here: it takes no more writes, and what it reads
    /// from the disk may fail too. The log has what is missing.
    #[error(
        "the state store accepts no more writes because the disk was full ({0}); free disk space and restart the node"
    )]
    StoppedFull(String),
}

impl StateError {
    /// Whether there was no room on the disk.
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

    pub(crate) fn io(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f32())
}

/// Which records a scan visits: all from a point on whose keys begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRange {
    start: Bound<RecordKey>,
    // Of whole record keys; empty, or a keyspace's 18 bytes and more.
    prefix: Bytes,
    /// The first part of the ledger that it does not have.
    end: Option<KeyspaceId>,
}

impl ScanRange {
    /// All records of all keyspaces: what members hold alike.
    pub fn everything() -> Self {
        Self { start: Bound::Unbounded, prefix: Bytes::new(), end: Some(KeyspaceId::OPEN) }
    }

    /// The same, and behind it this node's conflict ledger.
    pub fn with_ledger() -> Self {
        Self { end: None, ..Self::everything() }
    }

    /// All records of one keyspace whose keys begin with `prefix`.
    pub fn prefix(keyspace: KeyspaceId, prefix: &[u8]) -> Self {
        let first = RecordKey::new(keyspace, prefix);
        Self { prefix: Bytes::copy_from_slice(first.as_bytes()), start: Bound::Included(first), end: None }
    }

    /// Like [`ScanRange::prefix`], but only the keys after `after`.
    pub fn prefix_after(keyspace: KeyspaceId, prefix: &[u8], after: Option<&[u8]>) -> Self {
        let range = Self::prefix(keyspace, prefix);
        match after {
            Some(after) => range.after(RecordKey::new(keyspace, after)),
            None => range,
        }
    }

    /// The ledger's entries of settled conflicts, which lie behind all else; in a state, the runs that have them.
    pub fn settled() -> Self {
        Self::prefix(KeyspaceId::SETTLED, b"")
    }

    /// The part from `key` on, with it.
    pub fn from(self, key: RecordKey) -> Self {
        self.starting(Bound::Included(key))
    }

    /// The part behind `key`, without it.
    pub fn after(self, key: RecordKey) -> Self {
        self.starting(Bound::Excluded(key))
    }

    /// The part before [`ScanRange::settled`].
    pub(crate) fn before_settled(self) -> Self {
        Self { end: self.end.or(Some(KeyspaceId::SETTLED)), ..self }
    }

    /// Whether it may have keys of this keyspace.
    pub(crate) fn reaches_into(&self, keyspace: KeyspaceId) -> bool {
        self.reaches_some(&keyspace.to_bytes()) && self.end.is_none_or(|end| keyspace.to_bytes() < end.to_bytes())
    }

    /// Where it starts.
    pub fn start(&self) -> Bound<&RecordKey> {
        self.start.as_ref()
    }

    /// Whether `key` lies before the start.
    pub(crate) fn starts_behind(&self, key: &RecordKey) -> bool {
        match &self.start {
            Bound::Included(start) => key < start,
            Bound::Excluded(start) => key <= start,
            Bound::Unbounded => false,
        }
    }

    /// Whether `key`, which is not before the start, is still within the range.
    pub fn reaches(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.end.is_none_or(|end| key < end.to_bytes().as_slice())
    }

    /// Whether `key` lies behind its end, with all that begin so.
    pub(crate) fn ends_before(&self, key: &RecordKey) -> bool {
        !self.starts_behind(key) && !self.reaches(key.as_bytes())
    }

    /// Whether it may have keys that begin so, and do not lie before the start.
    pub(crate) fn reaches_some(&self, beginning: &[u8]) -> bool {
        self.reaches(beginning) || self.prefix.starts_with(beginning)
    }

    /// Whether it has keys of this keyspace alone.
    pub(crate) fn is_within(&self, keyspace: KeyspaceId) -> bool {
        RecordKey::from_bytes(&self.prefix).is_some_and(|first| first.keyspace() == keyspace)
    }

    /// Those of some keys that are in it, in order.
    pub(crate) fn of<'a>(&self, keys: &'a BTreeSet<RecordKey>) -> impl Iterator<Item = &'a RecordKey> {
        let from = keys.range::<RecordKey, _>((self.start(), Bound::Unbounded));
        from.take_while(|key| self.reaches(key.as_bytes()))
    }

    fn starting(mut self, start: Bound<RecordKey>) -> Self {
        let (Bound::Included(new) | Bound::Excluded(new)) = &start else {
            return self;
        };
        let is_later = match &self.start {
            Bound::Unbounded => true,
            Bound::Included(old) | Bound::Excluded(old) => new >= old,
        };
        if is_later {
            self.start = start;
        }
        self
    }
}

/// Counts the digest of all records of a state anew. Records are read a page at a time.
///
/// # Errors
/// When the state cannot be read.
pub fn count_digest(state: &impl StateStore) -> Result<Digest, StateError> {
    let mut digest = Digest::default();
    for_each_record(state, |key, record| {
        for field in record.fields() {
            field.siblings().iter().for_each(|sibling| digest.add(key, field.path(), sibling));
        }
    })?;
    Ok(digest)
}

/// Calls `visit` for every record of a state, in order of keys.
///
/// # Errors
/// When the state cannot be read.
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
