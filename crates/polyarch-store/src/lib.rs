//! The storage of one node: the write-ahead log, the memtable and the state store.
//!
//! The [log] is the source of truth: write sets in the order in which this node applied them. The [state] store holds
//! the result of applying them, and is written by background checkpoints. The [memtable] holds the changes in between.
//! [`Store`] combines the three for the replica, and [`verify()`] checks them against each other. Data that a peer's
//! log no longer has arrives as a snapshot ([`SnapshotReceiver`]), and is merged while the store runs
//! ([`Store::begin_join`]). A backup is a stored snapshot ([`BackupDirectory`], [`verify_backup`]), which increments can
//! continue ([`BackupChain`]).

pub mod files;
pub mod host;
pub mod log;
pub mod memtable;
pub mod state;

mod checkpointer;
mod config;
mod index_cache;
mod ledger;
mod lock;
mod maintenance;
mod markers;
mod migrate;
mod open;
mod pins;
#[cfg(feature = "seeded-bugs")]
mod seeded;
mod snapshot;
mod sorted;
mod space;
mod store;

pub use checkpointer::{CheckpointConfig, CheckpointDone, CheckpointError, CheckpointJob, CheckpointSummary};
pub use config::StoreConfig;
pub use index_cache::{INDEX_CACHE, is_index_cache_file};
pub use ledger::retention::LedgerBounds;
pub use lock::{DirectoryLock, LockError};
pub use log::check_thread::LogFinding;
pub use maintenance::backup::{
    BackupDirectory, BackupDirectoryError, BackupManifest, BackupOrigin, BackupReport, BackupSurvey, SurveyError,
    verify_backup,
};
pub use maintenance::backup_chain::{BackupChain, BackupLink, ChainError, StopPoint};
pub use maintenance::convert::{ConvertError, ConvertPhase, ConvertProgress, Converted, convert};
pub use maintenance::purge::{PurgeError, Purged, purge};
pub use maintenance::rebuild::Rebuild;
pub use maintenance::repair::{
    LeftOut, Parting, RepairError, RepairPart, RepairParts, RepairReport, Repaired, make_repair, repair, resume_repair,
    settle, whole_checkpoint, write_marks,
};
pub use maintenance::salvage::{Salvage, SalvageReader};
pub use maintenance::usage::DiskUsage;
pub use maintenance::verify::{
    DumpError, LogEntry, Problem, VerifyConfig, VerifyError, VerifyReport, chain_heads, dump, verify, verify_parts,
};
pub use markers::{MarkError, REPAIRED_FILE};
pub use memtable::published::StateReader;
pub use migrate::backup::root_subdirectory;
pub use open::{OpenError, OpenReport, StateReport};
pub use pins::Pin;
#[cfg(feature = "seeded-bugs")]
pub use seeded::SeededBugs;
pub use snapshot::merge::{JoinConfig, JoinError, JoinJob, JoinPhase, JoinProgress, Joined, RetiredState};
pub use snapshot::{DonorRecords, SequenceError, SnapshotError, SnapshotPhase, SnapshotProgress, SnapshotReceiver};
pub use space::{SpaceDeficit, spare_bytes, unclaimed_bytes};
pub use store::{
    AdoptError, Compacted, CompactionError, CompactionJob, CompactionLimits, DiskStore, RewriteJob, Store, StoreFiles,
};
