//! The statuses that restricted sites have in this node's placements. Such a site cannot write them to the directory.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use polyarch_protocol::catalog::{Catalog, MemberStatus};
use polyarch_transport::PlacementName;

use crate::service::Service;

/// The last status that this process has recorded for each site in each placement.
#[derive(Default)]
pub(super) struct SiteStatuses(Mutex<BTreeMap<(PlacementName, u32), MemberStatus>>);

impl SiteStatuses {
    /// The statuses to record. Only a change counts, so that a hub that lags does not keep reverting another's record.
    pub(super) fn changes(
        &self,
        name: &PlacementName,
        placement: &Service,
        root: &Catalog,
    ) -> Vec<(u32, MemberStatus)> {
        if placement.view.availability.get().refusal().is_some() {
            return Vec::new();
        }
        let recorded = self.0.lock();
        let catalog = placement.scope.catalog.borrow();
        let sites = catalog.members().filter(|member| root.restriction(member.server_id).is_some());
        let statuses = sites.map(|site| (site.server_id, site.status));
        statuses.filter(|(server_id, status)| recorded.get(&(name.clone(), *server_id)) != Some(status)).collect()
    }

    pub(super) fn note(&self, name: &PlacementName, server_id: u32, status: MemberStatus) {
        self.0.lock().insert((name.clone(), server_id), status);
    }
}
