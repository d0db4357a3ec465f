//! Nodes whose data outgrows their memory.

use std::fs;
use std::path::Path;

use polyarch_client::KeyspaceKind;

use crate::disk_full::disk::SmallDisk;
use crate::disk_full::namespace::{mount_tmpfs, run_isolated};
use crate::storage::{KEYS_PER_MIB, WITHIN, configured, fill, names, node_with};
use crate::support::{Cluster, as_soon_as, eventually, finish};

/// In this namespace, the control group of each node gets a limit in both versions of the interface.
fn limit_memory(mib: u64) {
    let cgroups = Path::new("/sys/fs/cgroup");
    mount_tmpfs(1, cgroups);
    fs::create_dir(cgroups.join("memory")).unwrap();
    for name in ["memory.max", "memory/memory.limit_in_bytes"] {
        fs::write(cgroups.join(name), (mib << 20).to_string()).unwrap();
    }
}

fn await_output(cluster: &Cluster, command: &str, words: &str) -> String {
    eventually(words, WITHIN, || Some(cluster.at(1, command).text()).filter(|text| text.contains(words)))
}

fn assert_has(cluster: &Cluster, backend: &str, mib: u64) {
    assert!(cluster.at(1, "status").text().contains(&format!(" in {backend},")));
    assert_eq!(cluster.at(1, "scan k --count").ok().text().trim(), (mib * KEYS_PER_MIB).to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_default_node_converts_itself_at_a_stated_limit() {
    let cluster = node_with("[host]\nmemory_mib = 8").await;
    fill(&cluster.client_of(1), "k", 4).await;
    await_output(&cluster, "status", " in fjall,");
    assert_has(&cluster, "fjall", 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_stop_leaves_nothing_to_replay() {
    let mut cluster = Cluster::start(1);
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    // Once the state store is large, a short log is worth a checkpoint too.
    for mib in [9, 1] {
        fill(&cluster.client_of(1), "k", mib).await;
        cluster.node(1).stop();
        cluster.node(1).serve();
        let log = fs::read_to_string(cluster.node(1).log()).unwrap();
        assert!(log.lines().rfind(|line| line.contains("replayed=")).unwrap().contains("replayed=0 "), "{log}");
    }
    assert_has(&cluster, "sled", 9);
}

mod mounts {
    use super::*;

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_node_that_names_sled_keeps_it_and_raises_an_alarm() {
        run_isolated(async || {
            let cluster = node_with("state_backend = 'sled'").await;
            fill(&cluster.client_of(1), "k", 4).await;
            cluster.at(1, "alarms").ok();
            limit_memory(1);
            let text = await_output(&cluster, "alarms", "memory-low");
            assert!(text.contains("of the 1 MiB") && text.contains("storage convert"), "{text}");
            limit_memory(1 << 20);
            eventually("the alarm to end", WITHIN, || {
                (!cluster.at(1, "alarms").text().contains("memory-low")).then_some(())
            });
            assert_has(&cluster, "sled", 4);
        });
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_default_node_converts_itself_although_it_is_killed() {
        run_isolated(async || {
            let mut cluster = node_with("").await;
            fill(&cluster.client_of(1), "k", 24).await;
            assert_has(&cluster, "sled", 24);
            let state = cluster.node(1).data_dir().join("state");
            limit_memory(64);
            as_soon_as("the copy", WITHIN, || state.join("0002/keyspaces").exists().then_some(()));
            cluster.node(1).kill();
            cluster.node(1).serve();
            await_output(&cluster, "status", " in fjall,");
            eventually("the removal of sled", WITHIN, || (names(&state) == ["0002"]).then_some(()));
            assert_has(&cluster, "fjall", 24);
            cluster.node(1).stop();
            cluster.node(1).serve();
            assert_has(&cluster, "fjall", 24);
            cluster.at(1, "alarms").ok();
        });
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_conversion_without_disk_space_is_an_alarm_until_it_fits() {
        run_isolated(async || {
            let mut cluster = Cluster::prepare(1);
            let disk = SmallDisk::under(&mut cluster, 1, 200);
            cluster.begin("[storage]\nmemtable_mib = 2\nsegment_mib = 1\ndisk_reserve_mib = 8\nlog_retention = 'all'");
            cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
            fill(&cluster.client_of(1), "k", 16).await;
            disk.fill_leaving(8 << 20);
            limit_memory(32);
            assert!(await_output(&cluster, "alarms", "conversion-failed").contains("MiB of disk space"));
            assert_has(&cluster, "sled", 16);
            disk.remove_ballast();
            await_output(&cluster, "events", "converted the state store");
            assert!(!cluster.at(1, "alarms").text().contains("conversion-failed"));
            assert_has(&cluster, "fjall", 16);
        });
    }

    #[test]
    #[ignore = "needs mounts (`unshare -rm` or root)"]
    fn a_backup_that_exceeds_the_memory_is_restored_into_fjall() {
        run_isolated(async || {
            let mut cluster = node_with("log_retention = 'all'").await;
            let [full, increment] =
                ["full", "increment"].map(|name| cluster.directory().join(name).display().to_string());
            cluster.polyarch(["backup", &full]).ok();
            fill(&cluster.client_of(1), "k", 8).await;
            cluster.polyarch(["backup", &increment, "--since", &full]).ok();
            cluster.stop();
            let data = cluster.node(1).data_dir();
            fs::remove_dir_all(&data).unwrap();
            limit_memory(16);
            finish(configured(&mut cluster, "", &["restore", &full, &increment]), b"").ok();
            assert!(data.join("state/0002/keyspaces").exists());
            cluster.node(1).serve();
            assert_has(&cluster, "fjall", 8);
        });
    }
}
