//! The conditions under which this node rejects writes.

use polyarch_crdt::seeded_bug;
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::edit::Edit;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};

use super::clock::Clock;
use super::edits::Writer;
use crate::replica::faults::Faults;

/// Decides which kinds of write this node accepts at present.
pub(in crate::replica) struct Admission<'a> {
    pub(super) standing: Standing,
    pub(super) catalog: &'a Catalog,
    pub(super) faults: &'a Faults,
    pub(super) clock: &'a Clock,
    /// The addresses of the processes that have this node's server id, if there are several.
    pub(super) twins: Option<&'a [String]>,
}

/// What the other parts of the replica report about this node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standing {
    pub(super) server_id: u32,
    /// This member's status, including a reported removal.
    pub(super) status: Option<MemberStatus>,
    /// Whether a member has reported this node's removal.
    pub(super) is_reported_removed: bool,
    pub(super) is_loading: bool,
    /// Whether this node is a restricted site, and this replica its root.
    pub(super) only_follows: bool,
    /// Whether the disk is full and the storage has a reserve.
    pub(super) is_in_reserve: bool,
    pub(super) is_too_full_to_certify: bool,
}

impl Admission<'_> {
    pub(super) fn check_edits(&self, edits: &[Edit], expiries: &[KeyExpiry], writer: Writer) -> Result<(), Refusal> {
        if writer == Writer::Leader {
            // The disk of the member that received the request decides whether it may add data.
            self.check_certified_change(true)
        } else if edits.is_empty() && self.catalog.clocks().suspect.contains_key(&self.standing.server_id) {
            self.check_extension()
        } else {
            self.check_change(expiries.is_empty() && edits.iter().all(Edit::only_deletes))
        }
    }

    /// Whether this node may extend the deadlines that 0.8 has set by a wrong clock. A draining member must, before it goes down.
    pub(in crate::replica) fn check_extension(&self) -> Result<(), Refusal> {
        if self.standing.status == Some(MemberStatus::Draining) {
            self.check_administrable()
        } else {
            self.check_writable()
        }
    }

    /// Checks a commit without keys. A draining member accepts no writes, but can wait for its own to replicate.
    pub(super) fn check_empty_commit(&self, commit: &Commit) -> Result<(), Refusal> {
        if commit.concern.is_some() { self.check_present() } else { self.check_change(false) }
    }

    /// Checks what needs a single process: everything but plain writes of keys without an owner.
    pub(in crate::replica) fn check_sole_process(&self) -> Result<(), Refusal> {
        self.check_unrestricted()?;
        self.twins.map_or(Ok(()), |addresses| Err(Refusal::Twin { addresses: addresses.to_vec() }))
    }

    /// Checks a write that is not plain, such as the creation of a keyspace.
    pub(in crate::replica) fn check_writable(&self) -> Result<(), Refusal> {
        self.check_sole_process()?;
        self.check_change(false)
    }

    /// Whether this node may delete by itself, as the sweeper does.
    pub(in crate::replica) fn may_clean_up(&self) -> bool {
        self.check_sole_process().is_ok() && self.check_change(true).is_ok()
    }

    /// Checks a plain write. One that only deletes may use the reserve of a full disk.
    pub(in crate::replica) fn check_change(&self, only_deletes: bool) -> Result<(), Refusal> {
        self.check_unrestricted()?;
        let refusal = if only_deletes { self.deletes_refused() } else { self.writes_refused() };
        refusal.map_or(Ok(()), Err)
    }

    /// Like `check_change` for a certified keyspace, whose write sets arrive from the voter.
    pub(in crate::replica) fn check_certified_change(&self, only_deletes: bool) -> Result<(), Refusal> {
        self.check_sole_process()?;
        self.check_change(only_deletes && !self.standing.is_too_full_to_certify)?;
        self.clock.refusal().map_or(Ok(()), Err)
    }

    /// Whether this node can lead the voters. If every disk is full, certified deletes still need a leader.
    pub(in crate::replica) fn can_certify(&self) -> bool {
        self.check_certified_change(true).is_ok()
    }

    /// Whether this node may write to the system keyspace. A draining node may. A removed node may not, because no
    /// member would receive the write.
    pub(in crate::replica) fn check_administrable(&self) -> Result<(), Refusal> {
        self.check_sole_process()?;
        self.check_present()
    }

    fn check_unrestricted(&self) -> Result<(), Refusal> {
        if self.standing.only_follows { Err(Refusal::Restricted) } else { Ok(()) }
    }

    /// Whether this node may readmit itself and other hubs, whatever a site has claimed about it.
    pub(in crate::replica) fn check_reclaimable(&self) -> Result<(), Refusal> {
        let loading = self.standing.is_loading.then_some(Refusal::NotJoined);
        self.system_writes_refused().or(loading).map_or(Ok(()), Err)
    }

    /// Whether this node has the cluster's data, and may write system records.
    pub(in crate::replica) fn check_loaded(&self) -> Result<(), Refusal> {
        self.check_present()?;
        if self.standing.is_loading { Err(Refusal::NotJoined) } else { Ok(()) }
    }

    fn check_present(&self) -> Result<(), Refusal> {
        self.check_unrestricted()?;
        let removed = self.standing.status.filter(|status| *status == MemberStatus::Removed);
        self.system_writes_refused().or(removed.map(Refusal::MemberIs)).map_or(Ok(()), Err)
    }

    /// Whether this node may undo its own removal. That needs a cluster without other members, which would not receive
    /// the write and would continue to reject the node.
    pub(in crate::replica) fn check_rejoinable(&self) -> Result<(), Refusal> {
        let is_alone = self.catalog.present().into_iter().all(|id| id == self.standing.server_id);
        if is_alone && !self.standing.is_reported_removed {
            self.check_sole_process()?;
            self.system_writes_refused().map_or(Ok(()), Err)
        } else {
            self.check_administrable()
        }
    }

    /// The reason why client writes are rejected, if they are.
    pub(super) fn writes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.member_refusal()).or_else(|| self.disk_refusal())
    }

    /// The reason why even deletes are rejected, if they are.
    fn deletes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.member_refusal()).or_else(|| self.reserve_refusal())
    }

    /// The reason why all writes are rejected, including those to the system keyspace.
    fn system_writes_refused(&self) -> Option<Refusal> {
        self.node_refusal().or_else(|| self.reserve_refusal())
    }

    fn member_refusal(&self) -> Option<Refusal> {
        let refusing =
            self.standing.status.filter(|status| !status.takes_writes() && !seeded_bug("drained-takes-writes"));
        let loading = self.standing.is_loading.then_some(Refusal::NotJoined);
        refusing.map(Refusal::MemberIs).or(loading)
    }

    fn disk_refusal(&self) -> Option<Refusal> {
        self.faults.full_reason().map(|reason| Refusal::DiskFull { reason: reason.to_owned() })
    }

    /// With a reserve, only the append shows whether a write set fits.
    fn reserve_refusal(&self) -> Option<Refusal> {
        self.disk_refusal().filter(|_| !self.standing.is_in_reserve)
    }

    fn node_refusal(&self) -> Option<Refusal> {
        if let Some(reason) = self.faults.failure() {
            return Some(Refusal::WritesStopped(reason.to_owned()));
        }
        self.catalog.cluster_keys().sealing().is_none().then_some(Refusal::NotJoined)
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::commit::WriteConcern;

    use super::*;
    use crate::replica::write::fixture::Node;

    #[test]
    fn a_draining_member_rejects_writes_but_administers_and_waits_for_a_concern() {
        let mut node = Node::new(&[]);
        assert_eq!(node.admission().check_writable(), Ok(()));
        node.standing.status = Some(MemberStatus::Draining);
        let admission = node.admission();
        let draining = Err(Refusal::MemberIs(MemberStatus::Draining));
        assert_eq!(admission.check_change(true), draining);
        assert_eq!(admission.check_administrable(), Ok(()));
        let mut commit = Commit::default();
        assert_eq!(admission.check_empty_commit(&commit), draining);
        commit.concern = Some(WriteConcern::All);
        assert_eq!(admission.check_empty_commit(&commit), Ok(()));
    }

    #[test]
    fn a_full_disk_accepts_deletes_only_in_its_reserve() {
        let mut node = Node::new(&[]);
        node.faults.open_reserve("no space".to_owned(), 1);
        let full = Err(Refusal::DiskFull { reason: "no space".to_owned() });
        assert_eq!(node.admission().check_change(true), full);
        node.standing.is_in_reserve = true;
        assert_eq!(node.admission().check_change(true), Ok(()));
        assert_eq!(node.admission().check_change(false), full);
        assert!(node.admission().can_certify());
        node.standing.is_too_full_to_certify = true;
        assert!(!node.admission().can_certify());
    }

    #[test]
    fn a_full_disk_is_the_reason_only_if_there_is_no_other() {
        let mut node = Node::new(&[]);
        node.faults.open_reserve("no space".to_owned(), 1);
        node.standing.is_loading = true;
        assert_eq!(node.admission().writes_refused(), Some(Refusal::NotJoined));
    }

    #[test]
    fn one_of_two_processes_accepts_only_plain_writes() {
        let node = Node::new(&[]);
        let addresses = vec!["a:1".to_owned(), "b:1".to_owned()];
        let admission = Admission { twins: Some(&addresses), ..node.admission() };
        assert_eq!(admission.check_change(false), Ok(()));
        assert!(!admission.may_clean_up() && !admission.can_certify());
        for result in [admission.check_writable(), admission.check_administrable()] {
            assert_eq!(result, Err(Refusal::Twin { addresses: addresses.clone() }));
        }
    }

    #[test]
    fn a_removed_member_cannot_readmit_itself_while_there_are_others() {
        let mut node = Node::new(&[]);
        node.standing.status = Some(MemberStatus::Removed);
        assert_eq!(node.admission().check_rejoinable(), Err(Refusal::MemberIs(MemberStatus::Removed)));
    }
}
