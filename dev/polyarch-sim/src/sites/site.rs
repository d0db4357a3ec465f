//! One machine with its clock, and the records that its readers see.

use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Record};
use polyarch_model::limits::Limits;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_protocol::{CoordinationConfig, Durability, Now, Replica, ReplicaConfig, Timings};
use polyarch_store::StoreConfig;
use polyarch_store::state::{ScanBudget, ScanRange};

use crate::disk::{Devices, Image};
use crate::invariants::{Checked, node_always_starts};
use crate::node::{EPOCH_MS, Node, Observed, Process, WallClock};
use crate::world::CLUSTER;

/// How far a clock may be behind the node's last write before the node must notice.
const NOTICED_MS: u64 = 5_000;

pub(crate) struct Site {
    pub(crate) node: Node,
    pub(crate) is_cut: bool,
    /// The wall clock minus the true time.
    pub(crate) error_ms: i64,
    pub(crate) true_ms: u64,
    pub(crate) mono_ms: u64,
    /// The monotonic time since which the process has run without a step of its clock.
    pub(crate) steady_since_ms: u64,
    /// Whether a member has agreed with the clock since then.
    pub(crate) is_confirmed: bool,
    /// The last write that a member's clock has shown to be ahead, in this process.
    pub(crate) refuted_ms: u64,
    /// The latest time that this process has used.
    pub(crate) greatest_ms: u64,
    /// The last monotonic time at which its clock was behind its last write.
    pub(crate) behind_ms: u64,
    /// The last monotonic time at which it had a link.
    pub(crate) linked_ms: u64,
    expiry_grace_ms: u64,
    /// What the process had applied when it stopped, and its wall clock.
    stopped: (AppliedSet, u64),
}

impl Site {
    pub(crate) fn new(server_id: u32, seed: u64, expiry_grace_ms: u64) -> Self {
        let clock = WallClock { offset_ms: 0, step_ms: 1, frozen_ms: None, strobe: None, least_ms: 0, skipped_ms: 0 };
        Self {
            node: Node { server_id, devices: Devices::new(seed), clock, process: None, boot: 0, paused_until_us: 0 },
            is_cut: false,
            error_ms: 0,
            true_ms: EPOCH_MS,
            mono_ms: 10_000,
            steady_since_ms: 0,
            is_confirmed: false,
            refuted_ms: 0,
            greatest_ms: 0,
            behind_ms: 0,
            linked_ms: 0,
            expiry_grace_ms,
            stopped: (AppliedSet::new(), EPOCH_MS),
        }
    }

    pub(crate) fn start(&mut self, boot_id: u128) -> Checked {
        let server_id = self.node.server_id;
        let config = ReplicaConfig {
            server_id,
            boot_id,
            cluster_id: CLUSTER,
            name: format!("node-{server_id}"),
            addresses: vec![format!("node-{server_id}:7400")],
            durability: Durability::Sync,
            limits: Limits::default(),
            timings: Timings::default(),
            conflicts_per_million_max: 1_000,
            merge_rules: Vec::new(),
            coordination: CoordinationConfig {
                corrects_time: true,
                sweep_interval_ms: 2_000,
                expiry_grace_ms: self.expiry_grace_ms,
                ..Default::default()
            },
        };
        let mut store = StoreConfig::default();
        store.log.segment_bytes = 64 << 10;
        store.log.allocate_bytes = 4 << 10;
        self.note_step();
        self.refuted_ms = 0;
        self.greatest_ms = 0;
        let started = self.node.start(config, &store, self.now());
        started.map(drop).map_err(|error| node_always_starts::violation(server_id, &error.to_string()))
    }

    pub(crate) fn stop(&mut self) {
        self.stopped = (self.applied().clone(), self.now().wall_ms);
        self.node.process = None;
        self.node.devices.kill();
    }

    pub(crate) fn image(&self) -> Image {
        self.node.devices.image()
    }

    pub(crate) fn note_step(&mut self) {
        self.steady_since_ms = self.mono_ms;
        self.is_confirmed = false;
    }

    /// Whether the process has read its clock since the last step, and no member can have compared it.
    pub(crate) fn is_alone(&self) -> bool {
        self.linked_ms < self.steady_since_ms && self.mono_ms > self.steady_since_ms + 500
    }

    pub(crate) fn is_running(&self) -> bool {
        self.node.process.is_some()
    }

    pub(crate) fn now(&self) -> Now {
        Now { wall_ms: self.true_ms.saturating_add_signed(self.error_ms), mono_ms: self.mono_ms }
    }

    /// The error of a clock that continues from the time of the shutdown.
    pub(crate) fn error_since_shutdown_ms(&self) -> i64 {
        self.stopped.1.cast_signed() - self.true_ms.cast_signed()
    }

    /// Whether the clock is behind the node's last write.
    pub(crate) fn is_behind(&self) -> bool {
        self.now().wall_ms + NOTICED_MS < self.last_write_ms()
    }

    /// Whether the clock is behind that write, or behind a time that the process has used.
    pub(crate) fn has_gone_back(&self) -> bool {
        self.is_behind() || self.now().wall_ms + NOTICED_MS < self.greatest_ms
    }

    /// Whether the last write shows a wrong clock.
    pub(crate) fn can_tell(&self) -> bool {
        self.is_behind() && self.refuted_ms + NOTICED_MS < self.last_write_ms()
    }

    pub(crate) fn last_write_ms(&self) -> u64 {
        self.replica().frontier().greatest_stamp(self.node.server_id).millis()
    }

    /// The time by which the node's readers hide expired values.
    pub(crate) fn time_ms(&self) -> u64 {
        self.replica().corrected_time(self.now()).map_or(self.now().wall_ms, |time| time.now_ms)
    }

    pub(crate) fn applied(&self) -> &AppliedSet {
        self.node.process.as_ref().map_or(&self.stopped.0, |process| process.replica.durable_applied())
    }

    pub(crate) fn process(&self) -> &Process {
        self.node.process.as_ref().expect("the site runs")
    }

    pub(crate) fn replica(&self) -> &Replica<Observed> {
        &self.process().replica
    }

    pub(crate) fn record(&self, keyspace: KeyspaceId, key: &[u8]) -> Record {
        let record = self.process().reader.get(&RecordKey::new(keyspace, key));
        Arc::unwrap_or_clone(record.expect("these disks do not fail"))
    }

    /// The records of a keyspace that have a value and whose keys contain a name.
    pub(crate) fn records_named(&self, keyspace: KeyspaceId, name: &str) -> Vec<Arc<Record>> {
        let page = self.process().reader.scan(&ScanRange::prefix_after(keyspace, b"", None), ScanBudget::UNLIMITED);
        let records = page.expect("these disks do not fail").records.into_iter();
        let named = records.filter(|(key, record)| *key.logical_key() == *name.as_bytes() && !record.is_deleted());
        named.map(|(_, record)| record).collect()
    }
}
