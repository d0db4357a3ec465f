//! `import`, `export`, `batch` and documents, with files as other programs write them.

mod batch;
mod documents;
mod existing_keys;
mod export;
mod fixture;
mod formats;
mod from_redis;
mod limits;
mod redis_fixture;
mod redis_keyspaces;
mod signals;
mod tables;
