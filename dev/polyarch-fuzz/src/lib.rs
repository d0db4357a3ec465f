//! Fuzzing of all code that reads external bytes: frames, files, text, and the input from members and clients.
//!
//! A [`Target`] is a function of bytes that panics on a defect: a parser panics, a decoded value does not survive
//! re-encoding, or a node violates an invariant. Each runs under bounds on memory and time ([`bounds`]).
//!
//! The same functions run in two ways. `cargo test-all` replays the selected inputs in `corpus/` and those
//! derived from the golden fixtures ([`seeds`]). `cargo run -p polyarch-fuzz -- run` rebuilds this crate with
//! instrumentation, and lets libFuzzer search for new inputs.

pub mod bounds;
pub mod corpus;
pub mod script;
pub mod seeds;
pub mod segments;
pub mod targets;

use bounds::{Cost, MemoryBound};

/// A function of bytes, with its bounds.
#[derive(Debug, Clone, Copy)]
pub struct Target {
    /// The name of the function and of its file in `corpus/`, also used on the command line.
    pub name: &'static str,
    /// The function.
    pub run: fn(&[u8]),
    /// The maximum length of an input, in bytes.
    pub len_max: usize,
    /// The memory bound of an input.
    pub memory: MemoryBound,
    /// The initial inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

const fn target(
    name: &'static str,
    run: fn(&[u8]),
    len_max: usize,
    memory: (usize, usize),
    seeds: fn() -> Vec<Vec<u8>>,
) -> Target {
    Target { name, run, len_max, memory: MemoryBound { ahead: memory.0, per_byte: memory.1 }, seeds }
}

/// The environment variable that selects the target in the instrumented binary.
pub const TARGET_VARIABLE: &str = "POLYARCH_FUZZ_TARGET";

/// All targets.
pub const TARGETS: &[Target] = &[
    target("wire_frames", targets::wire_frames, 4_096, (64 << 10, 200), seeds::frames),
    target("compressed_groups", targets::compressed_groups, 1_024, (64 << 10, 5_000), seeds::compressed_groups),
    target("applied_sets", targets::applied_sets, 512, (256 << 10, 200), seeds::scripts),
    target("contexts_and_tokens", targets::contexts_and_tokens, 1_024, (256 << 10, 200), seeds::scripts),
    target("histories", targets::histories, 1_024, (2 << 20, 500), seeds::scripts),
    target("documents", targets::documents, 1_024, (1 << 20, 2_000), seeds::documents),
    target("declared_forms", targets::declared_forms, 1_024, (1 << 20, 2_000), seeds::declared_forms),
    target("conditions", targets::conditions, 1_024, (1 << 20, 2_000), seeds::conditions),
    target("query_cursors", targets::query_cursors, 1_024, (1 << 20, 500), seeds::query_cursors),
    target("log_recovery", targets::log_recovery, 2_048, (4 << 20, 500), seeds::scripts),
    target("snapshot_parts", targets::snapshot_parts, 1_024, (4 << 20, 500), seeds::scripts),
    target("snapshot_requests", targets::snapshot_requests, 512, (4 << 20, 500), seeds::scripts),
    target("backups", targets::backups, 1_024, (8 << 20, 500), seeds::scripts),
    target("hostile_members", targets::hostile_members, 1_024, (8 << 20, 1_000), seeds::member_scripts),
    target("configurations", targets::configurations, 2_048, (2 << 20, 500), seeds::configurations),
    target("names", targets::names, 2_048, (64 << 10, 200), seeds::names),
    target("command_lines", targets::command_lines, 2_048, (64 << 10, 200), seeds::command_lines),
    target("resp_requests", targets::resp_requests, 2_048, (64 << 10, 400), seeds::resp_requests),
    target("lua_decoders", targets::lua_decoders, 2_048, (2 << 20, 400), seeds::lua_decoders),
    target("jwts", targets::jwts, 2_048, (256 << 10, 400), seeds::jwts),
];

impl Target {
    /// The target of that name.
    pub fn find(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// Runs the target on an input, and checks its bounds.
    ///
    /// # Panics
    /// If the target detects a defect or exceeds a bound.
    pub fn check(&self, data: &[u8]) -> Cost {
        bounds::check(self.name, self.memory, self.run, data)
    }
}
