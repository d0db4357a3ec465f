//! Import and export of Polyarch's keyspaces, through a client.
//!
//! - [`import`]: writes the records of a file to a keyspace.
//! - [`from_redis`]: copies the keys of a running Redis server.
//! - [`export`]: reads the keys of a keyspace.
//! - [`bulk`]: updates or deletes many keys.
//! - [`sheet`]: writes CSV for spreadsheets.
//! - `formats`: recognizes and reads JSON, tables, and the dumps of other databases.
//! - `database`: reads and writes the keys of a keyspace of kind `redis`.
//! - [`json`]: splits and parses JSON input, also that of `polyarch batch`.
//! - [`text`]: decodes input to UTF-8, and escapes it for messages.
//! - `deadlines`: the deadlines of exported records.
//!
//! Arguments, signals and output belong to `polyarch-cli`. Only the items that it re-exports are stable.
//!
//! **Architecture Invariant:** this crate depends on neither the node nor the gateways, so that it compiles in parallel
//! with them. For the same reason, transfers take their callbacks as `dyn` and box their futures.

pub mod bulk;
pub mod export;
pub mod from_redis;
pub mod import;
pub mod json;
pub mod sheet;
pub mod text;

mod database;
mod deadlines;
mod error;
mod formats;

pub use error::{InputError, TransferError};
