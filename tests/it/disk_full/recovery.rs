//! A node whose disk is full starts again, has all acknowledged writes, and accepts new ones after deletes.
//!
//! `POLYARCH_SEED` selects the keys, the values, and how the node is stopped.

use super::data::{Data, Lengths, WITHIN};
use super::disk::SmallDisk;
use super::run_isolated_on_each_backend;
use crate::support::redis::{Redis, open_gateway};
use crate::support::{Cluster, bytes_of, eventually};

const SMALL: &str = "[storage]\nmemtable_mib = 2\nsegment_mib = 1\ncheckpoint_log_mib = 4\ndisk_reserve_mib = 16\n";
const DEFAULTS: &str = "[storage]\n";
const SMALL_MIB: u64 = 48;
const SMALL_BALLAST_MIB: u64 = 8;
const DEFAULT_BALLAST_MIB: u64 = 64;

const MIXED: Lengths = &[(500, 100..200), (1_000, 1_000..5_000), (1, 1 << 20..2 << 20)];
const TINY: Lengths = &[(1, 100..101)];
const MEDIUM: Lengths = &[(1, 1_500..1_501)];
const PAGES: Lengths = &[(1, 4_096..4_097)];
const LARGE: Lengths = &[(1, 1 << 20..4 << 20)];

#[derive(Debug, Clone, Copy)]
enum Delete {
    Half,
    All,
}

/// A cluster whose first node has a small disk.
struct Fixture {
    // Dropped first, because it is mounted in the cluster's directory.
    disk: SmallDisk,
    disk_mib: u64,
    cluster: Cluster,
    data: Data,
}

impl Fixture {
    fn start(nodes: u32, disk_mib: u64, storage: &str, lengths: Lengths) -> Self {
        let mut cluster = Cluster::prepare(nodes);
        let disk = SmallDisk::under(&mut cluster, 1, disk_mib);
        cluster.begin(&format!("{}{storage}", open_gateway()));
        Self { disk, disk_mib, cluster, data: Data::new(lengths) }
    }

    /// Stops or kills node 1, starts it, and reads all keys.
    fn restart(&mut self) {
        if self.data.rng.below(2) == 0 {
            self.cluster.node(1).kill();
        } else {
            self.cluster.node(1).stop();
        }
        self.cluster.node(1).serve();
        self.data.check(&mut self.cluster.redis(1));
    }

    /// Deletes through one node, and then writes an eighth of the former data to node 1.
    fn delete_and_write(&mut self, server_id: u32, delete: Delete) {
        let bytes = self.data.bytes().min(self.disk_mib << 18);
        let mut redis = self.cluster.redis(server_id);
        match delete {
            Delete::Half => self.data.delete_half(&mut redis),
            Delete::All => self.data.delete_all(&mut redis),
        }
        self.cluster.wait_until_equal(&self.cluster.server_ids(), WITHIN);
        self.data.write(&mut self.cluster.redis(1), bytes / 8);
        self.data.check(&mut self.cluster.redis(1));
        let alarms = self.cluster.at(1, "alarms").text();
        // The indented details of `disk-full` mention `state-failed`.
        let mut headings = alarms.lines().filter(|line| !line.starts_with(' '));
        assert!(!headings.any(|heading| heading.contains("-failed")), "{alarms}");
    }

    /// Overwrites a memtable of 2 MiB through one node, and waits for a checkpoint of node 1.
    fn overwrite_until_checkpoint(&mut self, server_id: u32) {
        let checkpoints = |cluster: &Cluster| cluster.status(1)?["counters"]["checkpoints"].as_u64();
        let before = eventually("the status", WITHIN, || checkpoints(&self.cluster));
        self.data.overwrite(&mut self.cluster.redis(server_id), 600);
        self.cluster.wait_until_equal(&self.cluster.server_ids(), WITHIN);
        eventually("a checkpoint", WITHIN, || checkpoints(&self.cluster).filter(|count| *count > before));
    }

    /// Writes to node 1 until it is full, and not only waiting for a long rewrite.
    fn fill(&mut self) {
        let state = self.cluster.node(1).data_dir().join("state");
        let has_copy =
            || std::fs::read_dir(&state).unwrap().flatten().filter(|entry| entry.path().is_dir()).count() > 1;
        self.data.fill(&mut self.cluster.redis(1));
        while has_copy() {
            eventually("the end of the rewrite", WITHIN, || (!has_copy()).then_some(()));
            self.data.fill(&mut self.cluster.redis(1));
        }
    }

    #[track_caller]
    fn wait_for_alarm(&self, words: &str) {
        eventually(words, WITHIN, || self.cluster.at(1, "alarms").text().contains(words).then_some(()));
    }

