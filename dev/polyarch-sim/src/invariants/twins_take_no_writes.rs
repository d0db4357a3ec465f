//! Two living processes with one server id take no writes once others have heard of both.
//!
//! Source: a virtual machine that was cloned, or a container that was started twice: both take the writes of half
//! the clients, and each operator looks at the other one.

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "twins_take_no_writes";

/// How long it takes until they are found where messages take no time and no dead link is in the way.
const DIALS_MS: u64 = 2_500;
/// So many messages follow on each other until both know.
const MESSAGES: u64 = 3;

/// How long some third member must have been able to talk with both, without interruption, until they are found.
/// `slowest_ms`: how long a message may take; `patience_ms`: how long a dead link is taken for a living one.
pub fn found_within_ms(slowest_ms: u64, patience_ms: u64) -> u64 {
    DIALS_MS + MESSAGES * slowest_ms + patience_ms
}

/// One of two twins took a client's write. `in_reach_ms`: for how long some member could have heard of both.
pub fn check(server_id: u32, in_reach_ms: u64, found_within_ms: u64) -> Checked {
    match in_reach_ms < found_within_ms {
        true => Ok(()),
        false => {
            let what = format!("server {server_id} took a write, {in_reach_ms} ms after others could hear of its twin");
            Err(Violation::new(NAME, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_have_as_long_as_it_takes_to_find_them() {
        let within_ms = found_within_ms(100, 1_000);
        assert_eq!(check(1, within_ms - 1, within_ms), Ok(()));
        assert!(check(1, within_ms, within_ms).is_err());
        assert!(found_within_ms(1_500, 1_000) > within_ms);
    }
}
