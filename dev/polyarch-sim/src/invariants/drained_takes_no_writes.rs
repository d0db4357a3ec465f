//! A member that knows that it was drained or removed accepts no client writes.
//!
//! Source: an operator who drains a node waits until it has handed off all its data. Each write that it accepts
//! afterwards restarts that wait.

use polyarch_model::cluster::catalog::MemberStatus;

use super::{Checked, Violation};

/// The invariant's name.
pub const NAME: &str = "drained_takes_no_writes";

/// Checks a node that accepted a client's write. `status` is from its own member record, if it has one.
pub fn check(server_id: u32, status: Option<MemberStatus>) -> Checked {
    match status {
        Some(MemberStatus::Draining | MemberStatus::Down | MemberStatus::Removed) => {
            Err(Violation::new(NAME, format!("node {server_id} took a client's write, and its record says {status:?}")))
        }
        Some(MemberStatus::Active | MemberStatus::Joining) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_in_service_accept_writes() {
        assert_eq!(check(1, None), Ok(()));
        assert_eq!(check(1, Some(MemberStatus::Joining)), Ok(()));
        assert!(check(1, Some(MemberStatus::Draining)).is_err());
        assert!(check(1, Some(MemberStatus::Removed)).is_err());
    }
}
