//! Runs merge rules in Lua for reads, so that a slow rule delays no other request.
//!
//! A short run takes less time than a switch of threads. A long run leaves the network thread, and each rule has one at a
//! time, so that a runaway rule occupies at most one core. None of this changes a result.
//!
//! A call first runs on the reading thread with small limits, in a Lua state that is reused. If it exceeds those
//! limits, it runs again in a new state. The node remembers the inputs of the long runs that fail, and a page of a scan
//! ends after 100 ms of long runs.

use std::any::Any;
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use polyarch_crdt::document;
use polyarch_crdt::merge::Candidate;
use polyarch_lua::rule::{self, RuleFailure, RuleResult};

use crate::tasks::long_work::wait_in_place;

/// The most failures that are remembered.
const FAILURES_MAX: usize = 4_096;
/// The time that one page of a scan can spend on rules that need more than a short run.
const PAGE_TIME_MAX: Duration = Duration::from_millis(100);

thread_local! {
    /// The time that this thread has spent on such rules.
    static SLOW_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The permit of the scan that this thread runs.
    static SCAN_PERMIT: Cell<Option<Box<dyn Any>>> = const { Cell::new(None) };
}

/// Holds a scan's permit until it is dropped, or until its thread starts a long run. Reads of other keys need the permits.
pub(crate) struct ScanPermit(());

impl ScanPermit {
    /// Only for a blocking thread, which runs one scan at a time.
    pub(crate) fn hold(permit: impl Any) -> Self {
        SCAN_PERMIT.set(Some(Box::new(permit)));
        Self(())
    }
}

impl Drop for ScanPermit {
    fn drop(&mut self) {
        SCAN_PERMIT.set(None);
    }
}

/// The long runs of a node's rules.
#[derive(Default)]
pub(super) struct LuaRules {
    /// The lock of each rule that has a long run, by its source.
    turns: Mutex<HashMap<String, Weak<Mutex<()>>>>,
    /// Long runs that failed, by the hash of their input. A runaway rule would otherwise slow every read of its key.
    failures: Mutex<HashMap<blake3::Hash, RuleFailure>>,
}

impl LuaRules {
    pub(super) fn run(&self, source: &str, path: &str, candidates: &[Candidate]) -> RuleResult {
        let started = Instant::now();
        rule::run_short(source, path, candidates).unwrap_or_else(|| {
            let result = wait_in_place(|| self.run_long(source, path, candidates));
            SLOW_TIME.set(SLOW_TIME.get() + started.elapsed());
            result
        })
    }

    fn run_long(&self, source: &str, path: &str, candidates: &[Candidate]) -> RuleResult {
        let input = hash_of(source, path, candidates);
        let recall = || self.failures.lock().get(&input).cloned().map_or(Ok(()), Err);
        recall()?;
        SCAN_PERMIT.set(None);
        let turn = self.turn_of(source);
        let _turn = turn.lock();
        // The run before may have had the same input.
        recall()?;
        rule::run_long(source, path, candidates).inspect_err(|failure| {
            let mut failures = self.failures.lock();
            if failures.len() >= FAILURES_MAX {
                failures.clear();
            }
            failures.insert(input, failure.clone());
        })
    }

    fn turn_of(&self, source: &str) -> Arc<Mutex<()>> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(source).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(source.to_owned(), Arc::downgrade(&turn));
        turn
    }
}

/// Ends a page of a scan early if its rules are slow, so that its client does not time out.
pub(crate) struct RuleBudget {
    slow_time_at_start: Duration,
}

impl RuleBudget {
    /// The budget of a page that the calling thread renders.
    pub(crate) fn start() -> Self {
        Self { slow_time_at_start: SLOW_TIME.get() }
    }

    pub(crate) fn is_spent(&self) -> bool {
        SLOW_TIME.get().saturating_sub(self.slow_time_at_start) >= PAGE_TIME_MAX
    }
}

fn hash_of(source: &str, path: &str, candidates: &[Candidate]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    let mut add = |part: &[u8]| _ = hasher.update(&part.len().to_le_bytes()).update(part);
    add(source.as_bytes());
    add(path.as_bytes());
    for Candidate { value, dot, hlc } in candidates {
        add(format!("{dot} {hlc}").as_bytes());
        add(&document::text(value));
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::merge::law::candidates;
    use serde_json::json;

    use super::*;

    /// Loops as often as the second value says.
    const COUNTING: &str = "for _ = 1, candidates[2].value do end return candidates[2]";

    #[test]
    fn a_long_run_delays_no_short_run_no_other_rule_and_no_known_failure() {
        let rules = LuaRules::default();
        let run = |source: &str, loops: u64| rules.run(source, "/a", &candidates([&json!(0), &json!(loops)]));
        let failure = run(COUNTING, 1 << 40).unwrap_err();
        assert!(failure.is_limit, "{failure:?}");

        let turn = rules.turn_of(COUNTING);
        let _running = turn.lock();
        assert_eq!(run(COUNTING, 5), Ok(Some(json!(5))));
        assert_eq!(run(&format!("{COUNTING} -- another rule"), 100_000), Ok(Some(json!(100_000))));
        assert_eq!(run(COUNTING, 1 << 40), Err(failure));
    }

    #[test]
    fn a_scan_releases_its_permit_for_a_long_run() {
        let rules = LuaRules::default();
        let run = |loops: u64| rules.run(COUNTING, "/a", &candidates([&json!(0), &json!(loops)]));
        let permits = Arc::new(tokio::sync::Semaphore::new(1));
        let hold = || ScanPermit::hold(permits.clone().try_acquire_owned().unwrap());
        drop(hold());
        let _permit = hold();
        assert_eq!((run(5).is_ok(), permits.available_permits()), (true, 0));
        assert_eq!((run(100_000).is_ok(), permits.available_permits()), (true, 1));
    }

    #[test]
    fn a_failure_is_remembered_only_for_its_own_input() {
        let rules = LuaRules::default();
        let run = |loops: u64| rules.run(COUNTING, "/a", &candidates([&json!(0), &json!(loops)]));
        assert!(run(1 << 40).is_err());
        assert_eq!(run(100_000), Ok(Some(json!(100_000))));
    }

    #[test]
    fn only_long_runs_spend_the_budget_of_a_page() {
        let rules = LuaRules::default();
        let run = |loops: u64| rules.run(COUNTING, "/a", &candidates([&json!(0), &json!(loops)]));
        let budget = RuleBudget::start();
        assert!((0..1_000).all(|loops| run(loops + 1).is_ok() && !budget.is_spent()));
        assert!((0..1_000).any(|more| run((1 << 40) + more).is_err() && budget.is_spent()));
        assert!(!RuleBudget::start().is_spent());
    }
}
