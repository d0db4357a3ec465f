//! The restart check.
//!
//! Raft assumes that a voter never forgets a vote or an entry, which a start on an old disk image violates. A voter that
//! *may have been restored* therefore:
//!
//! 1. stays out of Raft until all other voters have reported their term and their last entry;
//! 2. stores the greatest term plus one, which voids its old votes and deposes a leader that counts on its old entries;
//! 3. supports no candidate, itself included, whose last entry is below the greatest that was reported.
//!
//! A voter against which there is no [evidence](crate::evidence) needs only a majority, and starts no new term. Members can
//! lose their newest evidence in a crash, so it still applies step 3 for a limited time.
//!
//! That time is 16 heartbeats. Further rules:
//!
//! - While there is no leader, the voter renews the reports that are ahead of its log, because uncommitted entries can
//!   vanish with a restored disk.
//! - Removed and excused members are skipped, and a learner reports only its snapshot.
//! - A sole voter asks all members, because its image can be older than the other voters.
//! - With `restart_check = "all-members"`, every start takes the three steps.
//! - With `restart_check = "trust-disk"`, a voter whose log has once reached the entry of step 3 skips the check.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use polyarch_crdt::seeded_bug;
use polyarch_model::api::voter::Group;
use polyarch_model::cluster::certification::VoterSet;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::format;
use crate::journal::Contents;
use crate::types::{LogId, voter_set};

/// How many times longer a sole voter waits for the other members.
const SOLE_VOTER_FACTOR: u32 = 5;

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
    /// A member that does not vote reports only its snapshot. No commit depends on its other entries, and if no voter has
    /// them, no candidate could reach the floor.
    pub(crate) fn of(server_id: u32, contents: &Contents, group: &Group, nonce: u64) -> Self {
        let membership = contents.membership();
        let logged = voter_set(&membership);
        let votes = membership.voter_ids().any(|voter| voter == u64::from(server_id));
        let compacted = contents.header.snapshot.as_ref().and_then(|snapshot| snapshot.log_id);
        Self {
            nonce,
            term: contents.term(),
            last: if votes { contents.last_known() } else { compacted },
            voters: if logged.version >= group.voters.version { logged } else { group.voters.clone() },
        }
    }
}

/// The reports that a voter has received since its start, including its own.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    reports: BTreeMap<u32, Report>,
    /// Since when a majority of the voters has reported.
    majority_since: Option<Instant>,
    /// When the floor ceases to apply. `None` if the voter may have been restored.
    expires: Option<Instant>,
}

impl Reports {
    pub(crate) fn insert(&mut self, server_id: u32, report: Report) {
        self.reports.insert(server_id, report);
    }

    fn newest_voters<'a>(&'a self, group: &'a Group) -> &'a VoterSet {
        let known = self.reports.values().map(|report| &report.voters).chain([&group.voters]);
        known.max_by_key(|voters| voters.version).unwrap_or(&group.voters)
    }

    /// Whether a majority has reported, and the other voters have had `grace` to do so too.
    pub(crate) fn has_majority(&mut self, group: &Group, grace: Duration) -> bool {
        let voters = &self.newest_voters(group).voters;
        // A sole voter is a majority before any link is up.
        let grace = if voters.len() == 1 { grace * SOLE_VOTER_FACTOR } else { grace };
        let reported = voters.iter().filter(|voter| self.reports.contains_key(voter)).count();
        if 2 * reported <= voters.len() || seeded_bug("restarted-voter-awaits-all") {
            self.majority_since = None;
            return false;
        }
        self.majority_since.get_or_insert_with(Instant::now).elapsed() >= grace
    }

    /// Limits the floor in time. It can name uncommitted entries of a voter that has stopped since.
    pub(crate) fn expire_after(&mut self, duration: Duration) {
        self.expires = Some(Instant::now() + duration);
    }

    /// Whether the floor no longer restricts a voter whose last entry is `last`.
    pub(crate) fn are_met(&self, last: Option<LogId>, group: &Group) -> bool {
        last >= self.floor(group) || self.expires.is_some_and(|expires| Instant::now() >= expires)
    }

