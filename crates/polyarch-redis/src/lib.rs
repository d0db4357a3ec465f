//! The keyspace kind `redis`: strings, counters, hashes, sets and deadlines in one namespace.
//!
//! Each key has a *head* record, and each hash field and set member has a record of its own ([`Place`]). A [`Database`]
//! runs [`Command`]s on a private copy of the records that they touch, and the difference becomes one write set. The
//! kind only chooses what a write supersedes and what a read returns: records merge as in every other keyspace.
//!
//! **Architecture Invariant:** a live hash field or set member has a live type marker in its head. Every write of an
//! element writes a marker, and a head is deleted only with or after its elements.

mod commands;
mod database;
mod glob;
mod records;
mod typed;

pub use database::inspect::{Component, Summary};
pub use database::{Database, Source, SourcePage, Transaction};
pub use glob::matches;
pub use records::cell::parse_integer;
pub use records::conflicts::{hides_increments, increments, with_hidden_increments};
pub use records::draft::Part;
pub use records::place::{Place, Type, field_of_path, path_of_field};
pub use typed::command::{Command, ExpireIf, Expiry, KeyFilter, Operation, Page, SetOperator};
pub use typed::reply::{CommandError, Reply};
