//! `polyarch import` and `export`: transfer entire keyspaces.
//!
//! An import reads its file on one thread and writes from another, in these stages:
//!
//! - `format`: recognizes the format and starts its reader, `json_records` (with `consul` and `mongodb`) or `table`
//!   (with `header` and `rows`).
//! - `shape`: converts each record for the kind of the keyspace.
//! - `pipeline`: keeps a bounded number of records in flight, in file order for each key.
//! - `target`: the rules for keys that already exist, and `merge` those of `--merge`.
//! - `summary`: counts and reports the outcomes.
//!
//! `from_redis` imports from a Redis server instead. Redis keys from both sources are written by `database`.
//!
//! An export reads a node or a backup, and writes to a `destination`.

mod cells;
mod consul;
pub(crate) mod database;
mod deadlines;
pub(crate) mod destination;
mod export;
mod format;
mod from_redis;
mod header;
mod import;
mod json_records;
mod merge;
mod mongodb;
mod pipeline;
mod rows;
mod shape;
mod source;
mod summary;
mod table;
mod target;

pub(crate) use export::Export;
pub(crate) use import::Import;
