//! Lifetimes, and the rule by which one extends a concurrent one.
//!
//! A write that sets or removes a deadline makes a *statement*. It replaces the statements that its node had, and keeps
//! their times as its history. A lifetime extends a shorter one if it has a statement that the shorter one had not seen,
//! and that was made before the shorter one's deadline. (Rejected: the latest deadline always wins. A renewal would then
//! revive data that had expired long before.)

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Dot, Sibling};

/// The most statements that a history lists. Of older ones it keeps the earliest time, which can only make a lifetime
/// extend another that it should not. No value therefore expires early.
pub const STATEMENTS_MAX: usize = 8;
/// How far a time can be ahead of a node's wall clock without showing that a clock was wrong.
pub const CLOCK_OFFSET_MS_MAX: u64 = 500;

/// Which of a key's ended lifetimes lose their values when the key is written, given their number. The first two stay for a
/// member that has been away since the last sweep, and the last two for one that has only just gone.
pub fn dropped_lifetimes(count: usize) -> Range<usize> {
    if count > 4 { 2..count - 2 } else { 0..0 }
}

/// A deadline with the statements that led to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lifetime {
    /// In Unix milliseconds.
    pub deadline_ms: u64,
    /// The statements that led to the deadline.
    pub history: History,
}

/// The statements of an uninterrupted lifetime.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The newest statements, in order of time.
    statements: Vec<Statement>,
    /// The time of the earliest statement that is not listed. 0 stands for the unknown history of a 0.3 deadline.
    unlisted_since_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Statement {
    /// By the writer's wall clock, as deadlines are.
    at_ms: u64,
    /// Distinguishes the statements of one millisecond. It is the server id times 256, plus the lowest byte of the
    /// write's seq.
    tag: u32,
}

impl Lifetime {
    /// A lifetime that ends at `deadline_ms`.
    pub fn new(deadline_ms: u64, history: History) -> Self {
        Self { deadline_ms, history }
    }

    /// Whether this lifetime keeps `other`'s deadline from passing.
    pub fn extends(&self, other: &Self) -> bool {
        self.extends_by(other, |_| true)
    }

    /// Like [`Lifetime::extends`], but only the statements after a time count.
    pub(crate) fn extends_since(&self, other: &Self, since_ms: u64) -> bool {
        self.extends_by(other, |statement| statement.at_ms > since_ms)
    }

    fn extends_by(&self, other: &Self, counts: impl Fn(&Statement) -> bool) -> bool {
        // Release 0.4 dates a statement no earlier than a deadline that its writer found to be past.
        let follows_this = other.history.statements.last().is_some_and(|last| last.at_ms >= self.deadline_ms);
        if self.deadline_ms <= other.deadline_ms || follows_this {
            return false;
        }
        let History { statements, unlisted_since_ms } = &self.history;
        let has_common_past = statements.iter().any(|statement| other.history.statements.contains(statement));
        let is_seen = |statement: &Statement| {
            other.history.statements.contains(statement) || (has_common_past && other.history.has_dropped(statement))
        };
        let is_unlisted_in_time = unlisted_since_ms.is_some_and(|since_ms| since_ms < other.deadline_ms);
        let is_new = |statement: &Statement| counts(statement) && !is_seen(statement);
        if is_unlisted_in_time && statements.first().is_none_or(is_new) {
            return true;
        }
        statements.iter().any(|statement| statement.at_ms < other.deadline_ms && is_new(statement))
    }
}

impl History {
    /// The history of a deadline in the format of 0.3, which stores none. It extends every shorter concurrent lifetime.
    pub fn unknown(stored: &Sibling) -> Self {
        Self { unlisted_since_ms: Some(0), ..Self::default().with(stored.hlc.millis(), stored.dot) }
    }

    /// Adds the statement that the write set `dot` made.
    pub fn with(mut self, at_ms: u64, dot: Dot) -> Self {
        let statement = Statement { at_ms, tag: dot.origin.server_id << 8 | u32::from(dot.seq as u8) };
        if let Err(index) = self.statements.binary_search(&statement) {
            self.statements.insert(index, statement);
        }
        self
    }

