//! A disk that the data itself has filled.

use std::time::Duration;

use super::disk::SmallDisk;
use super::{FILLER_BYTES, noise, run_isolated_on_each_backend, stays_full};
use crate::availability::probes::{enable_probes, http};
use crate::support::redis::{Redis, open_gateway};
use crate::support::writers::Rng;
use crate::support::{Cluster, eventually};

const DISK_MIB: u64 = 96;
const STORAGE: &str = "[storage]\nmemtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = 1\ndisk_reserve_mib = 64\n";
/// With it, the node stays full after deletes.
const KEEP_LOG: &str = "log_retention = 'all'\n";
const WITHIN: Duration = Duration::from_secs(120);

/// The disk is last, so that it is unmounted before the cluster removes its directory.
fn start(storage: &str) -> (Cluster, SmallDisk) {
    let mut cluster = Cluster::prepare(1);
    let disk = SmallDisk::under(&mut cluster, 1, DISK_MIB);
    enable_probes(&mut cluster, 1);
    cluster.begin(&format!("{}{storage}", open_gateway()));
    (cluster, disk)
}

/// Writes new keys until the node rejects one, and returns their number.
fn fill(redis: &mut Redis, rng: &mut Rng) -> u64 {
    let is_rejected = |number: &u64| {
        let reply = redis.run(&format!("SET key-{number} {}", noise(rng)));
        assert!(reply == "OK" || reply.starts_with("OOM"), "{reply}");
        reply != "OK"
    };
    (0..(DISK_MIB << 20) / FILLER_BYTES as u64).find(is_rejected).expect("the disk is smaller than that")
}

