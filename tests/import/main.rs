//! `import`, `export`, `batch` and documents, with files as other programs write them.

#[path = "../support/mod.rs"]
mod support;

mod batch;
mod documents;
mod existing_keys;
mod export;
mod fixture;
mod formats;
mod limits;
mod signals;
mod tables;
