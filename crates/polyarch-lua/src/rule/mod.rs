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

use machine::{Limits, Machine};
use polyarch_crdt::merge::Candidate;
use serde_json::Value;

const SHORT: Limits = Limits { steps: 20_000, bytes: 128 << 10 };
const LONG: Limits = Limits { steps: 5_000_000, bytes: 32 << 20 };

thread_local! {
    static MACHINE: Cell<Option<Machine>> = const { Cell::new(None) };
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
pub fn run(source: &str, path: &str, candidates: &[Candidate]) -> RuleResult {
    run_counting(source, path, candidates).0
}

/// The result of [`run`], and about how many steps it took.
pub fn run_counting(source: &str, path: &str, candidates: &[Candidate]) -> (RuleResult, usize) {
    if let Some(ended) = short(source, path, candidates) {
        return ended;
    }
    let (result, steps) = long(source, path, candidates);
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
pub fn run_long(source: &str, path: &str, candidates: &[Candidate]) -> RuleResult {
    long(source, path, candidates).0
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

fn long(source: &str, path: &str, candidates: &[Candidate]) -> (RuleResult, usize) {
    let mut machine = Machine::new();
    let result = machine.run(source, path, candidates, LONG);
    (result, LONG.steps - machine.steps_left())
}