    fn print_usage(&self) {
        let disk = self.cluster.status(1).unwrap()["disk"].clone();
        let percent = |bytes: u64| bytes * 100 / (self.disk_mib << 20);
        let [state, log] = ["state_bytes", "log_bytes"].map(|part| percent(disk[part].as_u64().unwrap()));
        let values = percent(self.data.bytes());
        println!("{} on {} MiB: state store {state} %, log {log} %, values {values} %", disk["backend"], self.disk_mib);
    }
}

fn fill_and_recover(disk_mib: u64, storage: &str, lengths: Lengths, deletes: &[Delete]) {
    let mut fixture = Fixture::start(1, disk_mib, storage, lengths);
    for delete in deletes {
        fixture.fill();
        print!("{lengths:?}, ");
        fixture.print_usage();
        assert!(fixture.data.bytes() > (disk_mib << 20) / 10, "{} bytes", fixture.data.bytes());
        fixture.restart();
        fixture.delete_and_write(1, *delete);
    }
    fixture.restart();
}

fn lose_the_free_space_and_recover(disk_mib: u64, ballast_mib: u64, storage: &str, lengths: Lengths) {
    let mut fixture = Fixture::start(1, disk_mib, storage, lengths);
    // A sled node is full when its values take a fifth of the disk.
    fixture.data.write(&mut fixture.cluster.redis(1), (disk_mib << 20) / 6);
    // A checkpoint that loses its space while it runs stops the state store until the restart.
    fixture.disk.fill_beside_idle(fixture.cluster.node(1), ballast_mib, 0);
    fixture.restart();
    // The disk has no space for a copy of the other half.
    fixture.data.delete_half(&mut fixture.cluster.redis(1));
    fixture.delete_and_write(1, Delete::All);
    fixture.restart();
}