fn await_reply(redis: &mut Redis, command: &str, reply: &str) {
    eventually(command, WITHIN, || (redis.run(command) == reply).then_some(()));
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_full_node_stays_ready_and_accepts_only_deletes() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let (mut cluster, disk) = start(&format!("{STORAGE}{KEEP_LOG}"));
            cluster.at(1, "keyspace create k --kind lww").ok();
            cluster.at(1, "put k a value").ok();
            cluster.at(1, "certify voters 1").ok();
            cluster.at(1, "keyspace certify redis-1").ok();
            let mut certified = cluster.redis(1);
            certified.expect("SELECT 1", "OK");
            await_reply(&mut certified, "MSET a 1 b 2", "OK");
            let mut redis = cluster.redis(1);
            assert!(fill(&mut redis, &mut rng) > 2);
            while !stays_full(&cluster) {
                fill(&mut redis, &mut rng);
            }
            // Little more than the node's ballast is left, which is too little for replication.
            disk.fill_beside_idle(cluster.node(1), 32, 1 << 20);

            redis.rejects("SET new value", "OOM");
            certified.rejects("SET new value", "OOM");
            cluster.at(1, "put k b value").exits(3).says("disk is full");
            let is_ready = || http(cluster.unused_address(), "GET /readyz", "", "").filter(|status| *status == 200);
            eventually("readiness", WITHIN, is_ready);

            redis.expect("STRLEN key-0; DEL key-0; EXISTS key-0", &format!("{FILLER_BYTES}; 1; 0"));
            certified.expect("GET a; DEL a; EXISTS a b; FLUSHDB; DBSIZE", "1; 1; 1; OK; 0");
            cluster.at(1, "delete k a").ok();
            cluster.at(1, "keyspace truncate k --yes").ok();
            cluster.at(1, "keyspace drop k --yes").ok();
            redis.rejects("SET new value", "OOM");
            let alarms = cluster.at(1, "alarms").exits(1).text();
            assert!(alarms.contains("ALARM disk-full") && alarms.contains("writes need at least"), "{alarms}");
        });
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_disk_that_the_active_segment_fills_is_freed_without_deletes() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let (cluster, _disk) = start("[storage]\nsegment_mib = 128\ndisk_reserve_mib = 64\n");
            let mut redis = cluster.redis(1);
            for _ in 0..(DISK_MIB << 20) / FILLER_BYTES as u64 / 2 {
                await_reply(&mut redis, &format!("SET key {}", noise(&mut rng)), "OK");
            }
        });
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn the_history_stays_until_writes_need_its_space() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let (cluster, _disk) = start(STORAGE);
            let mut redis = cluster.redis(1);
            let mut overwrite = |mib: usize| {
                for _ in 0..(mib << 20) / FILLER_BYTES {
                    await_reply(&mut redis, &format!("SET key {}", noise(&mut rng)), "OK");
                }
            };
            let first = cluster.directory().join("data/node-1/log/0000000001.log");
            overwrite(6);
            assert!(first.exists());
            assert!(!cluster.at(1, "status").ok().text().contains("HISTORY"));
            overwrite(30);
            assert!(!first.exists());
            let configured = || cluster.status(1)?["disk"]["short_history"]["configured_seconds"].as_u64();
            assert_eq!(eventually("a short history", WITHIN, configured), 86_400);
            assert!(cluster.at(1, "status").ok().text().contains("HISTORY"));
            assert!(cluster.status(1).unwrap()["disk"]["log_bytes"].as_u64().unwrap() > 6 << 20);
        });
    }

    /// The node accepts writes throughout, but a compaction does not fit next to the reserve.
    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn deletes_free_a_disk_that_is_nearly_full() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let (cluster, _disk) = start(STORAGE);
            let mut redis = cluster.redis(1);
            let state_bytes = || cluster.status(1)?["disk"]["state_bytes"].as_u64();
            for number in 0..96 {
                await_reply(&mut redis, &format!("SET key-{number} {}", noise(&mut rng)), "OK");
            }
            eventually("the checkpoints", WITHIN, || state_bytes().filter(|bytes| *bytes > 4 << 20));
            redis.expect("FLUSHALL; DBSIZE", "OK; 0");
            eventually("the state store to shrink", WITHIN, || state_bytes().filter(|bytes| *bytes < 2 << 20));
        });
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn deletes_continue_although_their_log_is_larger_than_the_free_space() {
        run_isolated_on_each_backend(async || {
            let mut cluster = Cluster::prepare(1);
            let disk = SmallDisk::under(&mut cluster, 1, 2 * DISK_MIB);
            cluster.begin(&format!(
                "{}[storage]\nmemtable_mib = 2\nsegment_mib = 128\ndisk_reserve_mib = 64\n",
                open_gateway()
            ));
            // The keys take over 30 MiB of the log, and little of the state store, which compresses them.
            let run_for_all_keys = |redis: &mut Redis, name: &str, value: &str, reply: &str| {
                for part in 0..120 {
                    let command = |number| format!("{name} {part}-{number}-{}{value}", "k".repeat(500));
                    let commands: Vec<String> = (0..500).map(command).collect();
                    redis.expect(&commands.join("; "), &[reply; 500].join("; "));
                }
            };
            run_for_all_keys(&mut cluster.redis(1), "SET", " value", "OK");
            // Only the node's ballast is left, of which deletes may use 24 MiB.
            cluster.node(1).stop();
            disk.fill_leaving(0);
            cluster.node(1).serve();

            let mut redis = cluster.redis(1);
            run_for_all_keys(&mut redis, "DEL", "", "1");
            await_reply(&mut redis, "SET new value", "OK");
        });
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn deletes_free_a_full_disk() {
        run_isolated_on_each_backend(async || {
            let (_, mut rng) = Rng::from_environment();
            let (cluster, disk) = start(STORAGE);
            let mut redis = cluster.redis(1);
            let keys = fill(&mut redis, &mut rng);
            assert!(keys > 30, "{keys} keys");
            // Keeps the node full while it releases its log.
            disk.take(8);
            redis.expect("FLUSHALL; DBSIZE", "OK; 0");
            eventually("the state store to shrink", WITHIN, || {
                let disk = cluster.status(1)?["disk"].clone();
                (disk["state_bytes"].as_u64()? < keys * FILLER_BYTES as u64 / 2).then_some(())
            });
            await_reply(&mut redis, "SET new value", "OK");
        });
    }
}