    /// The members that have not reported.
    pub(crate) fn awaited(&self, group: &Group) -> BTreeSet<u32> {
        let nodes = self.newest_voters(group).nodes();
        // The image of a sole voter may be older than the other voters, and then only other members know of them.
        let asked = if nodes.len() > 1 { nodes } else { &nodes | &group.members };
        asked
            .into_iter()
            .filter(|member| !self.reports.contains_key(member) && !group.excused.contains(member))
            .collect()
    }

    /// The members that reported entries after `last`, without which this voter cannot be elected.
    pub(crate) fn ahead_of(&self, last: Option<LogId>, group: &Group) -> Vec<u32> {
        let ahead =
            self.reports.iter().filter(|(member, report)| report.last > last && !group.excused.contains(member));
        ahead.map(|(member, _)| *member).collect()
    }

    /// The greatest term in which this server can have voted for a member that has reported.
    pub(crate) fn term(&self) -> u64 {
        self.reports.values().map(|report| report.term).max().unwrap_or(0)
    }

    /// The least last entry that a candidate must have.
    pub(crate) fn floor(&self, group: &Group) -> Option<LogId> {
        let counted = self.reports.iter().filter(|(member, _)| !group.excused.contains(member));
        counted.filter_map(|(_, report)| report.last).max().filter(|_| !seeded_bug("restored-voter-votes-for-anyone"))
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;
    use openraft::{EntryPayload, Membership};
    use polyarch_crdt::{Dot, Origin};

    use super::*;
    use crate::types::{Entry, Types};

    fn report(term: u64, index: u64, voters: &[u32]) -> Report {
        let voters =
            VoterSet { version: Some((term, 1)), voters: voters.iter().copied().collect(), learners: [].into() };
        Report { nonce: 0, term, last: Some(log_id::<Types>(term, 1, index)), voters }
    }

    fn group(excused: &[u32]) -> Group {
        let (id, excused) = (Dot::new(Origin::new(1, 1), 1), excused.iter().copied().collect());
        Group {
            id,
            voters: VoterSet::default(),
            members: (1..=5).collect(),
            excused,
            unreachable: BTreeSet::new(),
            can_lead: true,
            restore_witness: None,
        }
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

    #[tokio::test(start_paused = true)]
    async fn a_majority_counts_once_the_others_have_had_time_to_report() {
        let grace = Duration::from_secs(1);
        let mut reports = Reports::default();
        reports.insert(1, report(2, 10, &[1, 2, 3]));
        reports.insert(4, report(2, 10, &[1, 2, 3]));
        assert!(!reports.has_majority(&group(&[]), Duration::ZERO));
        reports.insert(2, report(2, 10, &[1, 2, 3]));
        assert!(!reports.has_majority(&group(&[]), grace));
        tokio::time::advance(grace).await;
        assert!(reports.has_majority(&group(&[]), grace));
    }

    #[test]
    fn the_entries_of_a_learner_set_no_floor_unless_it_votes_in_joint_consensus() {
        let last_of_3 = |voters: Vec<BTreeSet<u64>>| {
            let payload = EntryPayload::Membership(Membership::new_with_defaults(voters, [3]));
            let entries = [(5, Entry { log_id: log_id::<Types>(2, 1, 5), payload })].into();
            Report::of(3, &Contents { entries, ..Contents::default() }, &group(&[]), 0).last
        };
        assert_eq!(last_of_3(vec![[1, 2].into()]), None);
        assert_eq!(last_of_3(vec![[1, 2].into(), [1, 3].into()]), Some(log_id::<Types>(2, 1, 5)));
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
        assert_eq!(reports.term(), 5);
        let own = Some(log_id::<Types>(2, 1, 10));
        assert_eq!((reports.ahead_of(own, &group(&[])), reports.ahead_of(own, &group(&[2]))), (vec![2], vec![]));
    }
}
