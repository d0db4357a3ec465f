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

    /// Like `check_writable`, but a request that only deletes may use the reserve of a full disk.
    pub(in crate::replica) fn check_change(&self, only_deletes: bool) -> Result<(), Refusal> {
        let refusal = if only_deletes { self.deletes_refused() } else { self.writes_refused() };
        refusal.map_or(Ok(()), Err)
    }

    /// Like `check_change` for a certified keyspace, whose write sets arrive from the voter.
    pub(in crate::replica) fn check_certified_change(&self, only_deletes: bool) -> Result<(), Refusal> {
        self.check_change(only_deletes && !self.is_too_full_to_certify())
    }

    /// Whether this node can lead the voters. If every disk is full, certified deletes still need a leader.
    pub(in crate::replica) fn can_certify(&self) -> bool {
        self.check_certified_change(true).is_ok()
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

    /// The reason why client writes are rejected, if they are. It is a full disk only if there is no other reason.
    pub fn writes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.member_refusal()).or_else(|| self.disk_refusal())
    }

    /// The reason why even deletes are rejected, if they are.
    pub(in crate::replica) fn deletes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.member_refusal()).or_else(|| self.reserve_refusal())
    }

    /// The reason why all writes are rejected, including those to the system keyspace.
    fn system_writes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.reserve_refusal())
    }

    fn member_refusal(&self) -> Option<Refusal> {
        let refusing = self.own_status().filter(|status| !status.takes_writes() && !seeded_bug("drained-takes-writes"));
        let loading = self.is_loading().then_some(Refusal::NotJoined);
        refusing.map(Refusal::MemberIs).or(loading)
    }

    fn disk_refusal(&self) -> Option<Refusal> {
        self.faults.full_reason().map(|reason| Refusal::DiskFull { reason: reason.to_owned() })
    }

    /// With a reserve, only the append shows whether a write set fits.
    fn reserve_refusal(&self) -> Option<Refusal> {
        self.disk_refusal().filter(|_| !self.storage.has_reserve())
    }

    fn node_refusal(&self) -> Option<Refusal> {
        if let Some(reason) = self.faults.failure() {
            return Some(Refusal::WritesStopped(reason.to_owned()));
        }
        if let Some(addresses) = self.peers.own_twins().filter(|_| !seeded_bug("twins-take-writes")) {
            return Some(Refusal::Twin { addresses: addresses.to_vec() });
        }
        self.catalog
            .cluster_keys()
            .sealing()
            .is_none()
            .then_some(Refusal::NotJoined)
            .or_else(|| self.writes.clock_refusal())
    }
}
