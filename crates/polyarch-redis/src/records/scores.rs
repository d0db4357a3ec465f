//! Scores that `ZADD GT` and `ZADD LT` have written.
//!
//! Such a score has a *flag*: an empty sibling with the score's dot in the field `greatest` or `least`. A write that
//! supersedes the score also supersedes its flag. If all concurrent scores of an element have the same flag, they merge to the
//! greatest or the least one, and are no conflict. (Rejected: a byte after the score. Every reader of stored values would
//! have to remove it.)

use bytes::Bytes;
use polyarch_crdt::{Dot, Record, Sibling, lww};

use crate::records::draft::Draft;
use crate::records::part::Part;
use crate::types::sorted_set::score_of;

/// How concurrent scores merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScoreRule {
    /// The greatest wins.
    Greatest,
    /// The least wins.
    Least,
}

impl ScoreRule {
    /// Both rules.
    pub const ALL: [Self; 2] = [Self::Greatest, Self::Least];

    /// The rule that merges the scores of a record, if it has several and all have that rule's flag.
    #[inline]
    pub fn of(record: &Record) -> Option<Self> {
        let scores = record.unnamed();
        if scores.len() < 2 {
            return None;
        }
        Self::ALL.into_iter().find(|rule| scores.iter().all(|score| rule.is_flagged(record, score.dot)))
    }

    /// Whether the score with this dot has the rule's flag.
    pub fn is_flagged(self, record: &Record, dot: Dot) -> bool {
        Part::ScoreFlag(self).siblings(record).binary_search_by_key(&dot, |flag| flag.dot).is_ok()
    }

    /// The name under which `explain` shows the rule.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Greatest => "max",
            Self::Least => "min",
        }
    }

    fn winner(self, scores: &[Sibling]) -> Option<&Sibling> {
        let by_score = |one: &&Sibling, other: &&Sibling| score_of(&one.value).total_cmp(&score_of(&other.value));
        match self {
            Self::Greatest => scores.iter().max_by(by_score),
            Self::Least => scores.iter().min_by(by_score),
        }
    }
}

/// The string of a cell to which a read adds the increments: the best of scores that merge, or else the latest.
#[inline]
pub(crate) fn winning_string(record: &Record) -> Option<&Sibling> {
    match ScoreRule::of(record) {
        Some(rule) => rule.winner(record.unnamed()),
        None => lww(record.unnamed()),
    }
}

impl Draft {
    /// Flags the score that the transaction has just set.
    pub(crate) fn flag_score(&mut self, rule: ScoreRule) {
        self.put(Part::ScoreFlag(rule), Bytes::new());
    }

    /// An expired score keeps its flag, because a renewal can reveal it again.
    pub(super) fn remove_unused_flags(&mut self) {
        for part in ScoreRule::ALL.map(Part::ScoreFlag) {
            if self.has(part) {
                let scores = self.get(Part::Value).iter().chain(self.hidden_strings());
                let dots: Vec<Dot> = scores.map(|score| score.dot).collect();
                self.remove_if(part, |flag| !dots.contains(&flag.dot));
            }
        }
    }
}
