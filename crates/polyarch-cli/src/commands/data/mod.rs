//! Commands that read and write data.

pub(crate) mod batch;
pub(crate) mod document;
pub(crate) mod keyspace;
pub(crate) mod merge;
pub(crate) mod record;
pub(crate) mod scan;
pub(crate) mod text;
pub(crate) mod transfer;
