//! What this voter has seen of the others' disks, and which of them have accepted its own.
//!
//! A voter that has merely restarted finds its disk at least as far as any member has seen it. A disk that is behind was
//! restored. Until a member has reported its evidence, the voter exchanges no other message with it. The member's evidence
//! therefore concerns earlier processes only, and arrives before the member can rely on the voter.
//!
//! A voter's *position* is its term, and the index of its last entry if that entry is of the same term. A position only
//! grows. Votes and acknowledgements are evidence, and followers ask each other once per heartbeat while they may
//! differ. Changed evidence is written to the Raft log at most once per heartbeat.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::seeded_bug;
use serde::{Deserialize, Serialize};

use crate::types::LogId;

/// How far a voter's disk is. It only grows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) term: u64,
    /// The index of the last entry, if that is of `term`. A leader can truncate entries of earlier terms, and never counts
    /// them for a commit.
    index: Option<u64>,
}

impl Position {
    pub(crate) fn new(term: u64, last: Option<LogId>) -> Self {
        Self { term, index: last.filter(|last| last.leader_id.term == term).map(|last| last.index) }
    }
}

/// The greatest position at which each member was seen.
pub(crate) type Seen = BTreeMap<u32, Position>;

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    seen: Seen,
    /// `None` unless this voter relies on its disk.
    claim: Option<Claim>,
}

#[derive(Debug)]
struct Claim {
    /// The position at the start.
    position: Position,
    /// The members that have not seen a greater one.
    accepted_by: BTreeSet<u32>,
}

impl Evidence {
    /// Records that a member has `position` on disk.
    pub(crate) fn note(&mut self, member: u32, position: Position) {
        let held = self.seen.entry(member).or_default();
        *held = position.max(*held);
    }

    pub(crate) fn seen(&self) -> &Seen {
        &self.seen
    }

    pub(crate) fn of(&self, member: u32) -> Position {
        self.seen.get(&member).copied().unwrap_or_default()
    }

    /// Claims that this voter was never further than `position`, or withdraws the claim.
    pub(crate) fn claim(&mut self, position: Option<Position>) {
        self.claim = position.map(|position| Claim { position, accepted_by: BTreeSet::new() });
    }

    pub(crate) fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// Whether Raft's messages may be exchanged with a member.
    pub(crate) fn admits(&self, member: u32) -> bool {
        self.claim.as_ref().is_none_or(|claim| claim.accepted_by.contains(&member))
    }

    /// Compares the claim with what a member has seen of this voter. Returns true if that refutes the claim.
    pub(crate) fn is_refuted_by(&mut self, member: u32, seen: Position) -> bool {
        let Some(claim) = self.claim.as_mut().filter(|claim| !claim.accepted_by.contains(&member)) else {
            return false;
        };
        if seen > claim.position && !seeded_bug("restore-evidence-ignored") {
            return true;
        }
        claim.accepted_by.insert(member);
        false
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;

    use super::*;
    use crate::types::Types;

    fn position(term: u64, last_term: u64, index: u64) -> Position {
        Position::new(term, Some(log_id::<Types>(last_term, 1, index)))
    }

    #[test]
    fn the_truncation_of_older_entries_does_not_lower_a_position() {
        assert_eq!(position(4, 2, 50), position(4, 1, 40));
        assert!(position(3, 3, 90) < position(4, 2, 50));
        assert!(position(4, 2, 50) < position(4, 4, 41));
    }

    #[test]
    fn a_delayed_message_does_not_lower_the_evidence() {
        let mut evidence = Evidence::default();
        evidence.note(2, position(4, 4, 41));
        evidence.note(2, position(4, 4, 40));
        assert_eq!(evidence.of(2), position(4, 4, 41));
    }

    #[test]
    fn only_the_first_response_of_a_member_can_refute_a_claim() {
        let mut evidence = Evidence::default();
        evidence.claim(Some(position(4, 4, 40)));
        assert!(!evidence.admits(2));
        assert!(!evidence.is_refuted_by(2, position(4, 4, 40)));
        assert!(evidence.admits(2));
        // Member 2 has seen this process since.
        assert!(!evidence.is_refuted_by(2, position(4, 4, 50)));
        assert!(evidence.is_refuted_by(3, position(4, 4, 41)));
        assert!(!evidence.admits(3));
    }
}
