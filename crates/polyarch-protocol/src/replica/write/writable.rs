//! The conditions under which this node rejects writes.

use polyarch_crdt::seeded_bug;

use crate::api::Refusal;
use crate::cluster::catalog::MemberStatus;
use crate::replica::Replica;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn check_writable(&self) -> Result<(), Refusal> {
        self.writes_refused().map_or(Ok(()), Err)
    }

    /// Whether this node may write to the system keyspace. A draining node may. A removed node may not, because no
    /// member would receive the write.
    pub(in crate::replica) fn check_administrable(&self) -> Result<(), Refusal> {
        let removed = self.own_status().filter(|status| *status == MemberStatus::Removed);
        self.system_writes_refused().or(removed.map(Refusal::MemberIs)).map_or(Ok(()), Err)
    }

    /// Whether this node may undo its own removal. That needs a cluster without other members, which would not receive
    /// the write and would continue to reject the node.
    pub(in crate::replica) fn check_rejoinable(&self) -> Result<(), Refusal> {
        let is_alone = self.catalog.present().into_iter().all(|id| id == self.config.server_id);
        if is_alone && self.membership.removal_reported_by().is_none() {
            self.system_writes_refused().map_or(Ok(()), Err)
        } else {
            self.check_administrable()
        }
    }

    /// The reason why client writes are rejected, if they are.
    pub fn writes_refused(&self) -> Option<Refusal> {
        let refusing = self.own_status().filter(|status| !status.takes_writes() && !seeded_bug("drained-takes-writes"));
        let loading = self.is_loading().then_some(Refusal::NotJoined);
        self.system_writes_refused().or(refusing.map(Refusal::MemberIs)).or(loading)
    }

    /// The reason why all writes are rejected, including those to the system keyspace.
    fn system_writes_refused(&self) -> Option<Refusal> {
        if let Some(reason) = self.faults.failure() {
            return Some(Refusal::WritesStopped(reason.to_owned()));
        }
        if let Some(addresses) = self.peers.own_twins().filter(|_| !seeded_bug("twins-take-writes")) {
            return Some(Refusal::Twin { addresses: addresses.to_vec() });
        }
        if let Some(reason) = self.faults.full_reason() {
            return Some(Refusal::DiskFull { reason: reason.to_owned() });
        }
        self.catalog
            .cluster_keys()
            .sealing()
            .is_none()
            .then_some(Refusal::NotJoined)
            .or_else(|| self.writes.clock_refusal())
    }
}
