//! `polyarch import` and `export`: their arguments, signals and output. `polyarch-transfer` moves the data.
//!
//! An export reads a node or a backup, and writes to a `destination`.

pub(crate) mod destination;
mod export;
mod import;

pub(crate) use export::Export;
pub(crate) use import::Import;
