//! Ten pieces of work that a node spends its time in, each a [`Case`].
//!
//! `cargo bench -p polyarch-bench --features criterion` says how long each takes, and the binary `instructions` how many
//! instructions, which are the same on a busy machine. `docs/internals/profiling.md` has the commands, and the counts of the last
//! release ([`table`]).
//!
//! A case does the same in every process, but for the places that hash tables give to what they hold: it knows no clock
//! and no randomness of its own. It runs what ships, over a disk that keeps nothing, so that what is measured is code.
//! How fast a real disk takes the log is told by the example `log_bench` of `polyarch-store`.

mod cases;
mod nowhere;
pub mod table;

pub use cases::CASES;

/// A piece of work that can be done again and again.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// Its name, in tables and on the command line.
    pub name: &'static str,
    /// Prepares it. What comes back does it once, each time it is called.
    pub prepare: fn() -> Run,
}

/// Does a case once.
pub type Run = Box<dyn FnMut()>;
