//! Keeps PostgreSQL tables equal to keyspaces. It is the library behind `polyarch mirror`, and its API is not stable.
//!
//! - `service`: the lock of each table, its streams, and the reports of their state.
//! - `source`: the placements and declarations that the mirror reads.
//! - `stream`: live state of one keyspace in one placement, as transactions.
//! - `rows`: documents as the values of columns.
//! - `progress` and `metrics`: the state of the streams in this process.
//! - `archive`: moving documents out of a keyspace.
//! - `postgres`: connections, tables and views.
//! - `migrate`: the upgrade of a catalog that an earlier release has created.

mod archive;
mod error;
mod metrics;
mod migrate;
mod permits;
mod postgres;
mod progress;
mod rows;
mod service;
mod source;
mod stream;

pub use archive::{Archive, Archived};
pub use error::MirrorError;
pub use postgres::database::Database;
pub use postgres::reload::reload;
pub use postgres::status::{StreamStatus, status};
pub use service::Mirror;
pub use source::Source;
