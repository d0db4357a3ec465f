//! Owned key ranges.

use polyarch_model::api::admin::Command;
use polyarch_model::api::ranges::RangesView;
use polyarch_model::api::{Report, Response, Written};
use polyarch_model::model::range::{KeyRange, RoutingPolicy};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Schema: key owners
///
/// Owned key ranges. Only its owner writes a key, so its writes never conflict and conditions on it hold across the
/// cluster. Any node accepts a write and forwards it. All changes need the `admin` role.
///
/// The client learns the ranges, and then sends writes directly to the owners in its profile.
impl Client {
    /// Gives each range to the member with its server id, and leaves all other keys without an owner.
    ///
    /// Each node follows when it has applied the change: [`Client::synchronize`] waits for that. To change the owner of a
    /// range that is being written, use [`Client::move_range`].
    ///
    /// # Errors
    /// [`Refusal::InvalidRange`](crate::Refusal::InvalidRange) for overlaps and unknown members, and the errors of
    /// [`Client::put`].
    pub async fn set_ranges(
        &self,
        keyspace: &str,
        ranges: impl IntoIterator<Item = (KeyRange, u32)>,
    ) -> Result<Written, Error> {
        let command = Command::SetRanges { keyspace: keyspace.to_owned(), ranges: ranges.into_iter().collect() };
        self.administer(command, written).await
    }

    /// Gives a range to another member. Its present owner writes the change, so no write is lost or conflicts.
    ///
    /// # Errors
    /// [`Refusal::OwnerUnreachable`](crate::Refusal::OwnerUnreachable),
    /// [`Refusal::SeveralOwners`](crate::Refusal::SeveralOwners), and the errors of [`Client::set_ranges`].
    pub async fn move_range(&self, keyspace: &str, range: KeyRange, to: u32) -> Result<Written, Error> {
        self.administer(Command::MoveRange { keyspace: keyspace.to_owned(), range, to, force: false }, written).await
    }

    /// Gives a range to another member without its present owner. Writes that the old owner has not replicated, or still
    /// accepts, can conflict. Conditional writes resume when the old owner responds or is [excused](Client::confirm).
    ///
    /// # Errors
    /// As for [`Client::set_ranges`].
    pub async fn force_move_range(&self, keyspace: &str, range: KeyRange, to: u32) -> Result<Written, Error> {
        self.administer(Command::MoveRange { keyspace: keyspace.to_owned(), range, to, force: true }, written).await
    }

    /// Sets what a node does with a write to another member's key.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn set_routing_policy(&self, keyspace: &str, policy: RoutingPolicy) -> Result<Written, Error> {
        self.administer(Command::SetPolicy { keyspace: keyspace.to_owned(), policy }, written).await
    }

    /// Gives all keys of a keyspace to one member.
    ///
    /// # Errors
    /// As for [`Client::set_ranges`].
    pub async fn pin_keyspace(&self, keyspace: &str, server_id: u32) -> Result<Written, Error> {
        self.administer(Command::Pin { keyspace: keyspace.to_owned(), to: Some(server_id) }, written).await
    }

    /// Removes all owners of a keyspace, so that every node writes every key again.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn unpin_keyspace(&self, keyspace: &str) -> Result<Written, Error> {
        self.administer(Command::Pin { keyspace: keyspace.to_owned(), to: None }, written).await
    }

    /// Returns the ranges and the routing policy of a keyspace.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn ranges(&self, keyspace: &str) -> Result<RangesView, Error> {
        self.call(Report::Ranges { keyspace: keyspace.to_owned() }, ranges_view).await
    }

    /// Waits until every member has what the node has applied, and the node has what they had.
    ///
    /// # Errors
    /// [`Refusal::MembersMissing`](crate::Refusal::MembersMissing), and the errors of [`Client::get`].
    pub async fn synchronize(&self) -> Result<(), Error> {
        self.barrier(None).await.map(drop)
    }
}

pub(crate) fn ranges_view(response: Response) -> Option<RangesView> {
    match response {
        Response::Ranges(view) => Some(*view),
        _ => None,
    }
}
