//! How many of this node's write sets another member has. Without links, only the node itself adds write sets, so one
//! number shows how many are unsent.

use polyarch_crdt::AppliedSet;

use super::Peers;
use super::progress::missing;
use super::sessions::PeerSession;

impl Peers {
    pub(in crate::replica) fn delivered(&self, applied: &AppliedSet) -> u64 {
        self.established().map(|(_, session)| shared(session, applied)).fold(self.delivered, u64::max)
    }

    pub(in crate::replica) fn restore_delivered(&mut self, delivered: u64, applied: &AppliedSet) {
        self.delivered = delivered.min(total(applied));
    }

    /// The write sets that no member has reported, unless a link has a report of its own.
    pub(in crate::replica) fn unreported(&self, applied: &AppliedSet) -> u64 {
        if self.established().any(|(_, session)| session.heartbeat.is_some()) {
            return 0;
        }
        total(applied).saturating_sub(self.delivered)
    }
}

pub(super) fn shared(session: &PeerSession, applied: &AppliedSet) -> u64 {
    session.heartbeat.as_ref().map_or(0, |theirs| total(applied).saturating_sub(missing(&theirs.applied, applied)))
}

fn total(applied: &AppliedSet) -> u64 {
    missing(&AppliedSet::default(), applied)
}
