//! Updates and deletes of many keys.
//!
//! - `update`: the new value of one document; pure. `places` expands paths, and `rename` joins an old and a new path.
//! - `forms` and `guards`: the declarations that a rename needs; pure.
//! - `run`: reads pages, and writes each key on the condition that it is unchanged.
//! - `preview`: some old and new values, for a dry run.
//! - `omitted`: the keys that an import has not listed.
//! - `run_id`: the mark by which an undo finds the writes of a run.
//!
//! **Architecture Invariant:** one member decides every write that moves a sum, a set or a list. If two cut-off sites
//! each sold one of 10 and then moved the sum, both would write 9, and nothing would show the lost sale.

mod forms;
mod guards;
pub(crate) mod omitted;
pub(crate) mod places;
pub(crate) mod preview;
mod rename;
mod run;
mod run_id;
#[cfg(test)]
mod tests;
pub(crate) mod update;

pub use self::omitted::Omitted;
pub use self::rename::Existing;
pub use self::run::{Findings, Outcome, Run, Task};
pub use self::run_id::{RunId, RunMarks};
pub use self::update::{Operation, Update};
