//! The pacing of a voter's requests for the state of other members.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// When each member was last asked. A request is repeated without waiting for its timeout, because one that is sent before
/// the links are up is lost.
#[derive(Debug, Default)]
pub(crate) struct Inquiries(BTreeMap<u32, Instant>);

impl Inquiries {
    /// Whether to ask a member now, at most once per `interval`.
    pub(crate) fn take_turn(&mut self, member: u32, interval: Duration) -> bool {
        let is_due = self.0.get(&member).is_none_or(|asked| asked.elapsed() >= interval);
        if is_due {
            self.0.insert(member, Instant::now());
        }
        is_due
    }
}
