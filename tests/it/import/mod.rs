//! `import`, `export`, `batch` and documents, with files as other programs write them.

mod batch;
mod databases;
mod deadlines;
mod documents;
mod existing_keys;
mod export;
mod fixture;
mod formats;
mod from_redis;
mod limits;
mod other_programs;
mod redis_export;
pub(crate) mod redis_fixture;
mod redis_keyspaces;
mod redis_types;
mod signals;
mod tables;
