//! The replication protocol of Polyarch, free of clocks, disks, sockets and threads.
//!
//! [`Replica`] is the state machine of one node, and [`Feed`] the sending side of a feed. Both take time, randomness
//! and storage as arguments, so that a simulator runs the same code as a server. The crate also defines the peer
//! messages. The other data that they exchange and store is re-exported from [`polyarch_model`].
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random
//! source or a `HashMap` in iteration order.
//!
//! **Architecture Invariant:** the client, the store and the voter depend on `polyarch-model`, and never on this crate.
//! The re-exports are for the crates that run a replica.

mod api;
mod background_scan;
mod cluster;
mod replica;
mod replication;
mod size_scan;

use polyarch_model::{frontier, ledger, model, scan};

pub use api::forward::{Submission, Work};
pub use background_scan::{BackgroundScan, Scanned};
pub use cluster::link_state::{Distances, LinkState, LinkStateUpdate, LinkStates};
pub use cluster::packed_progress::PackedProgress;
pub use cluster::progress::{MemberProgress, Progress, ProgressUpdate};
pub use polyarch_model::{
    ApplySummary, BUCKETS_COMPARED_MAX, BasedSet, Bases, BucketKeys, BucketReader, BucketsWanted, ChainHash, ChainHead,
    ChainHeads, Change, ContestedField, DIGEST_BUCKETS, Dependencies, DifferingKey, Digest, Edge, Effect, Event,
    FilteredLog, ForkedOrigin, Frontier, FrontierOutline, HeldBy, IncrementError, IncrementFetch, IncrementSource,
    KeyHash, KeyStep, KeysHeld, KeyspaceId, LedgerNotes, LedgerScope, Level, Limits, LogBatch, LogMark, LogPosition,
    LogReadError, LogSearch, LogSource, LostEpoch, OpenEntry, ParseTopologyError, PeerDigest, PlacementDirectory,
    RecordKey, Records, RedisLimit, ReserveUse, Resume, Review, ScanBudget, ScanPage, Settled, SettledCopy,
    SettledField, SettledFields, SnapshotBegin, SnapshotFetch, SnapshotId, SnapshotPart, SnapshotRecord,
    SnapshotRecords, SnapshotRequest, SnapshotSource, SnapshotStep, Storage, StorageError, Topology, TopologyError,
    UNDO_READ_HEADER, UndoFilter, WatchStep, Watcher, WriteSet, WriteSetError, admin, catalog, certificates,
    certification, client, client_key, codec, commit, compress_part, compression, condition, conflict, conflict_rate,
    controls, decompress_part, disk, edit, element_key, elements_prefix, enrolment, history, is_of_the_ledger,
    is_open_entry, key_change, limits, logins, of_all_buckets, one_line, open_entry, open_key, ownership, placements,
    plural, query, range, ranges, redis, response_size, rules, schema, sequence, sets_prefix, sites, split_element,
    storage, survey, users, voter,
};
pub use replica::{
    BLOCKED_MS, CoordinationConfig, CorrectedTime, Durability, FieldMerger, INDEX_BYTES_DEFAULT, Input, Now, Output,
    PeerStream, REMOVED_DIAL_INTERVAL_MS, Replica, ReplicaConfig, RequestTag, Timings, context_scope, size_limit_of,
};
pub use replication::LinkId;
pub use replication::call;
pub use replication::feed::{Feed, FeedExtension, FeedStep};
pub use replication::parts;
pub use replication::peer;
pub use replication::plan::{FeedTimings, LinkActions, LinkPlan, LinkPlanInput, LinkTimings};
pub use replication::pubsub;
