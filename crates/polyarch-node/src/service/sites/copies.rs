//! Finds the data of a placement that only a restricted site has.
//!
//! Such a site cannot list itself in the directory, and a hub lists it only from the hub's own copy of the placement. If
//! the hubs have lost their copies, and their root is older than the site's, they have to ask the site.

use std::sync::Arc;

use futures_util::future::join_all;
use polyarch_model::api::admin::Command;
use polyarch_model::api::placements::PlacementView;
use polyarch_model::api::{Request, Verb};
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use tracing::debug;

use super::REPORT_TIMEOUT;
use crate::service::Service;

/// The placements whose data this node has.
pub(super) fn of_node(root: &Service) -> Vec<String> {
    let mut names = Vec::new();
    for scope in root.placements.open() {
        if scope.service.upgrade().is_some_and(|service| service.view.availability.get().refusal().is_none()) {
            names.extend(scope.placement.as_ref().map(ToString::to_string));
        }
    }
    names
}

/// Lists each linked site as a holder of those of its placements that have no other source.
pub(super) async fn record_those_of_sites(root: &Arc<Service>) {
    let catalog = root.view.published().catalog;
    let sites = root.sites.router.linked_sites();
    join_all(sites.into_iter().map(|site| record_those_of_site(root, &catalog, site))).await;
}

async fn record_those_of_site(root: &Arc<Service>, catalog: &Catalog, server_id: u32) {
    let Some(restriction) = catalog.restriction(server_id) else { return };
    let mut sought = restriction.placements.clone();
    sought.retain(|name| needs_source(&PlacementView::of(name, catalog), server_id));
    if sought.is_empty() {
        return;
    }
    let copies = root.copies_of(server_id, REPORT_TIMEOUT).await;
    let connection = root.connect_as("sites", Verb::Administer);
    for placement in sought.into_iter().filter(|name| copies.contains(name)) {
        let command = Command::AdvertiseSite { placement, server_id, status: Some(MemberStatus::Active) };
        if let Err(refusal) = connection.call(Request::command(command, 0)).await {
            debug!(server_id, %refusal, "cannot list a site as a holder; retrying");
        }
    }
}

/// Whether holders wait for the data of a placement from which the site was not removed. An erased one has no holders.
fn needs_source(placement: &PlacementView, site: u32) -> bool {
    let mut is_awaited = false;
    for holder in &placement.holders {
        match holder.status {
            MemberStatus::Joining => is_awaited = true,
            MemberStatus::Removed if holder.server_id != site => {}
            _ => return false,
        }
    }
    is_awaited
}