    /// What a statement stores of the lifetimes that it replaces.
    pub fn continuing<'a>(replaced: impl IntoIterator<Item = &'a Lifetime>) -> Self {
        let mut statements = Vec::new();
        let mut unlisted = Vec::new();
        for Lifetime { history, .. } in replaced {
            statements.extend_from_slice(&history.statements);
            unlisted.extend(history.unlisted_since_ms.filter(|since_ms| *since_ms > 0));
        }
        statements.sort_unstable();
        statements.dedup();
        let excess = statements.len().saturating_sub(STATEMENTS_MAX - 1);
        unlisted.extend(statements.drain(..excess).map(|statement| statement.at_ms));
        Self { statements, unlisted_since_ms: unlisted.into_iter().min() }
    }

    /// Without the statements of a clock that was ahead. They would count as the newest, so that a concurrent extension
    /// would seem to be one of the older statements that the history no longer lists.
    #[must_use]
    pub fn until(mut self, now_ms: u64) -> Self {
        self.statements.retain(|statement| statement.at_ms <= now_ms.saturating_add(CLOCK_OFFSET_MS_MAX));
        self
    }

    /// Whether a statement is of the period that this history no longer lists.
    fn has_dropped(&self, statement: &Statement) -> bool {
        self.unlisted_since_ms.is_some_and(|since_ms| since_ms <= statement.at_ms)
            && self.statements.first().is_some_and(|oldest| statement < oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    /// The lifetime after a server has stated `deadline_ms` at each of the times.
    fn stated(before: &Lifetime, server_id: u32, times: impl IntoIterator<Item = u64>, deadline_ms: u64) -> Lifetime {
        times.into_iter().fold(before.clone(), |last, at_ms| {
            let dot = Dot::new(Origin::new(server_id, 1), at_ms);
            Lifetime { deadline_ms, history: History::continuing([&last]).with(at_ms, dot) }
        })
    }

    fn shared(statements: u64) -> Lifetime {
        stated(&Lifetime { deadline_ms: 0, history: History::default() }, 1, 1..=statements, 9_000)
    }

    #[test]
    fn only_a_statement_before_the_deadline_extends_it_however_long_the_common_history_is() {
        for common in [0, 1, 7, 50].map(shared) {
            let short = stated(&common, 1, [100, 101, 102], 200);
            assert!(stated(&common, 2, [199], 9_999).extends(&short));
            assert!(stated(&common, 2, [99, 500], 9_999).extends(&short));
            assert!(!stated(&common, 2, [200, 500], 9_999).extends(&short));
            assert!(!common.extends(&short));
        }
    }

    #[test]
    fn a_statement_that_is_dated_after_a_lifetime_is_not_extended_by_it() {
        let passed = stated(&shared(0), 1, [10], 300);
        assert!(!passed.extends(&Lifetime::new(60, History::default().with(300, Dot::new(Origin::new(2, 1), 1)))));
    }

    #[test]
    fn an_extension_in_time_counts_after_statements_of_a_clock_that_was_ahead() {
        let ahead = stated(&shared(0), 3, 50_000..50_008, 60_000);
        let corrected = |before: &Lifetime, server_id, at_ms, deadline_ms| {
            let history = History::continuing([before]).until(at_ms);
            stated(&Lifetime { deadline_ms: 0, history }, server_id, [at_ms], deadline_ms)
        };
        let short = corrected(&corrected(&ahead, 1, 90, 200), 1, 100, 200);
        assert!(corrected(&ahead, 2, 95, 9_000).extends(&short));
    }

    #[test]
    fn an_extension_in_time_counts_after_any_number_of_renewals() {
        let common = shared(3);
        let renewed = stated(&common, 2, (150..5_000).step_by(100), 9_999);
        assert_eq!(renewed.history.statements.len(), STATEMENTS_MAX);
        assert!(renewed.extends(&stated(&common, 1, [100], 200)));
    }
}
