//! The data that the nodes and clients of Polyarch store and exchange.
//!
//! This crate defines write sets, the records of a cluster, the entries of the conflict ledger, the client API,
//! snapshots and the storage traits. The state machine of a node is in `polyarch-protocol`, which a client does not need.
//!
//! **Architecture Invariant:** nothing in this crate reads a clock, a disk, a socket, a random
//! source or a `HashMap` in iteration order.

pub mod api;
pub mod cluster;
pub mod codec;
pub mod compression;
pub mod duration;
pub mod frontier;
pub mod ledger;
pub mod limits;
pub mod model;
pub mod replication;
pub mod scan;
pub mod storage;
pub mod stored;

mod log_search;
mod text;
mod watch;

pub use api::admin;
pub use api::certificates;
pub use api::commit;
pub use api::conflict;
pub use api::conflict_rate;
pub use api::controls;
pub use api::disk;
pub use api::edit;
pub use api::event::{Event, LostEpoch};
pub use api::health as condition;
pub use api::history;
pub use api::logins;
pub use api::placements;
pub use api::query;
pub use api::ranges;
pub use api::redis;
pub use api::redis_limit::RedisLimit;
pub use api::response_size;
pub use api::rules;
pub use api::sites;
pub use api::survey;
pub use api::users;
pub use api::voter;
pub use cluster::bases::{BasedSet, Bases};
pub use cluster::certification;
pub use cluster::directory::Directory as PlacementDirectory;
pub use cluster::enrolment;
pub use cluster::level::Level;
pub use cluster::ownership;
pub use cluster::schema;
pub use cluster::topology::{Edge, ParseTopologyError, Topology, TopologyError};
pub use frontier::{ApplySummary, ContestedField, Frontier};
pub use ledger::pending::{LedgerNotes, SettledCopy, SettledField, SettledFields};
pub use ledger::review::Review;
pub use ledger::{LedgerScope, OpenEntry, Settled, is_of_the_ledger, is_open_entry, open_entry, open_key};
pub use limits::Limits;
pub use limits::wire::{BUCKETS_COMPARED_MAX, DIGEST_BUCKETS};
pub use log_search::LogSearch;
pub use model::chain::{ChainHash, ChainHead, ChainHeads};
pub use model::cluster_id::ClusterId;
pub use model::digest::{Digest, of_all_buckets};
pub use model::keyspace::{KeyspaceId, RecordKey, element_key, elements_prefix, sets_prefix, split_element};
pub use model::write_set::{Change, Dependencies, Effect, WriteSet, WriteSetError};
pub use model::{range, sequence};
pub use replication::digest_diff::{
    BucketKeys, BucketReader, BucketsWanted, DifferingKey, HeldBy, KeyHash, PeerDigest,
};
pub use replication::increment::{IncrementError, IncrementFetch, IncrementSource, UNDO_READ_HEADER};
pub use replication::pubsub;
pub use replication::snapshot::{
    ForkedOrigin, FrontierOutline, KeysHeld, Resume, SnapshotBegin, SnapshotId, SnapshotPart, SnapshotRecord,
    SnapshotRecords, SnapshotRequest, SnapshotSource, SnapshotStep,
};
pub use replication::snapshot_transfer::{SnapshotFetch, compress_part, decompress_part};
pub use replication::undo_filter::{FilteredLog, UndoFilter};
pub use scan::{ScanBudget, ScanPage};
pub use storage::{
    LogBatch, LogMark, LogPosition, LogReadError, LogSource, Records, ReserveUse, Storage, StorageError,
};
pub use text::{one_line, plural};
pub use watch::{KeyStep, WatchStep, Watcher, client_key, key_change};

pub mod client {
    //! The client protocol: requests and responses.
    //!
    //! A client's stream carries [`ClientRequest`]s one way and [`ClientResponse`]s the other.
    //! Responses come in the order of the requests, and a read waits for the writes before it.

    pub use crate::api::causes;
    pub use crate::api::documents::{OpenConflict, PageRead, RecordRead};
    pub use crate::api::state::{
        PassPosition, StateCursor, StateOptions, StatePage, StatePosition, StateProgress, StateRequest,
    };
    pub use crate::api::v3::{RequestV3, ResponseV3};
    pub use crate::api::watch::{Cursor, KeyChange, Operation, WatchPage, WatchRequest, WriteEvent};
    pub use crate::api::{
        AlarmView, BucketPage, BucketScan, ClientRequest, ClientResponse, CountersView, EventView, Execution, FeedView,
        FieldRulesView, KeyspaceView, PeerView, RecordOutline, RecordView, Refusal, RefusalKind, RefusalOutcome,
        Request, RequestClass, Response, RetryAdvice, ScanRequest, SiblingOutline, SiblingView, StatusView, Supersede,
        Verb, WriteChange, WriteRequest, Written,
    };
}

/// The contents of the system keyspace.
pub mod catalog {
    pub use crate::api::keyspace_schema::KeyspaceSchema;
    pub use crate::cluster::catalog::*;
}
