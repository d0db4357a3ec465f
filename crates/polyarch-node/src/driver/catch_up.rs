//! The wait of a starting node for the writes that it has missed.
//!
//! Until those arrive, clients would read old values, and would write over keys whose lifetime was renewed elsewhere. The
//! wait only delays readiness: the node serves every request that reaches it.

use std::time::Duration;

/// How long after its start a node waits for links. A site that is cut off opens after this time.
const LINK_WAIT: Duration = Duration::from_secs(5);
/// How long after its start a node waits for the writes of linked members.
const CATCH_UP_WAIT: Duration = Duration::from_secs(30);

/// Whether a node has caught up since its start. Later lag does not count, because it can affect all nodes together.
#[derive(Default)]
pub(super) struct CatchUp {
    is_over: bool,
}

impl CatchUp {
    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// The first link is not enough, because its member may have been stopped too.
    pub(super) fn update(&mut self, uptime: Duration, is_missing_a_member: bool, is_behind: impl FnOnce() -> bool) {
        let awaits_link = is_missing_a_member && uptime < LINK_WAIT;
        self.is_over = self.is_over || uptime >= CATCH_UP_WAIT || (!awaits_link && !is_behind());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is the uptime in seconds, whether a member is missing, and whether the node is behind.
    #[track_caller]
    fn assert_ends_at_last_step(steps: &[(u64, bool, bool)]) {
        let mut catch_up = CatchUp::default();
        for (index, &(seconds, is_missing_a_member, is_behind)) in steps.iter().enumerate() {
            catch_up.update(Duration::from_secs(seconds), is_missing_a_member, || is_behind);
            assert_eq!(catch_up.is_over(), index == steps.len() - 1, "at {seconds} s");
        }
        catch_up.update(Duration::ZERO, true, || true);
        assert!(catch_up.is_over());
    }

    #[test]
    fn the_only_member_does_not_wait() {
        assert_ends_at_last_step(&[(0, false, false)]);
    }

    #[test]
    fn the_wait_ends_as_soon_as_the_node_has_caught_up() {
        assert_ends_at_last_step(&[(0, true, false), (0, false, true), (0, false, false)]);
        assert_ends_at_last_step(&[(1, true, true), (20, true, true), (21, true, false)]);
    }

    #[test]
    fn a_missing_member_delays_the_node_briefly() {
        assert_ends_at_last_step(&[(0, true, false), (4, true, false), (5, true, false)]);
    }

    #[test]
    fn a_node_that_cannot_catch_up_stops_waiting() {
        assert_ends_at_last_step(&[(1, false, true), (29, false, true), (30, false, true)]);
    }
}
