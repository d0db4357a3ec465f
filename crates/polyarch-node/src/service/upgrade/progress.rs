//! What each machine has last reported about its release, and what follows from that. It does no I/O.

use std::collections::BTreeMap;

use polyarch_protocol::catalog::MemberStatus;
use polyarch_protocol::sites::{SiteRow, SiteState, UpgradeRow, UpgradeState, UpgradeView};
use polyarch_protocol::{Event, Level};
use serde::{Deserialize, Serialize};

const ALARM_AFTER_MS: u64 = 24 * 60 * 60 * 1_000;

/// The upgrade to one level, as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    level: u32,
    /// The node's first start with this release, in Unix milliseconds.
    since_ms: u64,
    /// By server id.
    reports: BTreeMap<u32, LastReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LastReport {
    version: String,
    is_upgraded: bool,
    postpones: bool,
}

/// The rows that an upgrade waits for: all but the invited, revoked and removed machines.
pub(super) fn machines(rows: &[SiteRow]) -> impl Iterator<Item = &SiteRow> {
    rows.iter().filter(|row| matches!(row.state, Some(SiteState::Member(status)) if status != MemberStatus::Removed))
}

impl Progress {
    /// Continues the stored progress, unless it belongs to the upgrade to another release.
    pub(super) fn resume(stored: Option<Self>, now_ms: u64) -> Self {
        let level = Level::NEWEST.number();
        let new = || Self { level, since_ms: now_ms, reports: BTreeMap::new() };
        stored.filter(|stored| stored.level == level).unwrap_or_else(new)
    }

    /// Records the fresh reports. An absent machine keeps its last one.
    pub(super) fn record(&mut self, rows: &[SiteRow]) -> &Self {
        for row in machines(rows) {
            if let Some(report) = row.site.report.as_ref().filter(|_| row.site.is_current) {
                let last = LastReport {
                    version: report.version.clone(),
                    is_upgraded: report.level_max >= self.level,
                    postpones: report.postpones_upgrades,
                };
                self.reports.insert(row.site.server_id, last);
            }
        }
        self
    }

    /// Whether the upgrade may finish by itself.
    pub(super) fn is_due(&self, rows: &[SiteRow]) -> bool {
        machines(rows).all(|row| self.state(row) == UpgradeState::Ready)
    }

    /// The machines that have not reported this release. `without` excuses only restricted sites.
    pub(super) fn missing(&self, rows: &[SiteRow], without: &[u32]) -> Vec<u32> {
        machines(rows)
            .filter(|row| matches!(self.state(row), UpgradeState::Old | UpgradeState::Unreachable))
            .filter(|row| !(row.is_restricted && without.contains(&row.site.server_id)))
            .map(|row| row.site.server_id)
            .collect()
    }

    /// The alarm of an upgrade that is not finished.
    pub(super) fn alarm(&self, rows: &[SiteRow], now_ms: u64) -> Option<Event> {
        if now_ms.saturating_sub(self.since_ms) < ALARM_AFTER_MS || self.is_due(rows) {
            return None;
        }
        let postponing = machines(rows).filter(|row| self.state(row) == UpgradeState::Postponing);
        let postponing = postponing.map(|row| row.site.server_id).collect();
        Some(Event::UpgradeUnfinished { missing: self.missing(rows, &[]), postponing })
    }

    pub(super) fn view(&self, rows: &[SiteRow], is_finished: bool) -> UpgradeView {
        let member = |row: &SiteRow| {
            let server_id = row.site.server_id;
            let state = match self.state(row) {
                state if !is_finished || state == UpgradeState::Old => state,
                _ if row.site.is_current => UpgradeState::Finished,
                _ => UpgradeState::Unreachable,
            };
            // The table of a hub may still have a report from before the hub's own upgrade.
            let earlier = row.site.report.as_ref().map(|report| &report.version);
            let version = self.reports.get(&server_id).map(|last| &last.version).or(earlier).cloned();
            UpgradeRow { server_id, name: row.site.name.clone(), version, state }
        };
        UpgradeView { is_finished, members: machines(rows).map(member).collect() }
    }

