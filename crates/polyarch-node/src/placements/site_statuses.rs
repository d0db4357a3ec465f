//! The statuses that restricted sites have in this node's placements. Such a site cannot write them to the directory.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};
use polyarch_transport::PlacementName;
use tokio::time::Instant;

use crate::service::Service;

/// A site can change the statuses in its placement at will, and each record of one is a write that all sites receive.
const RECORD_EVERY: Duration = Duration::from_secs(60);
/// The records of one member in one placement that need not wait.
const BURST: u32 = 16;

/// What this process has recorded for each member in each placement.
#[derive(Default)]
pub(super) struct SiteStatuses(Mutex<BTreeMap<(PlacementName, u32), Recorded>>);

struct Recorded {
    status: MemberStatus,
    /// When the whole burst is available again.
    rested: Instant,
}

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
        let last = |server_id| recorded.get(&(name.clone(), server_id)).map(|recorded| recorded.status);
        let catalog = placement.scope.catalog.borrow();
        let sites = catalog.members().filter(|member| root.restriction(member.server_id).is_some());
        let statuses = sites.map(|site| (site.server_id, site.status));
        statuses.filter(|(server_id, status)| last(*server_id) != Some(*status)).collect()
    }

    pub(super) fn may_record(&self, name: &PlacementName, server_id: u32, now: Instant) -> bool {
        let is_within_burst = |recorded: &Recorded| recorded.rested < now + RECORD_EVERY * BURST;
        self.0.lock().get(&(name.clone(), server_id)).is_none_or(is_within_burst)
    }

    pub(super) fn note(&self, name: &PlacementName, server_id: u32, status: MemberStatus, now: Instant) {
        let mut all = self.0.lock();
        let recorded = all.entry((name.clone(), server_id)).or_insert(Recorded { status, rested: now });
        recorded.status = status;
        recorded.rested = recorded.rested.max(now) + RECORD_EVERY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_that_keeps_changing_is_recorded_once_a_minute() {
        let statuses = SiteStatuses::default();
        let name: PlacementName = "shop-1".parse().unwrap();
        let start = Instant::now();
        let mut records = 0;
        for now in (0..3_600).map(|second| start + Duration::from_secs(second)) {
            if statuses.may_record(&name, 3, now) {
                statuses.note(&name, 3, MemberStatus::Active, now);
                records += 1;
            }
        }
        assert_eq!(records, BURST + 60);
        assert!(statuses.may_record(&name, 4, start));
    }
}
