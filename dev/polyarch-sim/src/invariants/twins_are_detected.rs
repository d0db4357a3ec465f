//! Two running processes with one server id know that once other members have learned of both.
//!
//! Source: a cloned virtual machine, or a container that was started twice. Each copy accepts the writes of half the
//! clients, and operators inspect the wrong one.

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "twins_are_detected";

/// The time to detect a duplicate if messages are instant and no dead link delays it.
const DIALS_MS: u64 = 2_500;
/// The number of consecutive messages until both processes know.
const MESSAGES: u64 = 3;

/// How long a third member must be able to reach both processes without interruption to detect them. `slowest_ms` is
/// the maximum message delay, and `link_timeout_ms` the time for which a dead link counts as up.
pub fn found_within_ms(slowest_ms: u64, link_timeout_ms: u64) -> u64 {
    DIALS_MS + MESSAGES * slowest_ms + link_timeout_ms
}

/// Checks a duplicate process that accepted a client's write without the alarm. `in_reach_ms` is how long some member has been able to
/// reach both.
pub fn check(server_id: u32, in_reach_ms: u64, found_within_ms: u64) -> Checked {
    match in_reach_ms < found_within_ms {
        true => Ok(()),
        false => {
            let what = format!(
                "server {server_id} took a write without an alarm, {in_reach_ms} ms after others could hear of its twin"
            );
            Err(Violation::new(NAME, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_need_no_alarm_until_they_can_be_detected() {
        let within_ms = found_within_ms(100, 1_000);
        assert_eq!(check(1, within_ms - 1, within_ms), Ok(()));
        assert!(check(1, within_ms, within_ms).is_err());
        assert!(found_within_ms(1_500, 1_000) > within_ms);
    }
}
