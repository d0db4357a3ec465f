//! The invariants, one per file, each named after its statement.
//!
//! **Architecture Invariant:** no invariant takes its expectations from the code under test. Invariants know only the
//! promises, the clients' intended writes, and the observed results.

pub mod acked_is_durable;
pub mod applied_once_and_in_order;
pub mod base_is_applied;
pub mod believed_was_had;
pub mod causal_order;
pub mod context_matches_values;
pub mod converges;
pub mod drained_hands_over;
pub mod drained_takes_no_writes;
pub mod equal_applied_sets_equal_digests;
pub mod full_disk_is_survived;
pub mod gtid_never_two_payloads;
pub mod interval_loses_a_suffix;
pub mod ledger_tells_each_conflict;
pub mod link_carries_once;
pub mod links_are_as_planned;
pub mod log_stays_while_a_member_lacks_it;
pub mod lost_own_is_told;
pub mod lww_winner_is_greatest;
pub mod members_come_back;
pub mod no_alarm_without_cause;
pub mod no_lost_sibling;
pub mod no_resurrection;
pub mod node_always_starts;
pub mod nothing_leaves_before_durable;
pub mod own_stamps_rise;
pub mod pinned_log_stays;
pub mod register_shows_unsuperseded;
pub mod removed_is_not_heard;
pub mod repair_keeps_what_is_whole;
pub mod replays_exactly;
pub mod salvage_is_applied;
pub mod session_never_goes_back;
pub mod snapshots_are_needed;
pub mod snapshots_can_be_joined;
pub mod sound_sites_keep_working;
pub mod stamps_follow_causality;
pub mod supersedes_what_was_shown;
pub mod traffic_is_proportional;
pub mod twins_are_detected;
pub mod writes_wait_for_nobody;

/// The result of a check.
pub type Checked = Result<(), Violation>;

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{invariant}: {what}")]
pub struct Violation {
    /// The invariant's name, which is its file's.
    pub invariant: &'static str,
    /// A description of what was observed.
    pub what: String,
}

impl Violation {
    /// A violation of `invariant`.
    pub fn new(invariant: &'static str, what: impl Into<String>) -> Self {
        Self { invariant, what: what.into() }
    }
}

/// Returns a violation of `invariant` unless `holds`.
pub(crate) fn require(invariant: &'static str, holds: bool, what: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(Violation::new(invariant, what())) }
}
