//! The restart check.
//!
//! Raft assumes that a voter never forgets a vote or an entry, but a process cannot distinguish a restart from a start on
//! an old disk image. At each start a voter therefore:
//!
//! 1. stays out of Raft until all other voters have reported their term and their last entry;
//! 2. stores the greatest term plus one, which voids its old votes and deposes a leader that counts on its old entries;
//! 3. supports no candidate, itself included, whose last entry is below the greatest that was reported.
//!
//! Rejected: reports from a majority. The restored voter was itself part of the majority that had an entry.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::seeded_bug;
use polyarch_protocol::certification::VoterSet;
use polyarch_protocol::voter::Group;
use serde::{Deserialize, Serialize};

use crate::format;
use crate::journal::Contents;
use crate::types::{LogId, voter_set};

/// A member's Raft state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Identifies the member's process and its last invitation.
    pub(crate) nonce: u64,
    pub(crate) term: u64,
    #[serde(with = "format")]
    pub(crate) last: Option<LogId>,
    /// The newest configuration that the member knows.
    pub(crate) voters: VoterSet,
}

impl Report {
    pub(crate) fn of(contents: &Contents, group: &Group, nonce: u64) -> Self {
        let (header, logged) = (&contents.header, voter_set(&contents.membership()));
        Self {
            nonce,
            term: header.vote.map_or(0, |vote| vote.leader_id.term),
            last: contents.last_log_id().max(header.snapshot.as_ref().and_then(|snapshot| snapshot.log_id)),
            voters: if logged.version >= group.voters.version { logged } else { group.voters.clone() },
        }
    }
}

/// The reports that a voter has received since its start, including its own.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<u32, Report>);

impl Reports {
    pub(crate) fn insert(&mut self, server_id: u32, report: Report) {
        self.0.insert(server_id, report);
    }

    /// The members whose report is still needed.
    pub(crate) fn awaited(&self, group: &Group) -> BTreeSet<u32> {
        let known = self.0.values().map(|report| &report.voters).chain([&group.voters]);
        let nodes = known.max_by_key(|voters| voters.version).map(VoterSet::nodes).unwrap_or_default();
        // The image of a sole voter may be older than the other voters, and then only other members know of them.
        let asked = if nodes.len() > 1 { nodes } else { &nodes | &group.members };
        asked.into_iter().filter(|member| !self.0.contains_key(member) && !group.excused.contains(member)).collect()
    }

    /// The members that reported entries after `last`, without which this voter cannot be elected.
    pub(crate) fn ahead_of(&self, last: Option<LogId>, group: &Group) -> Vec<u32> {
        let ahead = self.0.iter().filter(|(member, report)| report.last > last && !group.excused.contains(member));
        ahead.map(|(member, _)| *member).collect()
    }

    /// A term in which this server has certainly not voted.
    pub(crate) fn unused_term(&self) -> u64 {
        self.0.values().map(|report| report.term).max().unwrap_or(0) + 1
    }

    /// The least last entry that a candidate must have.
    pub(crate) fn floor(&self, group: &Group) -> Option<LogId> {
        let counted = self.0.iter().filter(|(member, _)| !group.excused.contains(member));
        counted.filter_map(|(_, report)| report.last).max().filter(|_| !seeded_bug("restored-voter-votes-for-anyone"))
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;
    use polyarch_crdt::{Dot, Origin};

    use super::*;
    use crate::types::Types;

    fn report(term: u64, index: u64, voters: &[u32]) -> Report {
        let voters =
            VoterSet { version: Some((term, 1)), voters: voters.iter().copied().collect(), learners: [].into() };
        Report { nonce: 0, term, last: Some(log_id::<Types>(term, 1, index)), voters }
    }

    fn group(excused: &[u32]) -> Group {
        let (id, excused) = (Dot::new(Origin::new(1, 1), 1), excused.iter().copied().collect());
        Group { id, voters: VoterSet::default(), members: (1..=5).collect(), excused, can_lead: true }
    }

    #[test]
    fn all_voters_of_the_newest_reported_configuration_are_awaited() {
        let mut reports = Reports::default();
        reports.insert(1, report(2, 10, &[1, 2, 3]));
        assert_eq!(reports.awaited(&group(&[])), [2, 3].into());
        reports.insert(2, report(5, 40, &[1, 2, 4]));
        assert_eq!(reports.awaited(&group(&[])), [4].into());
        assert_eq!(reports.awaited(&group(&[4])), [].into());
    }

    #[test]
    fn a_sole_voter_awaits_all_members() {
        let mut reports = Reports::default();
        reports.insert(1, report(1, 1, &[1]));
        assert_eq!(reports.awaited(&group(&[5])), [2, 3, 4].into());
    }

    #[test]
    fn an_excuse_lowers_the_floor_and_not_the_term() {
        let mut reports = Reports::default();
        reports.insert(1, report(2, 10, &[1, 2]));
        reports.insert(2, report(5, 40, &[1, 2]));
        assert_eq!(reports.floor(&group(&[])), Some(log_id::<Types>(5, 1, 40)));
        assert_eq!(reports.floor(&group(&[2])), Some(log_id::<Types>(2, 1, 10)));
        assert_eq!(reports.unused_term(), 6);
        let own = Some(log_id::<Types>(2, 1, 10));
        assert_eq!((reports.ahead_of(own, &group(&[])), reports.ahead_of(own, &group(&[2]))), (vec![2], vec![]));
    }
}
