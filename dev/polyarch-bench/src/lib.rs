//! Microbenchmarks of ten operations in which a node spends its time, each a [`Case`].
//!
//! `cargo bench -p polyarch-bench --features criterion` measures their time. The binary `instructions` counts their
//! instructions, which do not depend on the machine's load. `docs/internals/profiling.md` has the commands, and the
//! counts of the last release ([`table`]).
//!
//! A case uses no clock and no randomness, so it does the same in every process, apart from the layout of hash tables.
//! It runs production code over a disk that stores nothing, so that only code is measured. The example `log_bench` of
//! `polyarch-store` measures the log on a real disk.

mod cases;
mod null_directory;
pub mod table;

pub use cases::CASES;

/// A repeatable operation.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    /// Its name, in tables and on the command line.
    pub name: &'static str,
    /// Prepares the case. Each call of the result runs it once.
    pub prepare: fn() -> Run,
}

/// Runs a case once.
pub type Run = Box<dyn FnMut()>;
