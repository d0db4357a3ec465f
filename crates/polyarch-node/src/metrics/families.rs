//! The node's metric families.
//!
//! `docs/reference/metrics.md` is generated from the sources of this folder. A function that registers metrics is a section
//! of that page: the first line of its doc comment is the heading, and the rest introduces the table.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use polyarch_model::api::admin::CoordinationView;
use polyarch_model::api::certificates::CertificatesView;
use polyarch_model::api::conflict_rate::ConflictRateView;
use polyarch_model::api::disk::DiskView;
use polyarch_model::api::health::ConditionView;
use polyarch_model::api::voter::VoterRole;
use polyarch_model::api::{AlarmView, PeerView, StatusView};
use polyarch_model::cluster::catalog::MemberStatus;

use super::text::Exposition;
use crate::config::gateway::Gateway;
use crate::telemetry::gateway_stats::AllGatewayStats;
use crate::telemetry::latency::Latencies;

/// The measurements of a node at one moment.
pub(super) struct Measured<'a> {
    /// The cluster's name.
    pub(super) cluster: &'a str,
    pub(super) status: &'a StatusView,
    pub(super) condition: &'a ConditionView,
    pub(super) conflict_rates: &'a [ConflictRateView],
    /// The active alarms.
    pub(super) alarms: &'a [AlarmView],
    pub(super) coordination: &'a CoordinationView,
    pub(super) certificates: &'a CertificatesView,
    pub(super) gateway_expiries: &'a [(Gateway, SystemTime)],
    pub(super) disk: &'a DiskView,
    pub(super) dropped_log_lines: u64,
    pub(super) dropped_messages: u64,
    pub(super) waiting_watches: usize,
    /// The number of alarms reported since the process started.
    pub(super) alarms_raised: u64,
    pub(super) memtable_bytes: usize,
    /// The bytes of client requests that have no response yet.
    pub(super) request_bytes: usize,
    /// Reads that found a field with siblings.
    pub(super) contested_reads: u64,
    /// Redis requests that were rejected, by limit.
    pub(super) rejections: &'a [(&'static str, u64)],
    pub(super) gateways: &'a AllGatewayStats,
    pub(super) latencies: &'a Latencies,
}

