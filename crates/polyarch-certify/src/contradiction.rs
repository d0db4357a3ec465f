//! The detection of a leader whose log contradicts what this voter knows to be committed.
//!
//! Raft rules that out, but a restore that the [restart check](crate::restart) misses does not. `openraft` would take the
//! two logs for equal, or panic.
//!
//! A voter is contradicted in these cases:
//!
//! - A current leader names a log id that cannot be in one log with the voter's last committed entry, or with a commit
//!   that an earlier leader has announced.
//! - Two voters lead in its term.
//! - Its replica receives a write set that had no effect in the voter's log.
//!
//! A contradicted voter empties its log once its replica has the committed write sets, and rejoins by the restart
//! check. Until it restarts, a voter also supports no candidate whose log ends before an announced commit.

use crate::messages::Request;
use crate::types::{LogId, Vote};

#[derive(Debug, Default)]
pub(crate) struct Contradiction {
    /// The greatest term of a leader's request. The stored vote can be behind the commit that such a request caused.
    term: u64,
    /// The last commit that a current leader has named. `openraft` applies up to it as soon as its log has a greater id.
    announced: Option<LogId>,
    is_found: bool,
}

impl Contradiction {
    pub(crate) fn is_found(&self) -> bool {
        self.is_found
    }

    /// An entry that every later leader must have, although this voter may not have it yet.
    pub(crate) fn announced(&self) -> Option<LogId> {
        self.announced
    }

    /// Compares a request with this voter's stored vote and its last committed entry.
    pub(crate) fn check(&mut self, request: &Request, own: Option<Vote>, committed: Option<LogId>) {
        let (vote, named, entries) = match request {
            Request::Append(append) => (append.vote, [append.prev_log_id, append.leader_commit], &append.entries[..]),
            Request::Snapshot(vote, summary) => (*vote, [summary.log_id, None], &[][..]),
            _ => return,
        };
        let term = vote.leader_id.term;
        self.term = self.term.max(term).max(own.map_or(0, |own| own.leader_id.term));
        // A deposed leader can have any entries.
        if term < self.term {
            return;
        }
        let is_second_leader = own.is_some_and(|own| own.committed && own.leader_id.term == term && own != vote);
        let known = [committed, self.announced];
        // In one log, the order of the log ids is that of their indexes.
        let is_misplaced = |id: LogId| known.iter().flatten().any(|held| id.cmp(held) != id.index.cmp(&held.index));
        let mut ids = named.into_iter().flatten().chain(entries.iter().map(|entry| entry.log_id));
        self.is_found |= is_second_leader || ids.any(is_misplaced);
        if let Request::Append(append) = request {
            self.announced = self.announced.max(append.leader_commit);
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::AppendEntriesRequest;
    use openraft::testing::log_id;

    use super::*;
    use crate::types::Types;

    /// Whether a heartbeat contradicts a follower of voter 1 in term 3, which has committed entry 10 of term 2.
    fn contradicts(term: u64, leader: u64, previous: (u64, u64)) -> bool {
        let vote = Vote::new_committed(term, leader);
        let prev_log_id = Some(log_id::<Types>(previous.0, 1, previous.1));
        let request = Request::Append(AppendEntriesRequest { vote, prev_log_id, entries: vec![], leader_commit: None });
        let mut contradiction = Contradiction::default();
        contradiction.check(&request, Some(Vote::new_committed(3, 1)), Some(log_id::<Types>(2, 1, 10)));
        contradiction.is_found()
    }

    #[test]
    fn a_current_leader_must_have_the_committed_entry() {
        for previous in [(1, 4), (2, 9), (2, 10), (2, 11), (4, 11)] {
            assert!(!contradicts(4, 2, previous), "{previous:?}");
        }
        for previous in [(3, 9), (3, 10), (1, 10), (1, 11)] {
            assert!(contradicts(4, 2, previous), "{previous:?}");
        }
    }

    #[test]
    fn a_later_leader_must_have_a_commit_that_this_voter_has_not_received() {
        let heartbeat = |term, index| {
            let last = Some(log_id::<Types>(term, 1, index));
            let vote = Vote::new_committed(term, 1);
            Request::Append(AppendEntriesRequest { vote, prev_log_id: last, entries: vec![], leader_commit: last })
        };
        for (index, is_found) in [(59, true), (60, true), (61, false)] {
            let mut contradiction = Contradiction::default();
            contradiction.check(&heartbeat(2, 60), None, None);
            assert_eq!(contradiction.announced(), Some(log_id::<Types>(2, 1, 60)));
            contradiction.check(&heartbeat(3, index), None, None);
            assert_eq!(contradiction.is_found(), is_found, "{index}");
        }
    }

    #[test]
    fn a_deposed_leader_contradicts_nothing() {
        assert!(!contradicts(1, 2, (1, 11)));
    }

    #[test]
    fn a_second_leader_of_a_term_is_a_contradiction() {
        assert!(!contradicts(3, 1, (2, 10)));
        assert!(contradicts(3, 2, (2, 10)));
    }
}