    /// The state while the upgrade is not finished.
    fn state(&self, row: &SiteRow) -> UpgradeState {
        match self.reports.get(&row.site.server_id) {
            None => UpgradeState::Unreachable,
            Some(last) if !last.is_upgraded => UpgradeState::Old,
            Some(last) if last.postpones && !row.is_restricted => UpgradeState::Postponing,
            Some(_) => UpgradeState::Ready,
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_protocol::sites::{SiteReport, SiteView};

    use super::*;

    fn absent(server_id: u32) -> SiteRow {
        let mut site = SiteView::default();
        site.server_id = server_id;
        SiteRow::new(site, Some(SiteState::Member(MemberStatus::Active)))
    }

    fn reporting(server_id: u32, level_max: u32, postpones: bool) -> SiteRow {
        let mut report = SiteReport::default();
        report.level_max = level_max;
        report.postpones_upgrades = postpones;
        let mut row = absent(server_id);
        row.site.report = Some(report);
        row.site.is_current = true;
        row
    }

    fn old(server_id: u32) -> SiteRow {
        reporting(server_id, 0, false)
    }

    fn ready(server_id: u32) -> SiteRow {
        reporting(server_id, Level::NEWEST.number(), false)
    }

    fn postponing(server_id: u32) -> SiteRow {
        reporting(server_id, Level::NEWEST.number(), true)
    }

    fn restricted(mut row: SiteRow) -> SiteRow {
        row.is_restricted = true;
        row
    }

    fn after(rows: &[SiteRow]) -> Progress {
        Progress::resume(None, 0).record(rows).clone()
    }

    fn is_due(rows: &[SiteRow]) -> bool {
        after(rows).is_due(rows)
    }

    fn restarted(progress: &Progress, now_ms: u64) -> Progress {
        Progress::resume(serde_json::from_slice(&serde_json::to_vec(progress).unwrap()).unwrap(), now_ms)
    }

    #[test]
    fn an_upgrade_waits_for_every_member_and_every_site() {
        assert!(is_due(&[ready(1), ready(2), restricted(ready(3))]));
        for last in [old(2), absent(2), restricted(old(2)), restricted(absent(2))] {
            assert!(!is_due(&[ready(1), last]));
        }
    }

    #[test]
    fn invited_revoked_and_removed_machines_do_not_count() {
        let removed = SiteState::Member(MemberStatus::Removed);
        for state in [SiteState::Invited, SiteState::Expired, SiteState::Revoked, removed] {
            let mut gone = old(2);
            gone.state = Some(state);
            assert!(is_due(&[ready(1), gone]), "{state:?}");
        }
    }

    #[test]
    fn the_last_report_of_an_absent_machine_counts_also_after_a_restart() {
        let tuesday = [absent(1), ready(2)];
        assert!(restarted(&after(&[ready(1), absent(2)]), 1).record(&tuesday).is_due(&tuesday));
        assert!(!restarted(&after(&[postponing(1), absent(2)]), 1).record(&tuesday).is_due(&tuesday));
    }

    #[test]
    fn a_machine_that_returns_to_the_older_release_is_missing_again() {
        let rows = [ready(1), old(2)];
        assert_eq!(after(&[old(1), ready(2)]).record(&rows).missing(&rows, &[]), [2]);
    }

    #[test]
    fn the_reports_of_an_earlier_upgrade_do_not_count() {
        let earlier = Progress { level: Level::FLOOR.number(), ..after(&[ready(1)]) };
        assert!(!restarted(&earlier, 1).is_due(&[absent(1)]));
    }

    #[test]
    fn only_a_trusted_member_postpones_and_the_command_overrides_it() {
        assert!(is_due(&[ready(1), restricted(postponing(2))]));
        let rows = [ready(1), postponing(2)];
        assert!(!is_due(&rows));
        assert!(after(&rows).missing(&rows, &[]).is_empty());
    }

    #[test]
    fn only_restricted_sites_can_be_left_out() {
        let rows = [old(1), restricted(old(2)), restricted(absent(3)), restricted(old(4))];
        assert_eq!(after(&rows).missing(&rows, &[1, 2, 3]), [1, 4]);
    }

    #[test]
    fn the_alarm_names_the_missing_and_the_postponing_a_day_after_the_first_start() {
        let rows = [ready(1), postponing(2), old(3), restricted(absent(4))];
        let progress = restarted(&after(&rows), ALARM_AFTER_MS - 1);
        assert_eq!(progress.alarm(&rows, ALARM_AFTER_MS - 1), None);
        let alarm = Event::UpgradeUnfinished { missing: vec![3, 4], postponing: vec![2] };
        assert_eq!(progress.alarm(&rows, ALARM_AFTER_MS), Some(alarm));
        assert_eq!(progress.alarm(&rows[..1], ALARM_AFTER_MS), None);
    }

    #[test]
    fn a_machine_is_listed_as_finished_only_if_the_cluster_is() {
        let rows = [ready(1), postponing(2), old(3), absent(4)];
        let states = |is_finished| {
            let view = after(&rows).view(&rows, is_finished);
            view.members.iter().map(|member| member.state.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(states(false), ["ready", "postponing", "old", "unreachable"]);
        assert_eq!(states(true), ["finished", "finished", "old", "unreachable"]);
    }
}