/// Node 1 only replicates, until it is full.
fn fill_a_replica_and_recover(disk_mib: u64, storage: &str, lengths: Lengths) {
    let mut fixture = Fixture::start(2, disk_mib, storage, lengths);
    let mut primary = fixture.cluster.redis(2);
    while !fixture.cluster.at(1, "events --alarms").ok().text().contains("the disk is full") {
        fixture.data.write_some(&mut primary);
        fixture.cluster.wait_until_equal(&[1, 2], WITHIN);
    }
    fixture.restart();
    fixture.delete_and_write(2, Delete::Half);

    // The deletes now follow more data than the disk can hold.
    fixture.data.write(&mut primary, disk_mib << 20);
    fixture.wait_for_alarm("has stopped replicating");
    fixture.delete_and_write(2, Delete::All);
    fixture.restart();
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_full_node_restarts_and_writes_again_after_half_is_deleted() {
        run_isolated_on_each_backend(async || fill_and_recover(SMALL_MIB, SMALL, MIXED, &[Delete::Half]));
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_node_recovers_after_another_process_took_all_free_space() {
        // The node keeps only the space of its data and its ballast. That must hold the reserve, and a large value four times.
        run_isolated_on_each_backend(async || {
            lose_the_free_space_and_recover(2 * SMALL_MIB, SMALL_BALLAST_MIB, SMALL, MIXED);
        });
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_full_node_that_only_replicates_receives_the_deletes() {
        run_isolated_on_each_backend(async || fill_a_replica_and_recover(SMALL_MIB, SMALL, PAGES));
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_full_node_recovers_with_values_of_any_size() {
        run_isolated_on_each_backend(async || {
            for (disk_mib, lengths) in [(SMALL_MIB, TINY), (160, MEDIUM), (160, LARGE)] {
                fill_and_recover(disk_mib, SMALL, lengths, &[Delete::Half, Delete::All]);
            }
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_full_node_recovers_with_default_settings() {
        run_isolated_on_each_backend(async || {
            fill_and_recover(700, DEFAULTS, PAGES, &[Delete::Half, Delete::All]);
            lose_the_free_space_and_recover(700, DEFAULT_BALLAST_MIB, DEFAULTS, PAGES);
        });
    }

    /// Releases up to 0.5.0 kept no space for a copy, and left no file `copy-reserved`.
    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn an_upgraded_node_without_space_for_a_copy_keeps_working() {
        run_isolated_on_each_backend(async || {
            let storage = "[storage]\nmemtable_mib = 2\nsegment_mib = 1\ndisk_reserve_mib = 16\nlog_hours_min = 0\n";
            let mut fixture = Fixture::start(2, 400, storage, PAGES);
            fixture.data.write(&mut fixture.cluster.redis(1), 40 << 20);
            // sled's files grow until they have a free slot for each leaf that a checkpoint moves.
            (0..4).for_each(|_| fixture.overwrite_until_checkpoint(1));
            let data = fixture.cluster.node(1).data_dir();
            eventually("the log to be cut", WITHIN, || (bytes_of(&data.join("log")) < 8 << 20).then_some(()));
            fixture.cluster.node(1).stop();
            std::fs::remove_file(data.join("copy-reserved")).unwrap();
            std::fs::remove_file(data.join("ballast")).unwrap();
            fixture.disk.fill_leaving(44 << 20);

            fixture.cluster.node(1).serve();
            fixture.wait_for_alarm("ALARM disk-low");
            fixture.cluster.node(1).kill();
            fixture.cluster.node(1).serve();
            fixture.wait_for_alarm("Enlarge the file system");
            // The alarm can end with any checkpoint, because sled truncates a file whose last slots have become free.
            for id in [1, 2, 1, 2] {
                fixture.overwrite_until_checkpoint(id);
            }
            fixture.restart();
            fixture.data.write(&mut fixture.cluster.redis(1), 1);

            fixture.disk.remove_ballast();
            eventually("the end of the waiver", WITHIN, || data.join("copy-reserved").exists().then_some(()));
            assert!(!fixture.cluster.at(1, "alarms").text().contains("disk-low"));
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn an_alarm_names_what_keeps_the_disk_full() {
        run_isolated_on_each_backend(async || {
            let mut fixture = Fixture::start(2, 2 * SMALL_MIB, SMALL, PAGES);
            let mut redis = fixture.cluster.redis(1);
            fixture.cluster.wait_until_equal(&[1, 2], WITHIN);
            fixture.cluster.node(2).stop();
            fixture.data.fill(&mut redis);
            fixture.wait_for_alarm("The log is kept for members that are missing it (2)");
            fixture.cluster.node(2).serve();
            fixture.data.fill(&mut redis);
            fixture.cluster.wait_until_equal(&[1, 2], WITHIN);
            fixture.fill();

            fixture.disk.fill_beside_idle(fixture.cluster.node(1), SMALL_BALLAST_MIB, 0);
            fixture.data.delete_half(&mut redis);
            fixture.wait_for_alarm("delete more data, or free disk space");
            fixture.disk.remove_ballast();
            fixture.data.write(&mut redis, 4 << 20);
            fixture.data.check(&mut redis);
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn a_transaction_that_is_too_large_is_rejected_alone_and_certified_data_can_be_deleted() {
        run_isolated_on_each_backend(async || {
            let mut fixture = Fixture::start(1, 2 * SMALL_MIB, SMALL, MIXED);
            let too_large = format!("MSET a {0} b {0} c {0} d {0}", "x".repeat(10 << 20));
            fixture.cluster.redis(1).rejects(&too_large, "OOM");
            fixture.data.write(&mut fixture.cluster.redis(1), 1);
            fixture.data.delete_all(&mut fixture.cluster.redis(1));

            fixture.cluster.decided(1, "certify voters 1").ok();
            fixture.cluster.decided(1, "keyspace certify redis-0").ok();
            fixture.cluster.redis(1).rejects(&too_large, "OOM");
            fixture.data.fill(&mut fixture.cluster.redis(1));
            fixture.print_usage();
            fixture.restart();
            fixture.delete_and_write(1, Delete::Half);
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn the_root_and_a_placement_leave_each_other_the_space_to_recover() {
        run_isolated_on_each_backend(async || {
            let mut cluster = Cluster::prepare(1);
            let _disk = SmallDisk::under(&mut cluster, 1, 160);
            cluster.permit(1, "eu");
            cluster
                .begin(&format!("{}{SMALL}[placement_storage]\nmemtable_mib = 2\nsegment_mib = 1\n", open_gateway()));
            cluster.create_placement("eu", &[1]);
            cluster.at(1, "user add app --write * --placement eu").ok();
            let login = format!("AUTH {}", cluster.at(1, "user token app --placement eu").ok().text().trim());
            let connect = |cluster: &Cluster| -> [Redis; 2] {
                let mut placement = cluster.redis(1);
                eventually("the placement", WITHIN, || (placement.run(&login) == "OK").then_some(()));
                [cluster.redis(1), placement]
            };
            let [mut root, mut placement] = connect(&cluster);
            let mut of_root = Data::new(PAGES);
            let mut of_placement = Data::new(PAGES);
            of_root.write(&mut root, 30 << 20);
            of_placement.fill(&mut placement);
            of_root.fill(&mut root);
            cluster.node(1).kill();
            cluster.node(1).serve();

            let [mut root, mut placement] = connect(&cluster);
            of_root.delete_half(&mut root);
            of_placement.write(&mut placement, 4 << 20);
            of_root.check(&mut root);
            of_placement.check(&mut placement);
        });
    }
}
