//! A node's line in the table of sites.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use polyarch_model::api::sites::SiteReport;
use polyarch_model::api::{Report, Response, Verb};
use polyarch_model::cluster::level::Level;
use polyarch_store::files::{Directory, Files};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::config::derived::now;
use crate::service::Service;

/// A node whose disk hangs still sends its report.
const PART_TIMEOUT: Duration = Duration::from_secs(3);
const NAME_BYTES_MAX: usize = 64;
const ALARMS_MAX: usize = 64;

impl Service {
    pub(super) async fn own_report(self: &Arc<Self>) -> SiteReport {
        let mut instances: Vec<_> = self.placements.open().iter().filter_map(|scope| scope.service.upgrade()).collect();
        instances.push(self.clone());
        let parts = join_all(instances.into_iter().map(|instance| timeout(PART_TIMEOUT, part_of(instance))));
        let directory = self.host.data_dir.clone();
        let free = timeout(PART_TIMEOUT, spawn_blocking(move || Directory::existing(&directory).ok()?.free_bytes()));
        let (parts, free) = tokio::join!(parts, free);
        let mut report = SiteReport::default();
        for part in parts {
            let (unsent, alarms) = part.ok().flatten().unwrap_or_else(|| (0, vec!["no-answer".to_owned()]));
            report.unsent += unsent;
            report.alarms.extend(alarms);
        }
        let certificates = &self.access.certificates;
        let own = certificates.credentials().current();
        let gateways = certificates.gateway_expiries().into_iter().map(|(_, until)| until);
        let expiry = gateways.fold(own.not_after().min(own.authority_not_after()), Ord::min);
        report.certificate_expiry_ms = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        report.node_expiry_ms = own.not_after().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        report.free_bytes = free.ok().and_then(Result::ok).flatten();
        env!("CARGO_PKG_VERSION").clone_into(&mut report.version);
        report.level_max = Level::NEWEST.number();
        report.postpones_upgrades = self.upgrade.is_postponed_here();
        report.time_ms = now().wall_ms;
        bounded(report)
    }
}

/// The unsent write sets and the active alarms of the root or of one placement.
async fn part_of(instance: Arc<Service>) -> Option<(u64, Vec<String>)> {
    let connection = instance.connect_as("sites", Verb::Read);
    let Ok(Response::Status(status)) = connection.call(Report::Status).await else { return None };
    let Ok(Response::Alarms(alarms)) = connection.call(Report::Alarms).await else { return None };
    Some((status.unsent(), alarms.into_iter().filter(|alarm| alarm.holds).map(|alarm| alarm.name).collect()))
}

/// The texts of another member become the labels of metrics.
pub(super) fn bounded(mut report: SiteReport) -> SiteReport {
    let is_name = |text: &String| text.len() <= NAME_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    report.alarms.retain(is_name);
    report.alarms.sort();
    report.alarms.dedup();
    report.alarms.truncate(ALARMS_MAX);
    if !is_name(&report.version) {
        report.version = String::new();
    }
    report
}