impl Measured<'_> {
    /// The metrics that a process has once, however many placements it holds.
    pub(super) fn of_process(&self, text: &mut Exposition) {
        self.process(text);
        self.certificates(text);
        super::gateways::register(self.gateways, text);
    }

    /// The metrics of the root or of one placement.
    pub(super) fn of_instance(&self, text: &mut Exposition) {
        self.node(text);
        self.write_sets(text);
        self.conflicts(text);
        self.storage(text);
        self.links(text);
        self.feeds(text);
        self.coordination(text);
        self.certification(text);
        self.redis_databases(text);
    }

    /// Process.
    ///
    /// These metrics exist once, however many placements the node holds.
    fn process(&self, text: &mut Exposition) {
        text.counter(
            "polyarch_log_lines_dropped_total",
            "Log lines that were dropped because standard error was blocked.",
        )
        .value(self.dropped_log_lines);
        let identity = [self.status.version.clone(), self.status.server_id.to_string(), self.cluster.to_owned()];
        text.gauge("polyarch_build_info", "The node's identity and version; always 1.")
            .by_all(["version", "server_id", "cluster"], [(identity, 1)]);
    }

    /// Node.
    fn node(&self, text: &mut Exposition) {
        text.gauge(
            "polyarch_takes_writes",
            "Whether this node accepts writes. If not, `polyarch status` gives the reason.",
        )
        .value(u32::from(self.status.writes_refused.is_none()));
        text.counter("polyarch_alarms_total", "Alarms raised by this node. `polyarch events --alarms` lists them.")
            .value(self.alarms_raised);
        let mut alarms: BTreeMap<&str, usize> = BTreeMap::new();
        self.alarms.iter().for_each(|alarm| *alarms.entry(&alarm.name).or_default() += 1);
        text.gauge("polyarch_active_alarms", "Active alarms, by name. An inactive alarm has no series.")
            .by("alarm", alarms);
        text.histogram(
            "polyarch_request_duration_seconds",
            "Latency of a `read` or `write` in the node. It excludes waiting for a session token, and scans count as \
             reads.",
        )
        .by("kind", [("read", &self.latencies.reads), ("write", &self.latencies.writes)]);
        text.gauge(
            "polyarch_request_bytes",
            "Memory used by client requests in flight. A client at its limit of 64 MiB sends faster than the node \
             responds.",
        )
        .value(self.request_bytes);
        let doubtful = self.condition.merge_rules.iter().filter(|rule| !rule.members.is_empty());
        text.gauge(
            "polyarch_unapplied_merge_rules",
            "Merge rules that are disabled because some members do not have them (`rule-not-applied`). It should be 0 \
             except during an upgrade.",
        )
        .value(doubtful.count());
    }

    /// Process.
    fn certificates(&self, text: &mut Exposition) {
        let CertificatesView { not_after_ms, authority_not_after_ms, revoked, .. } = self.certificates;
        let own = [("node", not_after_ms / 1_000), ("ca", authority_not_after_ms / 1_000)];
        let seconds = |time: &SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let gateways = self.gateway_expiries.iter().map(|(gateway, not_after)| (gateway.as_str(), seconds(not_after)));
        text.gauge(
            "polyarch_certificate_expiry_timestamp_seconds",
            "Unix time at which a certificate expires: `node`, `ca` (the earliest of the issuing and intermediate \
             CAs), and `redis` or `http` if that gateway has its own.",
        )
        .by("certificate", own.into_iter().chain(gateways));
        text.gauge("polyarch_revoked_keys", "Revocations that this node has applied.").value(revoked.len());
    }

    /// Replication.
    ///
    /// `docs/deployment/topologies.md#loop-prevention` explains skipped and returned write sets.
    fn write_sets(&self, text: &mut Exposition) {
        let counters = &self.status.counters;
        text.counter(
            "polyarch_write_sets_written_total",
            "Write sets created on this node: one per write, batch or change of cluster metadata.",
        )
        .value(counters.written);
        text.counter("polyarch_write_sets_received_total", "Write sets from other nodes that this node applied.")
            .value(counters.received);
        text.counter(
            "polyarch_write_sets_skipped_total",
            "Duplicate write sets that were skipped, as after a lost link. A sustained rate above a few percent wastes \
             bandwidth.",
        )
        .value(counters.skipped);
        text.counter(
            "polyarch_write_sets_returned_total",
            "Skipped write sets that originated on this server. Normally 0.",
        )
        .value(counters.returned);
    }

    /// Conflicts.
    fn conflicts(&self, text: &mut Exposition) {
        let rates = || self.conflict_rates.iter();
        text.counter(
            "polyarch_keyspace_writes_total",
            "Field changes in the keyspace by clients at any node, excluding counters.",
        )
        .by("keyspace", rates().map(|rate| (&rate.keyspace, rate.total.writes)));
        text.counter(
            "polyarch_conflicts_total",
            "Field changes in the keyspace that conflicted with another change (`conflict-rate`).",
        )
        .by("keyspace", rates().map(|rate| (&rate.keyspace, rate.total.conflicts)));
        text.counter(
            "polyarch_contested_reads_total",
            "Key reads that found siblings, including those that a rule merged.",
        )
        .value(self.contested_reads);
        text.counter(
            "polyarch_benign_conflicts_total",
            "Field changes that were concurrent with a write of an equal value.",
        )
        .by("keyspace", rates().map(|rate| (&rate.keyspace, rate.total.benign)));
    }

    /// Certification.
    ///
    /// The voters commit the transactions of certified keyspaces: see `docs/data/certified.md#choose-the-voters`.
    fn certification(&self, text: &mut Exposition) {
        let CoordinationView { certification: view, counters, .. } = self.coordination;
        text.gauge("polyarch_voters", "Voters of the Raft group; 0 without a group.").value(view.voters.len());
        text.gauge("polyarch_has_leader", "Whether this node is in contact with the Raft leader.")
            .value(u32::from(view.has_leader));
        text.gauge("polyarch_is_leader", "Whether this node leads a majority of the voters.")
            .value(u32::from(view.voter.role == VoterRole::Leader && view.has_leader));
        text.gauge("polyarch_raft_term", "The Raft term of the last known leader. It increases with each election.")
            .value(view.term);
        let outcomes = [("committed", counters.certified_commits), ("aborted", counters.certified_aborts)];
        text.counter(
            "polyarch_certified_transactions_total",
            "Transactions that this node decided as the leader: `committed` or `aborted`.",
        )
        .by("outcome", outcomes);
        text.counter("polyarch_no_quorum_total", "Requests rejected because no leader with a quorum was reached.")
            .value(counters.no_quorum);
        let lags = || view.voter.lags.iter().map(|lag| (lag.server_id.to_string(), lag));
        text.gauge("polyarch_voter_lag_entries", "On the leader: Raft log entries that a voter has not acknowledged.")
            .by("voter", lags().map(|(voter, lag)| (voter, lag.entries)));
        text.gauge("polyarch_voter_lag_seconds", "On the leader: how long a voter has been behind or unresponsive.")
            .by("voter", lags().map(|(voter, lag)| (voter, lag.lag_ms as f64 / 1_000.0)));
    }

    /// Coordination.
    fn coordination(&self, text: &mut Exposition) {
        let CoordinationView { is_upgraded, is_confirmed, quiesces, counters, .. } = self.coordination;
        text.gauge("polyarch_upgrade_finished", "Whether the cluster's upgrade is finished.")
            .value(u32::from(*is_upgraded));
        text.gauge(
            "polyarch_confirmed",
            "Whether this process is confirmed. 0 is normal until a request needs confirmation (`unconfirmed`).",
        )
        .value(u32::from(*is_confirmed));
        text.gauge("polyarch_quiesces", "Quiesces that are in force on this node.").value(quiesces.len());
        let calls =
            [("sent", counters.calls_sent), ("relayed", counters.calls_relayed), ("dropped", counters.calls_dropped)];
        text.counter(
            "polyarch_routed_calls_total",
            "Calls and responses between members: `sent`, `relayed` or `dropped`. A call is dropped if it has no route \
             or the queue is full.",
        )
        .by("outcome", calls);
        text.counter("polyarch_write_concern_timeouts_total", "Writes whose write concern was not met in time.")
            .value(counters.concern_timeouts);
        text.counter("polyarch_failed_conditions_total", "Writes rejected because a condition did not hold.")
            .value(counters.conditions_failed);
        text.counter(
            "polyarch_swept_records_total",
            "Records from which this node's sweeper deleted values: `dropped`, `expired` or `receipt`.",
        )
        .by(
            "cause",
            [
                ("dropped", counters.swept_dropped),
                ("expired", counters.swept_expired),
                ("receipt", counters.swept_receipts),
            ],
        );
        text.counter("polyarch_late_writes_total", "Write sets that arrived for a keyspace that was already dropped.")
            .value(counters.late_writes);
        text.counter(
            "polyarch_forwarded_writes_total",
            "Writes that this node forwarded to an owner, or to the member that decides their idempotency key.",
        )
        .value(counters.forwarded_writes);
        text.counter(
            "polyarch_misrouted_writes_total",
            "Writes to another member's keys that this node accepted under the policy `prefer`.",
        )
        .value(counters.misrouted_writes);
        text.counter("polyarch_replayed_writes_total", "Retries that this node answered from a receipt.")
            .value(counters.replayed_writes);
        text.gauge("polyarch_watchers", "Watchers that are waiting for a change.").value(self.waiting_watches);
        text.counter(
            "polyarch_pubsub_dropped_total",
            "Pub/sub packets between members that found a full queue or no route, or that a later message overtook.",
        )
        .value(self.dropped_messages);
    }

    /// Redis databases.
    ///
    /// `docs/redis/README.md#use-a-database-as-a-cache` describes their size limits.
    fn redis_databases(&self, text: &mut Exposition) {
        let view = &self.coordination.eviction;
        text.gauge("polyarch_database_limit_bytes", "The size limit of a Redis database.")
            .by("keyspace", view.limits.iter().cloned());
        text.gauge(
            "polyarch_database_bytes",
            "On the member that evicts: the last measured size of a database with a limit.",
        )
        .by("keyspace", view.sizes.iter().cloned());
        text.counter("polyarch_evicted_keys_total", "Keys that this node evicted from Redis databases.")
            .value(view.evicted_keys);
        text.counter(
            "polyarch_redis_limit_rejections_total",
            "Redis requests that this node rejected at a limit (`redis-limit`): `key`, `value`, `changes`, \
             `write_set`, `request`, `reply`, `time` or `script`.",
        )
        .by("limit", self.rejections.iter().copied());
    }

    /// Storage.
    fn storage(&self, text: &mut Exposition) {
        let counters = &self.status.counters;
        text.histogram(
            "polyarch_log_sync_duration_seconds",
            "Latency of log syncs, one per group commit. Write sets divided by its `_count` give the size of a group.",
        )
        .value(&self.latencies.syncs);
        text.counter("polyarch_log_bytes_total", "Bytes appended to the log.").value(counters.log_bytes);
        text.counter(
            "polyarch_checkpoints_total",
            "Completed checkpoints. If it stalls while the log grows, check the node's error log.",
        )
        .value(counters.checkpoints);
        text.gauge(
            "polyarch_memtable_bytes",
            "Uncompressed size of the memtable records that no checkpoint has started to write. If it stays above \
             `storage.memtable_mib`, checkpoints are too slow and writes will block.",
        )
        .value(self.memtable_bytes);
        text.gauge(
            "polyarch_disk_used_bytes",
            "Disk space allocated to the data directory. That of the root includes the placements.",
        )
        .value(self.disk.used_bytes);
        text.gauge(
            "polyarch_disk_state_bytes",
            "Disk space that the state store uses. About as much must stay free (`disk-full`).",
        )
        .value(self.disk.state_bytes);
        if let Some(free_bytes) = self.disk.free_bytes {
            text.gauge(
                "polyarch_disk_free_bytes",
                "Free space of the data directory's file system. Absent if the file system does not report it.",
            )
            .value(free_bytes);
        }
        text.gauge("polyarch_snapshot_in_progress", "Whether this node is fetching or merging a snapshot.")
            .value(u32::from(self.condition.snapshot.is_some()));
    }

    /// Members.
    ///
    /// The label `member` is a server id.
    fn links(&self, text: &mut Exposition) {
        let counters = &self.status.counters;
        text.counter("polyarch_link_sent_bytes_total", "Bytes sent on links to members, including IP and UDP headers.")
            .value(counters.link_bytes_sent);
        text.counter(
            "polyarch_link_received_bytes_total",
            "Bytes received on links to members, including IP and UDP headers.",
        )
        .value(counters.link_bytes_received);
        text.gauge("polyarch_members", "Members, including this node and excluding removed members.")
            .value(1 + self.members().count());
        text.gauge("polyarch_linked_members", "Members to which a link is up.")
            .value(self.members().filter(|peer| peer.linked).count());
        text.gauge(
            "polyarch_unreachable_members",
            "Members that this node reaches neither directly nor through others.",
        )
        .value(self.members().filter(|peer| !peer.reachable).count());
        text.gauge("polyarch_member_linked", "Whether a link to the member is up.")
            .by("member", self.members().map(|peer| (peer.server_id, u32::from(peer.linked))));
        text.gauge(
            "polyarch_member_planned",
            "Whether the topology plans a link to the member. The plan omits unreachable members.",
        )
        .by("member", self.members().map(|peer| (peer.server_id, u32::from(peer.planned))));
        text.gauge(
            "polyarch_member_reachable",
            "Whether the member is reachable, directly or through other members. Alert if it stays 0.",
        )
        .by("member", self.members().map(|peer| (peer.server_id, u32::from(peer.reachable))));
        let linked = || self.members().filter(|peer| peer.linked);
        text.gauge("polyarch_behind_write_sets", "Write sets that the linked member has and this node is missing.")
            .by("member", linked().map(|peer| (peer.server_id, peer.behind)));
        text.gauge("polyarch_ahead_write_sets", "Write sets that this node has and the linked member is missing.")
            .by("member", linked().map(|peer| (peer.server_id, peer.ahead)));
        text.gauge(
            "polyarch_member_digest_equal",
            "Whether the member's digest matched this node's (`digest-mismatch`). Present only while the applied-sets \
             are equal.",
        )
        .by("member", self.members().filter_map(|peer| Some((peer.server_id, u32::from(peer.equal?)))));
        text.gauge(
            "polyarch_member_clock_offset_seconds",
            "The linked member's clock minus this node's clock. It should stay within 0.5 s (`clock-offset`).",
        )
        .by("member", self.members().filter_map(|peer| Some((peer.server_id, seconds(peer.clock_offset_ms?)))));
    }

    /// Replication.
    ///
    /// Each restart creates a new `origin`. Old values disappear when their epochs are compacted, about every sixteenth
    /// restart in the cluster.
    fn feeds(&self, text: &mut Exposition) {
        let feeds = || self.status.feeds.iter();
        text.gauge(
            "polyarch_feed_behind_write_sets",
            "Write sets of the origin that other members have and this node is missing.",
        )
        .by("origin", feeds().map(|feed| (feed.origin, feed.behind)));
        text.gauge(
            "polyarch_feed_behind_seconds",
            "Replication lag: how long the origin's oldest missing write set has been missing on this node.",
        )
        .by("origin", feeds().map(|feed| (feed.origin, seconds(feed.behind_ms as i64))));
        text.gauge("polyarch_replication_lag_seconds", "The largest replication lag of any origin.")
            .value(seconds(feeds().map(|feed| feed.behind_ms).max().unwrap_or(0) as i64));
        text.gauge("polyarch_feed_paused", "Whether the origin's feed is quarantined.")
            .by("origin", feeds().map(|feed| (feed.origin, u32::from(feed.paused))));
        text.gauge(
            "polyarch_paused_feeds",
            "Origins whose feed is quarantined because of a fork or an unreadable write set.",
        )
        .value(self.condition.paused.len());
    }

    /// The other members, except removed ones.
    fn members(&self) -> impl Iterator<Item = &PeerView> {
        self.status.peers.iter().filter(|peer| peer.status != MemberStatus::Removed)
    }
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use polyarch_crdt::Origin;
    use polyarch_model::api::conflict_rate::{ConflictCause, WriteCounts};
    use polyarch_model::api::{CountersView, FeedView};
    use polyarch_model::cluster::catalog::KeyspaceKind;
    use polyarch_model::cluster::topology::Topology;

    use super::*;

    fn member(server_id: u32, linked: bool) -> PeerView {
        PeerView {
            server_id,
            name: String::new(),
            status: MemberStatus::Active,
            addresses: Vec::new(),
            linked,
            planned: true,
            reachable: true,
            links: Vec::new(),
            cut: false,
            behind: 5,
            ahead: 0,
            equal: linked.then_some(false),
            clock_offset_ms: linked.then_some(-1_250),
        }
    }

    fn status() -> StatusView {
        StatusView {
            cluster_id: String::new(),
            server_id: 3,
            version: "0.1.0".to_owned(),
            writes_refused: Some("its disk is full".to_owned()),
            write_stop: None,
            name: String::new(),
            status: None,
            topology: Topology::Mesh,
            applied: Vec::new(),
            digest: String::new(),
            peers: vec![
                member(1, true),
                member(2, false),
                PeerView { status: MemberStatus::Removed, ..member(4, false) },
            ],
            feeds: vec![FeedView {
                origin: Origin::new(1, 0xab),
                from: Some(1),
                behind: 5,
                behind_ms: 1_500,
                paused: false,
            }],
            counters: CountersView { written: 7, ..CountersView::default() },
        }
    }

    #[test]
    fn a_node_is_described_by_what_is_known_and_nothing_else() {
        let latencies = Latencies::default();
        latencies.writes.note(Duration::from_millis(3));
        latencies.syncs.note(Duration::from_micros(200));
        let alarm = |name: &str| AlarmView { name: name.to_owned(), since_ms: None, text: String::new(), holds: true };
        let (status, condition) = (status(), ConditionView::default());
        let notes = ConflictRateView {
            keyspace: "notes".to_owned(),
            kind: KeyspaceKind::Mv,
            minute: WriteCounts::default(),
            total: WriteCounts { writes: 20_000, conflicts: 40, benign: 3 },
            is_alarm: false,
            hot_keys: Vec::new(),
            cause: ConflictCause::Unclear,
        };
        let measured = Measured {
            gateway_expiries: &[],
            cluster: "shop",
            status: &status,
            condition: &condition,
            conflict_rates: &[notes],
            alarms: &[alarm("fork"), alarm("disk-full"), alarm("fork")],
            alarms_raised: 2,
            coordination: &CoordinationView::default(),
            certificates: &CertificatesView::default(),
            disk: &DiskView::default(),
            dropped_log_lines: 0,
            dropped_messages: 0,
            waiting_watches: 0,
            memtable_bytes: 4_096,
            request_bytes: 2_048,
            contested_reads: 6,
            rejections: &[("value", 3)],
            gateways: &AllGatewayStats::default(),
            latencies: &latencies,
        };
        let mut text = Exposition::default();
        measured.of_instance(&mut text);
        measured.of_process(&mut text);
        let text = text.into_text();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        for sample in [
            "polyarch_build_info{version=\"0.1.0\",server_id=\"3\",cluster=\"shop\"} 1",
            "polyarch_takes_writes 0",
            "polyarch_alarms_total 2",
            "polyarch_active_alarms{alarm=\"disk-full\"} 1",
            "polyarch_active_alarms{alarm=\"fork\"} 2",
            "polyarch_request_bytes 2048",
            "polyarch_contested_reads_total 6",
            "polyarch_log_sync_duration_seconds_bucket{le=\"0.00025\"} 1",
            "polyarch_memtable_bytes 4096",
            "polyarch_write_sets_written_total 7",
            "polyarch_keyspace_writes_total{keyspace=\"notes\"} 20000",
            "polyarch_conflicts_total{keyspace=\"notes\"} 40",
            "polyarch_benign_conflicts_total{keyspace=\"notes\"} 3",
            "polyarch_request_duration_seconds_bucket{kind=\"write\",le=\"0.005\"} 1",
            "polyarch_member_linked{member=\"2\"} 0",
            "polyarch_behind_write_sets{member=\"1\"} 5",
            "polyarch_member_digest_equal{member=\"1\"} 0",
            "polyarch_member_clock_offset_seconds{member=\"1\"} -1.25",
            "polyarch_feed_behind_seconds{origin=\"1-000000ab\"} 1.5",
            "polyarch_paused_feeds 0",
            "polyarch_members 3",
            "polyarch_linked_members 1",
            "polyarch_unreachable_members 0",
            "polyarch_replication_lag_seconds 1.5",
        ] {
            assert!(samples.contains(&sample), "{sample} is not in:\n{text}");
        }
        let of = |member: u32| samples.iter().filter(|line| line.contains(&format!("{{member=\"{member}\"}}"))).count();
        assert_eq!([1, 2, 4].map(of), [7, 3, 0], "how far a member without a link is, nobody knows");
    }
}
