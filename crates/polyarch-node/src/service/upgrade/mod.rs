//! Finishes an upgrade once every member and every restricted site has reported this release.
//!
//! The reports are those of the table of sites, and [`progress`] decides. Every member tries, and in a star every hub. It
//! does no harm if several write the level.
//!
//! (Rejected: a membership barrier. It needs all machines at one time, and shops close on different nights.)

mod progress;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use polyarch_model::api::Refusal;
use polyarch_model::api::event::Event;
use polyarch_model::api::sites::UpgradeView;
use polyarch_model::cluster::level::Level;
use polyarch_model::cluster::topology::Topology;
use polyarch_protocol::Input;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};

use self::progress::{Start, machines};
use super::Service;
use crate::config::derived::now;

/// The [`Start`], so that the time of the alarm outlasts a restart. It is only a hint.
const FILE: &str = "upgrade.json";
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between the rounds for which `upgrade finish` waits.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const TABLE_TIMEOUT: Duration = Duration::from_secs(2);
const NOT_A_HUB: &str = "in a star, only the hubs have the reports of all members; send this request to a hub";

/// This node's part in an upgrade. Only that of the root is used.
pub(crate) struct Upgrade {
    path: PathBuf,
    is_postponed_here: bool,
    start: Start,
}

impl Upgrade {
    pub(crate) fn new(data_dir: &Path, finishes_upgrades: bool) -> Self {
        let path = data_dir.join(FILE);
        let stored = fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let start = Start::resume(stored, now().wall_ms);
        Self { path, is_postponed_here: !finishes_upgrades, start }
    }

    pub(super) fn is_postponed_here(&self) -> bool {
        self.is_postponed_here
    }

    async fn store(&self) {
        let text = serde_json::to_vec(&self.start).expect("it has no maps");
        let path = self.path.clone();
        let temporary = path.with_extension("new");
        // A full disk has its own alarm.
        let _ = spawn_blocking(move || fs::write(&temporary, text).and_then(|()| fs::rename(temporary, path))).await;
    }
}

impl Service {
    /// A single node needs no reports. Call this before it serves clients, so that none sees the level change.
    pub(crate) fn finish_upgrade_if_alone(&self) {
        let is_alone = machines(&self.site_rows()).map(|row| row.site.server_id).eq([self.server_id]);
        if is_alone && !self.upgrade.is_postponed_here && self.watches_upgrade() {
            self.raise_level();
        }
    }

    /// Runs in the root until the upgrade is finished.
    pub(crate) async fn watch_upgrade(self: Arc<Self>) {
        if !self.is_upgrade_finished() {
            self.upgrade.store().await;
        }
        let mut logged = None;
        while !self.is_upgrade_finished() {
            // Before the first round too, so that the links are up and no stored report stands in for a fresh one.
            sleep(ROUND_INTERVAL).await;
            if !self.watches_upgrade() {
                continue;
            }
            self.collect_all_reports().await;
            if progress::is_due(&self.site_rows()) && self.watches_upgrade() {
                self.raise_level();
            }
            let alarm = self.upgrade_alarm();
            if let Some(alarm) = alarm.as_ref().filter(|_| alarm != logged) {
                self.access.certificates.log(alarm.clone());
            }
            logged = alarm;
        }
    }

    pub(super) fn upgrade_alarm(&self) -> Option<Event> {
        if !self.watches_upgrade() {
            return None;
        }
        self.upgrade.start.alarm(&self.site_rows(), now().wall_ms)
    }

    /// `upgrade status`.
    pub(super) async fn upgrade_view(self: &Arc<Self>) -> Result<UpgradeView, Refusal> {
        self.check_has_reports()?;
        self.collect_all_reports().await;
        Ok(progress::view(&self.site_rows(), self.is_upgrade_finished()))
    }

    /// Checks that `upgrade finish` may write the level. It waits for machines that do not respond, which may be
    /// restarting with this release.
    pub(super) async fn check_finish(self: &Arc<Self>, without: &[u32], timeout_ms: u32) -> Result<(), Refusal> {
        let deadline = Instant::now() + Duration::from_millis(timeout_ms.into());
        while !self.is_upgrade_finished() {
            self.check_has_reports()?;
            // After the deadline, the last reports count.
            let _ = timeout_at(deadline, self.collect_all_reports()).await;
            let rows = self.site_rows();
            let missing = progress::missing(&rows, without);
            if missing.is_empty() {
                break;
            }
            let runs_older = rows.iter().any(|row| row.site.is_current && missing.contains(&row.site.server_id));
            if runs_older || Instant::now() + RETRY_PAUSE >= deadline {
                return Err(Refusal::MembersMissing { missing });
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// A restricted site reports only over its own links, which may lead to other members than this one.
    async fn collect_all_reports(self: &Arc<Self>) {
        self.collect_reports().await;
        let rows = self.site_rows();
        let absent = machines(&rows).filter(|row| row.is_restricted && !row.site.is_current);
        let absent: Vec<u32> = absent.map(|row| row.site.server_id).collect();
        if absent.is_empty() {
            return;
        }
        let mut others = self.view.published().catalog.present().clone();
        if let Topology::Star { hubs } = self.view.published().catalog.topology() {
            others.retain(|member| hubs.contains(member));
        }
        others.retain(|member| *member != self.server_id);
        let tables = join_all(others.into_iter().map(|member| self.sites_known_to(member, TABLE_TIMEOUT))).await;
        let current = tables.into_iter().flatten().filter(|view| view.is_current && absent.contains(&view.server_id));
        current.for_each(|view| self.sites.adopt_report(view));
    }

    /// The level of the root counts in a placement too.
    fn is_upgrade_finished(&self) -> bool {
        self.scope.root_catalog.borrow().schema().is_upgrade_finished()
    }

    fn watches_upgrade(&self) -> bool {
        !self.is_upgrade_finished() && self.check_has_reports().is_ok()
    }

    /// Checks that this node knows all machines, and may ask them for their reports.
    fn check_has_reports(&self) -> Result<(), Refusal> {
        if let Some(refusal) = self.view.availability.get().refusal() {
            return Err(refusal);
        }
        let catalog = self.view.published().catalog;
        if catalog.restriction(self.server_id).is_some() {
            return Err(Refusal::Restricted);
        }
        if catalog.member(self.server_id).is_none() {
            return Err(Refusal::NotJoined);
        }
        if matches!(catalog.topology(), Topology::Star { .. }) && !self.is_hub() {
            return Err(Refusal::Topology(NOT_A_HUB.to_owned()));
        }
        Ok(())
    }

    fn raise_level(&self) {
        // If the driver has ended, the node stops. If it cannot write, the next round tries again.
        let _ = self.driver.send(Input::RaiseLevel(Level::NEWEST).into());
    }
}
