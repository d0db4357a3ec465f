//! Merge rules: their application in reads, and their checks.

pub(crate) mod check;
pub(crate) mod lua;
pub(crate) mod merge;
mod queries;
