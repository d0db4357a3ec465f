//! The creation and erasure of a placement.

use std::time::Duration;

use polyarch_model::api::admin::Command;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::placements::{HolderView, PlacementView};
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_transport::PlacementName;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::supervisor::{POLL_INTERVAL, Supervisor, has_data};
use crate::config::derived::now;
use crate::lifecycle::placements::{Beginning, erase, is_drained};

/// How long an erasure waits for the last users of the store.
const RELEASE_MAX: Duration = Duration::from_secs(10);

impl Supervisor {
    pub(super) async fn change(&mut self, command: Command) -> Result<Response, Refusal> {
        let parse = |name: &str| name.parse().map_err(|error| Refusal::Malformed(format!("{error}").into()));
        match command {
            Command::CreatePlacement(name) => self.create(&parse(&name)?).await,
            Command::ErasePlacement { placement, force } => self.erase(&parse(&placement)?, force).await,
            _ => Err(RequestError::Unsupported.into()),
        }
    }

    /// Responds with the write of this node's record, or with `Done` if the placement exists.
    async fn create(&mut self, placement: &PlacementName) -> Result<Response, Refusal> {
        let catalog = self.catalog();
        let facts = self.facts(placement);
        if !facts.is_permitted {
            return Err(Refusal::PlacementNotPermitted(placement.to_string()));
        }
        if self.is_restricted() {
            return Err(Refusal::Restricted);
        }
        match catalog.member(self.process.server_id).map(|own| own.status) {
            Some(MemberStatus::Active) => {}
            // Its directory may be incomplete.
            None | Some(MemberStatus::Joining) => return Err(Refusal::Joining),
            Some(status) => return Err(Refusal::MemberIs(status)),
        }
        if facts.is_stored || !PlacementView::of(placement.as_str(), &catalog).holders.is_empty() {
            self.follow(placement).await;
            return Ok(Response::Done);
        }
        let opened = self.open(placement, Some(Beginning::Create(catalog.schema().level()))).await;
        opened.map_err(|reason| Refusal::Placement(format!("cannot create placement `{placement}`: {reason}")))?;
        info!(%placement, "created a placement");
        self.advertise(placement, Some(MemberStatus::Active)).await
    }

    async fn erase(&mut self, placement: &PlacementName, force: bool) -> Result<Response, Refusal> {
        // The certificate may just have changed.
        self.reconcile().await;
        let facts = self.facts(placement);
        let catalog = self.catalog();
        let is_site = |holder: &HolderView| catalog.restriction(holder.server_id).is_some();
        let is_lost = |holder: &HolderView| {
            is_site(holder) && catalog.site_state(holder.server_id, false, now().wall_ms).has_no_machine()
        };
        let sources = self.other_holders(placement).into_iter().filter(has_data);
        let (lost, sources): (Vec<_>, Vec<_>) = sources.partition(|holder| force && is_lost(holder));
        if facts.is_permitted && !sources.is_empty() && (facts.is_stored || !facts.is_leaving) {
            let is_empty = matches!(self.advertised(placement), Some(MemberStatus::Joining | MemberStatus::Removed));
            if is_empty && sources.iter().all(is_site) {
                return Err(Refusal::Placement(format!(
                    "a site has the only copy of placement `{placement}`. If its machine is gone, run `polyarch site \
                     revoke`, and repeat this command with --force"
                )));
            }
            return Err(Refusal::Placement(format!(
                "this node's certificate permits placement `{placement}`, so the node would join it again. Drain and remove \
                 the node in the placement, install a certificate without it, and give the node a few seconds to reload that"
            )));
        }
        let directory = self.directory_of(placement);
        if facts.is_stored && !force && !is_drained(&directory) {
            return Err(Refusal::Placement(format!(
                "this node was not drained from placement `{placement}`, so it may have the only copy of some writes. \
                 --force erases them"
            )));
        }
        if facts.is_open {
            self.close(placement, "it is being erased").await;
        }
        self.until_released(placement).await?;
        let erased = spawn_blocking(move || erase(&directory)).await.map_err(|_| Refusal::Stopping)?;
        erased.map_err(|error| {
            Refusal::Unreadable(format!("cannot delete the directory of placement `{placement}`: {error}"))
        })?;
        if self.stored.remove(placement) {
            info!(%placement, "erased a placement");
        }
        self.forget(placement);
        for HolderView { server_id, .. } in lost.into_iter().filter(|_| sources.is_empty()) {
            self.administer(Command::AdvertiseSite { placement: placement.to_string(), server_id, status: None })
                .await?;
        }
        self.advertise(placement, None).await
    }

    async fn until_released(&mut self, placement: &PlacementName) -> Result<(), Refusal> {
        let deadline = Instant::now() + RELEASE_MAX;
        while self.retired.contains_key(placement) {
            if Instant::now() >= deadline {
                return Err(Refusal::Placement(format!(
                    "a subscriber or an interrupted backup still uses placement `{placement}`; try again later, or restart the node"
                )));
            }
            sleep(POLL_INTERVAL).await;
            self.release_retired().await;
        }
        Ok(())
    }
}
