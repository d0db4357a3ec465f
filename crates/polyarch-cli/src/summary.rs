//! Reports about a large cluster: problems first, and members in the same state on one line.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use polyarch_client::{MemberStatus, PeerView, StatusView};
use polyarch_crdt::lifetime::CLOCK_OFFSET_MS_MAX;

/// The most members that are always listed one by one.
pub(crate) const LISTED_MEMBERS_MAX: usize = 16;
/// More rows in the same state become one line.
const GROUP_ROWS_MAX: usize = 5;
/// The most ranges of server ids on one line.
const RANGES_MAX: usize = 16;

/// The option `--full`.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct SummaryArguments {
    /// Show every member; a cluster of more than 16 is otherwise summarized, except with --json
    #[arg(long)]
    full: bool,
}

impl SummaryArguments {
    pub(crate) fn applies_to(self, status: &StatusView) -> bool {
        let members = 1 + status.peers.iter().filter(|peer| peer.status != MemberStatus::Removed).count();
        !self.full && members > LISTED_MEMBERS_MAX
    }
}

/// The order of a summary's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Problem,
    Notice,
    Normal,
}

/// Rows with their server ids, grouped by state.
#[derive(Default)]
pub(crate) struct Summary(BTreeMap<(Severity, String), Vec<(u32, String)>>);

impl Summary {
    pub(crate) fn push(&mut self, severity: Severity, state: &str, server_id: u32, row: String) {
        self.0.entry((severity, state.to_owned())).or_default().push((server_id, row));
    }

    pub(crate) fn push_peer(&mut self, peer: &PeerView, row: String) {
        let (severity, state) = peer_state(peer);
        self.push(severity, state, peer.server_id, row);
    }

    /// The rows of each small group, and one line for each large group. `nouns` follows the number of its rows.
    pub(crate) fn into_lines(self, nouns: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for ((_, state), rows) in self.0 {
            if rows.len() <= GROUP_ROWS_MAX {
                lines.extend(rows.into_iter().map(|(_, row)| row));
            } else {
                let ids = id_ranges(rows.iter().map(|(server_id, _)| *server_id));
                lines.push(format!("{} {nouns} ({ids})  {state}", rows.len()));
            }
        }
        lines
    }
}

/// The most important fact about a member.
fn peer_state(peer: &PeerView) -> (Severity, &'static str) {
    match peer.status {
        MemberStatus::Removed => (Severity::Normal, "removed"),
        _ if peer.equal == Some(false) => (Severity::Problem, "DIFFERENT despite equal applied-sets"),
        _ if peer.cut => (Severity::Problem, "link cut"),
        MemberStatus::Down => (Severity::Notice, "down"),
        _ if !peer.reachable => (Severity::Problem, "UNREACHABLE"),
        _ if peer.planned && !peer.linked => (Severity::Problem, "NOT LINKED"),
        _ if has_clock_offset(peer) => (Severity::Problem, "CLOCK OFFSET"),
        MemberStatus::Joining | MemberStatus::Draining => (Severity::Notice, peer.status.as_str()),
        _ if !peer.linked => (Severity::Normal, "reachable through other members"),
        _ if !peer.planned => (Severity::Notice, "linked outside the topology"),
        // On a busy hub, all spokes are replicating.
        _ if peer.behind.max(peer.ahead) >= 1_000 => (Severity::Notice, "linked, 1,000 or more write sets apart"),
        _ if peer.behind.max(peer.ahead) > 0 => (Severity::Normal, "linked, replicating"),
        _ if peer.equal.is_none() => (Severity::Normal, "linked, digests not compared yet"),
        _ => (Severity::Normal, "linked, equal"),
    }
}

pub(crate) fn has_clock_offset(peer: &PeerView) -> bool {
    peer.clock_offset_ms.is_some_and(|offset| offset.unsigned_abs() > CLOCK_OFFSET_MS_MAX)
}

/// Server ids, as in `1-6, 8, 10-256`.
pub(crate) fn id_ranges(ids: impl IntoIterator<Item = u32>) -> String {
    let ids: BTreeSet<u32> = ids.into_iter().collect();
    let ids: Vec<u32> = ids.into_iter().collect();
    let mut runs = ids.chunk_by(|one, next| *next - *one == 1);
    let range = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let ranges: Vec<String> = runs.by_ref().take(RANGES_MAX).map(range).collect();
    match runs.flatten().count() {
        0 => ranges.join(", "),
        more => format!("{} and {more} more", ranges.join(", ")),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use polyarch_client::{FeedView, Origin, Topology};

    use super::*;

    /// A healthy star of 256 members with the hub 1, as member `me` sees it.
    pub(crate) fn star(me: u32) -> StatusView {
        let others = (1..=256_u32).filter(|id| *id != me);
        let peer = |server_id: u32| {
            let linked = me == 1 || server_id == 1;
            PeerView {
                server_id,
                name: "shop".to_owned(),
                status: MemberStatus::Active,
                addresses: Vec::new(),
                linked,
                planned: linked,
                reachable: true,
                links: if server_id == 1 { (2..=256).collect() } else { vec![1] },
                cut: false,
                behind: 0,
                ahead: 0,
                equal: linked.then_some(true),
                clock_offset_ms: None,
            }
        };
        let feed = |id: u32| FeedView {
            origin: Origin::new(id, 1),
            from: Some(if me == 1 { id } else { 1 }),
            behind: 0,
            behind_ms: 0,
            paused: false,
        };
        StatusView {
            cluster_id: String::new(),
            server_id: me,
            version: "1.0.0".to_owned(),
            writes_refused: None,
            write_stop: None,
            name: "shop".to_owned(),
            status: Some(MemberStatus::Active),
            topology: Topology::Star { hubs: vec![1] },
            applied: Vec::new(),
            digest: "a".to_owned(),
            peers: others.clone().map(peer).collect(),
            feeds: others.map(feed).collect(),
            counters: Default::default(),
        }
    }

    /// The same star, as a spoke without links sees it.
    pub(crate) fn cut_off(me: u32) -> StatusView {
        let status = star(me);
        let lost = |peer: &PeerView| PeerView {
            linked: false,
            planned: false,
            reachable: false,
            links: Vec::new(),
            equal: None,
            ..peer.clone()
        };
        let peers = status.peers.iter().map(lost).collect();
        StatusView { peers, feeds: Vec::new(), ..status }
    }

    #[test]
    fn only_more_than_sixteen_current_members_are_summarized() {
        let mut status = star(1);
        status.peers.truncate(16);
        assert!(SummaryArguments { full: false }.applies_to(&status));
        assert!(!SummaryArguments { full: true }.applies_to(&status));
        status.peers[0].status = MemberStatus::Removed;
        assert!(!SummaryArguments { full: false }.applies_to(&status));
    }

    #[test]
    fn ids_become_a_bounded_number_of_ranges() {
        assert_eq!(id_ranges([5, 2, 1, 3, 3, u32::MAX]), "1-3, 5, 4294967295");
        assert!(id_ranges((1..=256_u32).map(|id| id * 10)).ends_with("150, 160 and 240 more"));
    }
}
