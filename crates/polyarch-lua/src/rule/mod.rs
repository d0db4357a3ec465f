//! Merge rules in Lua. `sandbox.lua` lists all that a rule can use.
//!
//! **Architecture Invariant:** the outcome of a rule depends only on its source and its candidates. A rule can observe no
//! clock, address, limit or earlier call, and its limits count steps and bytes.
//!
//! A Lua state that has run before counts those differently, and a new one costs as much as a hundred calls. So a rule
//! first gets a [short run](run_short) in its thread's state. If that reaches a limit, a [long run](run_long) in a new
//! state decides. The limits are so far apart that whatever ends in a short run also ends in a long one.
//!
//! Members of different releases must agree too. A change of the long limits or the library needs an upgrade level.

mod host;
mod keys;
mod machine;
mod numbers;
#[cfg(test)]
mod portability;
#[cfg(test)]
mod tests;
mod traceback;
mod values;

use std::cell::Cell;

use machine::{Limits, Machine, SAMPLE_INSTRUCTIONS, STEP_BYTES};
use polyarch_crdt::merge::Candidate;
use serde_json::Value;

const SHORT: Limits = Limits { steps: 20_000, bytes: 128 << 10, accounting: Accounting::StringWork };
const LONG: Limits = Limits { steps: 5_000_000, bytes: 32 << 20, ..SHORT };

// No string of a short run costs more than its steps, however often a long run samples that string.
const _: () = assert!(SHORT.bytes / STEP_BYTES <= SHORT.steps);
const _: () = assert!((SHORT.steps / SAMPLE_INSTRUCTIONS + 3) * SHORT.steps < LONG.steps);

thread_local! {
    static MACHINE: Cell<Option<Machine>> = const { Cell::new(None) };
}

/// How strings count towards the step limit, and how powers are rounded. All members must use the same method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Accounting {
    /// That of release 0.5: the longest string of the running function counts again every 100 instructions.
    LongestString,
    /// The bytes that the rule copies, compares and converts to numbers. Powers are correctly rounded.
    StringWork,
    /// That of release 0.6: the same bytes, but the powers of the C library, as in 0.5.
    HostPowers,
}

impl Accounting {
    /// Whether [`run_short`] has the results of this method for a rule.
    pub fn allows_short_run(self, source: &str) -> bool {
        self == SHORT.accounting || !source.contains('^')
    }
}

/// The merged value, or `None` if the rule returned nothing.
pub type RuleResult = Result<Option<Value>, RuleFailure>;

/// Why a rule has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleFailure {
    /// The rule's error, or the limit that it reached.
    pub reason: String,
    /// Whether it reached a limit.
    pub is_limit: bool,
}

/// Checks that `source` is a valid rule.
///
/// # Errors
/// The compiler's message.
pub fn check_syntax(source: &str) -> Result<(), String> {
    if source.contains(keys::FUNCTION) {
        return Err(format!("the name `{}` is reserved", keys::FUNCTION));
    }
    Machine::new().check_syntax(source)
}

/// Runs a rule for the field at `path`.
///
/// # Errors
/// If the rule raises an error, reaches a limit, or returns something that is not JSON.
pub fn run(source: &str, path: &str, candidates: &[Candidate], accounting: Accounting) -> RuleResult {
    run_counting(source, path, candidates, accounting).0
}

/// The result of [`run`], and about how many steps it took.
pub fn run_counting(source: &str, path: &str, candidates: &[Candidate], accounting: Accounting) -> (RuleResult, usize) {
    if accounting.allows_short_run(source)
        && let Some(ended) = short(source, path, candidates)
    {
        return ended;
    }
    let (result, steps) = long(source, path, candidates, accounting);
    // A long run creates a sandbox, so it is expensive even if the rule takes few steps.
    (result, SHORT.steps + steps)
}

/// The result of [`run`], if it takes so little time that the caller need not leave its thread.
pub fn run_short(source: &str, path: &str, candidates: &[Candidate]) -> Option<RuleResult> {
    short(source, path, candidates).map(|(result, _)| result)
}

/// The result of [`run`], without the attempt of a short run. It takes from a millisecond to a few seconds.
///
/// # Errors
/// As for [`run`].
pub fn run_long(source: &str, path: &str, candidates: &[Candidate], accounting: Accounting) -> RuleResult {
    long(source, path, candidates, accounting).0
}

fn short(source: &str, path: &str, candidates: &[Candidate]) -> Option<(RuleResult, usize)> {
    let mut machine = MACHINE.take().unwrap_or_else(Machine::new);
    let result = machine.run(source, path, candidates, SHORT);
    let steps = SHORT.steps - machine.steps_left();
    let has_ended = !result.as_ref().is_err_and(|failure| failure.is_limit);
    if machine.prepare_for_reuse() {
        MACHINE.set(Some(machine));
    }
    has_ended.then_some((result, steps))
}

fn long(source: &str, path: &str, candidates: &[Candidate], accounting: Accounting) -> (RuleResult, usize) {
    let mut machine = Machine::new();
    let result = machine.run(source, path, candidates, Limits { accounting, ..LONG });
    (result, LONG.steps - machine.steps_left())
}
