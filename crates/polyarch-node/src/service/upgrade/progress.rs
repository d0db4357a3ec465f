//! What each machine has last reported about its release, and what follows from that. It does no I/O.

use polyarch_model::api::event::Event;
use polyarch_model::api::sites::{SiteRow, SiteState, UpgradeRow, UpgradeState, UpgradeView};
use polyarch_model::cluster::catalog::MemberStatus;
use polyarch_model::cluster::level::Level;
use serde::{Deserialize, Serialize};

const ALARM_AFTER_MS: u64 = 24 * 60 * 60 * 1_000;

/// When this node began the upgrade to a level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Start {
    level: u32,
    /// The node's first start with this release, in Unix milliseconds.
    since_ms: u64,
}

/// The rows that an upgrade waits for: all but the invited, revoked and removed machines.
pub(super) fn machines(rows: &[SiteRow]) -> impl Iterator<Item = &SiteRow> {
    rows.iter().filter(|row| matches!(row.state, Some(SiteState::Member(status)) if status != MemberStatus::Removed))
}

impl Start {
    /// The stored start, unless it belongs to the upgrade to another release.
    pub(super) fn resume(stored: Option<Self>, now_ms: u64) -> Self {
        let level = Level::NEWEST.number();
        stored.filter(|stored| stored.level == level).unwrap_or(Self { level, since_ms: now_ms })
    }

    /// The alarm of an upgrade that is not finished.
    pub(super) fn alarm(self, rows: &[SiteRow], now_ms: u64) -> Option<Event> {
        if now_ms.saturating_sub(self.since_ms) < ALARM_AFTER_MS || is_due(rows) {
            return None;
        }
        let postponing = machines(rows).filter(|row| state(row) == UpgradeState::Postponing);
        let postponing = postponing.map(|row| row.site.server_id).collect();
        Some(Event::UpgradeUnfinished { missing: missing(rows, &[]), postponing })
    }
}

/// Whether the upgrade may finish by itself.
pub(super) fn is_due(rows: &[SiteRow]) -> bool {
    machines(rows).all(|row| state(row) == UpgradeState::Ready)
}

/// The machines that have not reported this release. `without` excuses only restricted sites.
pub(super) fn missing(rows: &[SiteRow], without: &[u32]) -> Vec<u32> {
    machines(rows)
        .filter(|row| matches!(state(row), UpgradeState::Old | UpgradeState::Unreachable))
        .filter(|row| !(row.is_restricted && without.contains(&row.site.server_id)))
        .map(|row| row.site.server_id)
        .collect()
}

pub(super) fn view(rows: &[SiteRow], is_finished: bool) -> UpgradeView {
    let member = |row: &SiteRow| {
        let state = match state(row) {
            state if !is_finished || state == UpgradeState::Old => state,
            _ if row.site.is_current => UpgradeState::Finished,
            _ => UpgradeState::Unreachable,
        };
        let version = row.site.report.as_ref().map(|report| report.version.clone());
        UpgradeRow { server_id: row.site.server_id, name: row.site.name.clone(), version, state }
    };
    UpgradeView { is_finished, members: machines(rows).map(member).collect() }
}

/// The state while the upgrade is not finished. The last report of an absent machine counts.
fn state(row: &SiteRow) -> UpgradeState {
    match &row.site.report {
        None => UpgradeState::Unreachable,
        Some(report) if report.level_max < Level::NEWEST.number() => UpgradeState::Old,
        Some(report) if report.postpones_upgrades && !row.is_restricted => UpgradeState::Postponing,
        Some(_) => UpgradeState::Ready,
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::sites::{SiteReport, SiteView};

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
    fn the_last_report_of_an_absent_machine_counts() {
        for (mut row, counts) in [(ready(2), true), (postponing(2), false), (old(2), false)] {
            row.site.is_current = false;
            assert_eq!(is_due(&[ready(1), row]), counts);
        }
    }

    #[test]
    fn the_day_of_an_earlier_upgrade_does_not_count() {
        let earlier = Start { level: Level::FLOOR.number(), since_ms: 0 };
        assert_eq!(Start::resume(Some(earlier), ALARM_AFTER_MS).alarm(&[old(1)], ALARM_AFTER_MS), None);
    }

    #[test]
    fn only_a_trusted_member_postpones_and_the_command_overrides_it() {
        assert!(is_due(&[ready(1), restricted(postponing(2))]));
        let rows = [ready(1), postponing(2)];
        assert!(!is_due(&rows));
        assert!(missing(&rows, &[]).is_empty());
    }

    #[test]
    fn only_restricted_sites_can_be_left_out() {
        let rows = [old(1), restricted(old(2)), restricted(absent(3)), restricted(old(4))];
        assert_eq!(missing(&rows, &[1, 2, 3]), [1, 4]);
    }

    #[test]
    fn the_alarm_names_the_missing_and_the_postponing_a_day_after_the_first_start() {
        let rows = [ready(1), postponing(2), old(3), restricted(absent(4))];
        let start = Start::resume(Some(Start::resume(None, 0)), ALARM_AFTER_MS - 1);
        assert_eq!(start.alarm(&rows, ALARM_AFTER_MS - 1), None);
        let alarm = Event::UpgradeUnfinished { missing: vec![3, 4], postponing: vec![2] };
        assert_eq!(start.alarm(&rows, ALARM_AFTER_MS), Some(alarm));
        assert_eq!(start.alarm(&rows[..1], ALARM_AFTER_MS), None);
    }

    #[test]
    fn a_machine_is_listed_as_finished_only_if_the_cluster_is() {
        let rows = [ready(1), postponing(2), old(3), absent(4)];
        let states = |is_finished| {
            let view = view(&rows, is_finished);
            view.members.iter().map(|member| member.state.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(states(false), ["ready", "postponing", "old", "unreachable"]);
        assert_eq!(states(true), ["finished", "finished", "old", "unreachable"]);
    }
}
