//! Queries, indexes, filtered views, lean reads and listeners, through HTTP and the command line.

#[path = "../../../crates/polyarch-query/tests/it/generator.rs"]
mod generator;
#[path = "../../../crates/polyarch-query/tests/it/oracle.rs"]
mod oracle;
#[path = "../../../crates/polyarch-query/tests/it/pages.rs"]
mod pages;

mod cache;
mod cli;
mod documents;
mod grants;
mod lean;
mod limits;
mod listeners;
mod million;
mod paging;
mod parts;
mod restarts;
mod results;
mod sites;
pub(crate) mod stream;
mod views;
