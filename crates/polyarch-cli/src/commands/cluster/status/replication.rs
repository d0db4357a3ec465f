//! The lines of a status about the applied-set, members and feeds.

use std::collections::BTreeMap;

use polyarch_client::{DIGEST_BUCKETS, Dot, FeedView, MemberStatus, PeerView, StatusView, of_all_buckets};

use crate::summary::{Severity, Summary};
use crate::terminal::counted;

/// The lag from which a summary reports a feed as a problem, as the alert rules do.
pub(super) const LAG_MS_MAX: u64 = 30_000;
const INTERRUPTED: &str = "not receiving";

/// The lines about members and feeds.
pub(super) fn replication_lines(status: &StatusView, is_summary: bool) -> Vec<String> {
    let member_row = |peer: &PeerView| format!("member {}", described(peer));
    let feed_row = |feed: &FeedView| format!("feed   {}", described_feed(feed, status));
    if !is_summary {
        return status.peers.iter().map(member_row).chain(status.feeds.iter().map(feed_row)).collect();
    }
    let mut members = Summary::default();
    for peer in &status.peers {
        members.push_peer(peer, member_row(peer));
    }
    let mut feeds = Summary::default();
    for feed in &status.feeds {
        let (severity, state) = match (feed.behind, feed.from) {
            _ if feed.paused => (Severity::Problem, "QUARANTINED"),
            (0, _) if is_interrupted(feed, status) => (Severity::Notice, INTERRUPTED),
            (0, _) => (Severity::Normal, "up to date"),
            (_, None) => (Severity::Problem, "behind, no source"),
            _ if feed.behind_ms > LAG_MS_MAX => (Severity::Problem, "BEHIND for more than 30 s"),
            _ => (Severity::Notice, "replicating"),
        };
        feeds.push(severity, state, feed.origin.server_id, feed_row(feed));
    }
    let mut lines = members.into_lines("members");
    lines.extend(feeds.into_lines("feeds"));
    lines.push("note   --full lists every member and feed".to_owned());
    lines
}

/// The most GTIDs that are printed. Each restart of a node adds one.
const GTIDS_MAX: usize = 32;

/// The GTIDs, or a summary per server if there are many.
pub(super) fn applied_text(applied: &[Dot]) -> String {
    if applied.len() <= GTIDS_MAX {
        return applied.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    }
    let mut servers: BTreeMap<u32, (usize, u64)> = BTreeMap::new();
    for dot in applied {
        let (epochs, write_sets) = servers.entry(dot.origin.server_id).or_default();
        *epochs += 1;
        *write_sets = write_sets.saturating_add(dot.seq);
    }
    let of = |(id, (epochs, write_sets)): (&u32, &(usize, u64))| {
        format!("{write_sets} of server {id} in {}", counted(*epochs as u64, "epoch"))
    };
    format!("{} (--json lists them)", servers.iter().map(of).collect::<Vec<_>>().join(", "))
}

/// Whether the feed's member may be accepting writes that cannot arrive here.
fn is_interrupted(feed: &FeedView, status: &StatusView) -> bool {
    let writer = status.peers.iter().find(|peer| peer.server_id == feed.origin.server_id);
    writer.is_some_and(|writer| writer.status.takes_writes() && (!writer.reachable || feed.from.is_none()))
}

fn described_feed(feed: &FeedView, status: &StatusView) -> String {
    let from = match (feed.paused, feed.from) {
        (true, _) => "QUARANTINED".to_owned(),
        (false, Some(from)) => format!("from {from}"),
        (false, None) => "no source".to_owned(),
    };
    let lag = match feed.behind {
        0 if is_interrupted(feed, status) => INTERRUPTED.to_owned(),
        0 => "up to date".to_owned(),
        behind => format!("{} behind for {:.1} s", counted(behind, "write set"), feed.behind_ms as f64 / 1_000.0),
    };
    format!("{}  {from}, {lag}", feed.origin)
}

fn described(peer: &PeerView) -> String {
    let link = match (peer.cut, peer.linked, peer.planned, peer.reachable) {
        _ if peer.status == MemberStatus::Removed => "removed",
        (true, ..) => "link cut",
        (false, true, true, _) => "linked",
        (false, true, false, _) => "linked outside the topology",
        (false, false, true, _) => "NOT LINKED",
        (false, false, false, true) => "reachable through other members",
        (false, false, false, false) => "UNREACHABLE",
    };
    let difference = match (peer.behind, peer.ahead, peer.equal) {
        (_, _, Some(true)) => format!("equal: yes, {}", of_all_buckets(DIGEST_BUCKETS)),
        (_, _, Some(false)) => {
            format!("equal: NO, despite equal applied-sets; `polyarch diff {}` lists the keys", peer.server_id)
        }
        (0, 0, None) if !peer.linked => "not compared here".to_owned(),
        (_, ahead, None) if !peer.linked => format!("{} to send", counted(ahead, "write set")),
        (0, 0, None) => "digests not compared yet".to_owned(),
        (behind, ahead, None) => {
            format!("replicating: this node lacks {}, the member lacks {ahead}", counted(behind, "write set"))
        }
    };
    let clock = peer.clock_offset_ms.map(|offset| format!(", clock {offset:+} ms")).unwrap_or_default();
    let standing = match peer.status {
        MemberStatus::Active | MemberStatus::Removed => String::new(),
        other => format!("{other}, "),
    };
    let (server_id, name, addresses) = (peer.server_id, &peer.name, peer.addresses.join(", "));
    format!("{server_id} ({name})  {standing}{link}, {difference}{clock}  ({addresses})")
}

/// Whether a member is reachable only through others, so that its progress is unknown here.
pub(super) fn is_progress_unknown(peer: &PeerView) -> bool {
    peer.reachable && !peer.linked
}
