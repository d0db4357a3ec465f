//! Members and their links.

use polyarch_crdt::Origin;
use polyarch_model::api::admin::Command;
use polyarch_model::api::{Admin, Response, Written};
use polyarch_model::cluster::catalog::MemberChange;
use polyarch_model::cluster::topology::Topology;

use crate::address::NodeAddress;
use crate::batch::written;
use crate::client::{Client, done};
use crate::error::Error;

/// # Operations: members and links
impl Client {
    /// Makes the timestamps of the connected node start again from its clock, which ends the alarm `own-stamps-ahead`.
    /// Correct the clock first. Nothing is written if they are not ahead. Needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::put`]. Without `force`, every member must be reachable.
    pub async fn reset_timestamps(&self, force: bool) -> Result<Written, Error> {
        self.administer(Command::ResetTimestamps { force }, written).await
    }

    /// Sets the replication topology of the cluster. Each member applies it when it receives the change.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::Topology`](crate::Refusal::Topology) if the topology is invalid for the current members.
    pub async fn set_topology(&self, topology: &Topology) -> Result<Written, Error> {
        self.call(Admin::SetTopology(topology.clone()), written).await
    }

    /// Drains, removes or readmits a member. The call returns once the change is written. [`Client::status`] shows the
    /// progress.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::MemberChange`](crate::Refusal::MemberChange) if the member's status does not allow the change.
    pub async fn change_member(&self, server_id: u32, change: MemberChange) -> Result<Written, Error> {
        self.call(Admin::ChangeMember { server_id, change }, written).await
    }

    /// Disconnects `node` from the member `server_id` until the link is healed or the node restarts.
    ///
    /// The other member can still dial. Cut the link at both ends for a full partition.
    ///
    /// # Errors
    /// As [`Client::get`]. The call is safe to repeat.
    pub async fn cut_link(&self, node: &NodeAddress, server_id: u32) -> Result<(), Error> {
        self.only(node).call(Admin::CutLink { server_id }, done).await
    }

    /// Allows `node` to reconnect to the member `server_id` after [`Client::cut_link`].
    ///
    /// # Errors
    /// As [`Client::cut_link`].
    pub async fn heal_link(&self, node: &NodeAddress, server_id: u32) -> Result<(), Error> {
        self.only(node).call(Admin::HealLink { server_id }, done).await
    }

    /// Resumes the quarantined feed of `origin` on `node`, or all quarantined feeds if `origin` is `None`. Returns the
    /// resumed origins.
    ///
    /// Write sets that depend on the feed resume with it. If the cause persists, the feed is quarantined again.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Refusal::NotPaused`](crate::Refusal::NotPaused) if the feed is not quarantined. The call is safe to repeat.
    pub async fn retry_origin(&self, node: &NodeAddress, origin: Option<Origin>) -> Result<Vec<Origin>, Error> {
        let retried = |response| match response {
            Response::Retried(origins) => Some(origins),
            _ => None,
        };
        self.only(node).call(Admin::RetryOrigin(origin), retried).await
    }
}
