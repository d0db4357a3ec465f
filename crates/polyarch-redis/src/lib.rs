//! Polyarch's Redis commands and data types, free of clocks, disks, sockets and threads.
//!
//! A command is its argument list, an [`Invocation`]. It has one row in the table, a [`Spec`], from which authorization,
//! routing and `COMMAND` learn all that they need. The row names the function that runs it, and both are in `commands/`.
//! A type other than the string is one implementation of [`Collection`], in `types/`.
//!
//! Each key has a *head* record, and each element of a collection has a record of its own ([`Place`]). A [`Transaction`]
//! runs commands on a private copy of the records that they touch, and the difference becomes one write set. The commands
//! only choose what a write supersedes and what a read returns: records merge as in every other keyspace.
//!
//! The typed [`Command`] and [`Reply`] are a frozen form of the commands of release 0.3. `typed/` converts them.
//!
//! **Architecture Invariant:** a live element has a live type marker in its head. Every write of an element writes a
//! marker, and a head is deleted only with or after its elements.

mod arguments;
mod blocking;
mod commands;
mod database;
mod error;
mod float;
mod glob;
mod index;
mod invocation;
mod notifications;
mod records;
mod scripts;
mod spec;
mod typed;
mod types;
mod value;

pub use arguments::Arguments;
pub use commands::expiry::{ExpireIf, Expiry};
pub use commands::publish::{Audience, CHANNELS, ChannelMessage};
pub use commands::sets::SetOperator;
pub use commands::{command_named, commands};
pub use database::copy::{CopyPage, CopyPosition};
pub use database::edit::EditError;
pub use database::evict::{has_expired, last_write};
pub use database::inspect::{Component, Summary};
pub use database::source::{Aborted, Held, Source, SourcePage};
pub use database::{Database, RECORDS_MAX, Transaction};
pub use error::{CommandError, ErrorReply, echoed};
pub use float::{Float, parse_float};
pub use glob::{COMPARISON_COST, matches, search_cost};
pub use index::Indexes;
pub use invocation::Invocation;
pub use notifications::{EventChannel, EventClass, EventFlags, EventKind, KeyChanges, KeyEvent, KeyState};
pub use records::cell::parse_integer;
pub use records::conflicts::{as_listed, hides_increments, increments};
pub use records::draft::Draft;
pub use records::name::{NAME_BYTES_MAX, is_long_name};
pub use records::part::Part;
pub use records::place::{Place, field_of_path, path_of_field};
pub use records::scores::ScoreRule;
pub use records::sum::{Sum, cell_value, is_new_total};
pub use scripts::{
    Caller, CheckOwner, Host, SCRIPT_MEMORY_BYTES_MAX, Script, ScriptGrants, ScriptRunner, ScriptTexts, Scripts, Stop,
};
pub use spec::{Flag, KeySpec, Spec, check_arity};
pub use typed::command::{Command, KeyFilter, Operation, Page, Type};
pub use typed::reply::Reply;
pub use types::{
    COLLECTIONS, Collection, CollectionType, HASH, KeyType, LIST, SET, SORTED_SET, STREAM, element_of_path,
};
pub use value::{Value, encode_resp};
