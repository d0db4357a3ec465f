//! Placements: sets of keyspaces that only some members store.

use std::sync::Arc;

use polyarch_model::api::admin::Command;
use polyarch_model::api::placements::PlacementView;
use polyarch_model::api::{Report, Response};
use polyarch_transport::PlacementName;

use crate::address::NodeAddress;
use crate::client::Client;
use crate::error::Error;

/// # Placements
impl Client {
    /// Returns a client of a placement, with connections of its own to the same nodes. It uses those that hold the
    /// placement, and never the root instead.
    ///
    /// The new client is no session, even if `self` is one: a session, a batch or a watch covers one placement.
    ///
    /// ```no_run
    /// # async fn run(client: polyarch_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let shop = client.placement(&"shop-07".parse()?);
    /// shop.put("orders", "1001", "2 apples").await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn placement(&self, placement: &PlacementName) -> Self {
        self.in_placement(Some(placement))
    }

    /// Returns a client of the root, which every member holds. It is no session either.
    #[must_use]
    pub fn root(&self) -> Self {
        self.in_placement(None)
    }

    /// The placement that this client uses, or `None` for the root.
    pub fn placement_name(&self) -> Option<&PlacementName> {
        self.nodes.dialler().placement()
    }

    fn in_placement(&self, placement: Option<&PlacementName>) -> Self {
        Self { nodes: Arc::new(self.nodes.in_placement(placement)), seen: None, ..self.clone() }
    }

    /// Lists the placements that the current node knows.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn placements(&self) -> Result<Vec<PlacementView>, Error> {
        let views = |response| match response {
            Response::Placements(views) => Some(views),
            _ => None,
        };
        self.call(Report::Placements, views).await
    }

    /// Creates a placement on the first node whose certificate permits it. The other such members then join it. Returns
    /// `false` if the placement exists. It needs a client of the root with the `admin` role, and can be repeated.
    ///
    /// # Errors
    /// As for [`Client::put`]. [`Refusal::PlacementNotPermitted`](crate::Refusal::PlacementNotPermitted) if no
    /// node's certificate permits the name.
    pub async fn create_placement(&self, placement: &PlacementName) -> Result<bool, Error> {
        let is_new = |response| match response {
            Response::Written(_) => Some(true),
            Response::Done => Some(false),
            _ => None,
        };
        self.administer(Command::CreatePlacement(placement.to_string()), is_new).await
    }

    /// Deletes one node's copy of a placement. The node's certificate must no longer permit it, unless all other
    /// holders are removed. Without `force`, the node must also have been drained from it. It needs a client of the root
    /// with the `admin` role, and can be repeated.
    ///
    /// # Errors
    /// As for [`Client::put`]. [`Refusal::Placement`](crate::Refusal::Placement) if a condition does not hold.
    pub async fn erase_placement(
        &self,
        node: &NodeAddress,
        placement: &PlacementName,
        force: bool,
    ) -> Result<(), Error> {
        let command = Command::ErasePlacement { placement: placement.to_string(), force };
        self.only(node).administer(command, |response| matches!(response, Response::Written(_)).then_some(())).await
    }
}
