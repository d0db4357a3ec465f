//! The side of PostgreSQL.
//!
//! **Architecture Invariant:** keys and values are always parameters. Names and paths enter a statement only through
//! `quoting`.

pub(crate) mod catalog;
mod conninfo;
pub(crate) mod database;
pub(crate) mod pool;
mod quoting;
pub(crate) mod reload;
mod settings;
pub(crate) mod status;
pub(crate) mod table;
mod tls;
mod verifier;
pub(crate) mod view;
