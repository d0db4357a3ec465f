//! A state store is damaged on the disk of a running node. The node raises an alarm, and rebuilds it if it can.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use polyarch_client::{Client, KeyspaceKind};
use polyarch_store::{Rebuild, VerifyConfig, verify};

use crate::storage::{BACKENDS, KEYS_PER_MIB, fill, names, node_with};
use crate::support::writers::Rng;
use crate::support::{Cluster, eventually, redis};

/// The check pauses 64 times as long as it works, which is long in an unoptimized build.
pub(super) const WITHIN: Duration = Duration::from_secs(240);
pub(super) const SMALL: &str =
    "[storage]\nlog_hours_min = 0\nsegment_mib = 1\nmemtable_mib = 1\ncheckpoint_log_mib = 1\n";
pub(super) const MIB: u64 = 6;

/// Fills the keyspace `k`, and waits until the log in each directory can no longer rebuild it.
pub(super) async fn fill_beyond_the_log(client: &Client, directories: &[PathBuf]) {
    fill(client, "k", MIB).await;
    let mut rng = Rng(1);
    let deadline = std::time::Instant::now() + WITHIN;
    while directories.iter().any(|data| data.join("log/0000000001.log").exists()) {
        assert!(std::time::Instant::now() < deadline, "the logs are not pruned");
        client.put("k", "padding", vec![rng.next() as u8; 100_000]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Flips one bit in every 64 KiB of the files with records, because some slots and tables are no longer in use.
pub(super) fn flip_bits(data: &Path) {
    let state = data.join("state").join(names(&data.join("state")).remove(0));
    let directories = ["slabs", "keyspaces/1/tables"].map(|name| fs::read_dir(state.join(name)));
    for entry in directories.into_iter().flatten().flatten().flatten() {
        let Ok(file) = File::options().read(true).write(true).open(entry.path()) else { continue };
        for at in (100..file.metadata().unwrap().len()).step_by(64 << 10) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at).unwrap();
            file.write_all_at(&[byte[0] ^ 1], at).unwrap();
        }
    }
}

/// The text of a node's active alarm `state-damaged`, which is empty if there is none. `None` if the node does not respond.
fn alarm(cluster: &Cluster, server_id: u32, options: &str) -> Option<String> {
    let alarms = cluster.at(server_id, &format!("alarms --json --timeout 2s{options}"));
    let lines = matches!(alarms.code, Some(0 | 1)).then(|| alarms.text())?;
    let damaged = lines.lines().find(|line| line.contains(r#""name":"state-damaged""#));
    (!lines.contains(r#""name":"no-answer""#)).then(|| damaged.unwrap_or_default().to_owned())
}

#[track_caller]
pub(super) fn wait_for_alarm(cluster: &Cluster, server_id: u32, words: &str) {
    eventually(words, WITHIN, || alarm(cluster, server_id, "").filter(|text| text.contains(words)));
}

#[track_caller]
fn wait_until_rebuilt(cluster: &Cluster, server_id: u32, data: &Path, options: &str) {
    eventually("the rebuild", WITHIN, || data.join("state.damaged-1").exists().then_some(()));
    eventually("the end of the alarm", WITHIN, || alarm(cluster, server_id, options).filter(String::is_empty));
    assert!(!data.join("state.damaged-2").exists() && !data.join("rebuild").exists());
}

#[track_caller]
pub(super) fn assert_has_the_filling(cluster: &Cluster, server_id: u32, options: &str) {
    let keys = cluster.at(server_id, &format!("scan k --prefix fill- --keys-only{options}")).ok().text();
    assert_eq!(keys.lines().count() as u64, MIB * KEYS_PER_MIB);
}

/// Leaves the request of a node that has found damage.
pub(super) fn request_rebuild(data: &Path) {
    let applied = verify(data, &VerifyConfig::default()).unwrap().frontier.unwrap().heads.applied().clone();
    Rebuild::new("it is a test".to_owned(), true, applied).request(data).unwrap();
}

async fn start_with_pruned_logs(nodes: u32, settings: &str) -> (Cluster, Vec<PathBuf>) {
    let mut cluster = Cluster::start_with(nodes, settings);
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    let directories: Vec<_> = (1..=nodes).map(|id| cluster.node(id).data_dir()).collect();
    fill_beyond_the_log(&cluster.client_of(1), &directories).await;
    cluster.wait_until_linked(WITHIN);
    (cluster, directories)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_node_keeps_writing_while_cut_off_and_then_rebuilds_from_a_member() {
    for backend in BACKENDS {
        let (mut cluster, directories) =
            start_with_pruned_logs(3, &format!("{SMALL}state_backend = '{backend}'")).await;
        cluster.isolate(3);
        cluster.at(3, "put k before kept").ok();
        flip_bits(&directories[2]);
        wait_for_alarm(&cluster, 3, "fetches a snapshot");
        if backend == "sled" {
            cluster.at(3, "put k after kept").ok();
        }
        let pid = cluster.node(3).pid();
        cluster.heal(3);
        wait_until_rebuilt(&cluster, 3, &directories[2], "");
        cluster.wait_until_linked(WITHIN);
        assert!(cluster.node(3).is_running() && cluster.node(3).pid() == pid);
        assert_has_the_filling(&cluster, 3, "");
        assert_eq!(cluster.at(3, "get k before").ok().text().trim(), "kept");
        assert_eq!(cluster.status(3).unwrap()["disk"]["backend"], backend);
        cluster.stop();
        cluster.verify_equal_histories();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_keeps_unreplicated_writes_and_serves_nothing_before_it_has_the_rest() {
    let (mut cluster, directories) = start_with_pruned_logs(2, SMALL).await;
    cluster.isolate(2);
    cluster.at(2, "put k unreplicated kept").ok();
    cluster.node(2).stop();
    request_rebuild(&directories[1]);
    cluster.node(2).serve();
    wait_for_alarm(&cluster, 2, "has set it aside");
    cluster.at(2, "get k fill-0-1 --timeout 2s").says("has not yet received");
    cluster.on_end(1, 2, &["heal", "--no-wait"]);
    wait_until_rebuilt(&cluster, 2, &directories[1], "");
    cluster.wait_until_linked(WITHIN);
    assert_eq!(cluster.at(1, "get k unreplicated").ok().text().trim(), "kept");
    assert_has_the_filling(&cluster, 2, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_rebuilds_from_a_complete_log() {
    let mut cluster = node_with("log_retention = 'all'").await;
    fill(&cluster.client_of(1), "k", MIB).await;
    eventually("a checkpoint", WITHIN, || cluster.status(1).filter(|status| status["counters"]["checkpoints"] != 0));
    let data = cluster.node(1).data_dir();
    flip_bits(&data);
    wait_until_rebuilt(&cluster, 1, &data, "");
    assert_has_the_filling(&cluster, 1, "");
    assert!(cluster.at(1, "events --alarms").ok().text().contains("The node restarts to rebuild it"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_placement_rebuilds_from_a_complete_log() {
    let settings = "[placement_storage]\nlog_retention = 'all'\nmemtable_mib = 2\ncheckpoint_log_mib = 2\n";
    let cluster = Cluster::start_holding(&["eu"], settings);
    cluster.create_placement("eu", &[1]);
    fill(&cluster.client_in("eu", 1), "k", MIB).await;
    eventually("a checkpoint", WITHIN, || {
        cluster.status_in("eu", 1).filter(|status| status["counters"]["checkpoints"] != 0)
    });
    let data = cluster.directory_of("eu", 1);
    flip_bits(&data);
    wait_until_rebuilt(&cluster, 1, &data, " --placement eu");
    cluster.wait_until_equal_in("eu", &[1]);
    assert_has_the_filling(&cluster, 1, " --placement eu");
}

/// Its peers may be loading too, and can then not end its loading.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_all_of_its_data_again_serves_without_a_peer() {
    let mut cluster = node_with("log_retention = 'all'").await;
    fill(&cluster.client_of(1), "k", MIB).await;
    cluster.node(1).stop();
    let data = cluster.node(1).data_dir();
    request_rebuild(&data);
    cluster.node(1).serve();
    eventually("the end of the loading", WITHIN, || (!data.join("loading").exists()).then_some(()));
    assert_has_the_filling(&cluster, 1, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_give_up_its_state_store_for_a_damaged_log() {
    let mut cluster = node_with("log_retention = 'all'\nstate_backend = 'sled'").await;
    fill(&cluster.client_of(1), "k", MIB).await;
    eventually("a checkpoint", WITHIN, || cluster.status(1).filter(|status| status["counters"]["checkpoints"] != 0));
    let data = cluster.node(1).data_dir();
    let segment = File::options().write(true).open(data.join("log/0000000002.log")).unwrap();
    segment.write_all_at(b"damage", 100_000).unwrap();
    flip_bits(&data);
    wait_for_alarm(&cluster, 1, "It cannot be rebuilt");
    assert_has_the_filling(&cluster, 1, "");
    assert!(!data.join("rebuild.toml").exists() && !data.join("state.damaged-1").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_with_a_pruned_log_keeps_its_state_store_and_promises_no_rebuild() {
    let mut cluster = node_with("state_backend = 'sled'").await;
    let data = cluster.node(1).data_dir();
    fill_beyond_the_log(&cluster.client_of(1), std::slice::from_ref(&data)).await;
    flip_bits(&data);
    wait_for_alarm(&cluster, 1, "It cannot be rebuilt");
    cluster.at(1, "put k after kept").ok();
    let backup = cluster.directory().join("backup");
    cluster.polyarch(["backup".as_ref(), backup.as_os_str()]).ok();
    cluster.polyarch(["verify".as_ref(), backup.as_os_str()]).ok();

    cluster.node(1).stop();
    assert!(!data.join("rebuild.toml").exists());
    let report = cluster.polyarch(["verify".as_ref(), data.as_os_str()]).exits(3).text();
    assert!(report.contains("the log cannot rebuild it") && !report.contains("rebuilds it"), "{report}");
}

mod long {
    use super::*;

    /// Some of these leaves compress to exactly the size that sled damages.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "writes 100 MB"]
    async fn values_of_500_bytes_survive_a_clean_restart() {
        const KEYS: usize = 200_000;
        let mut cluster = Cluster::start_with(1, "[storage]\nlog_hours_min = 0\nmemtable_mib = 16\nsegment_mib = 8\n");
        let client = cluster.client_of(1);
        client.create_keyspace("k", KeyspaceKind::Lww).await.unwrap();
        let mut rng = Rng(62);
        for first in (0..KEYS).step_by(1_000) {
            let mut batch = client.batch();
            for number in first..first + 1_000 {
                let value: Vec<u8> = (0..491 + rng.next() % 31).map(|_| rng.next() as u8).collect();
                batch = batch.put("k", format!("{number:08}"), value);
            }
            batch.commit().await.unwrap();
        }
        cluster.node(1).stop();
        cluster.verify_equal_histories();
        cluster.node(1).serve();
        assert_eq!(cluster.at(1, "export k").ok().text().lines().count(), KEYS);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn voters_that_are_all_damaged_rebuild_the_root_and_a_placement_from_each_others_memory() {
        let mut cluster = Cluster::start_holding(&["eu", "eu", ""], &format!("{SMALL}{}", redis::open_gateway()));
        cluster.create_placement("eu", &[1, 2]);
        cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
        cluster.decided(1, "certify voters 1,2,3").ok();
        cluster.decided(1, "keyspace certify redis-0").ok();
        cluster.redis(1).expect("SET lock held NX", "OK");
        let roots: Vec<_> = (1..=3).map(|id| cluster.node(id).data_dir()).collect();
        let placement = cluster.directory_of("eu", 2);
        fill_beyond_the_log(&cluster.client_of(1), &roots).await;
        fill_beyond_the_log(&cluster.client_in("eu", 1), std::slice::from_ref(&placement)).await;

        roots.iter().for_each(|data| flip_bits(data));
        (1..).zip(&roots).for_each(|(id, data)| wait_until_rebuilt(&cluster, id, data, ""));
        flip_bits(&placement);
        wait_until_rebuilt(&cluster, 2, &placement, " --placement eu");

        cluster.wait_until_linked(WITHIN);
        cluster.wait_until_equal_in("eu", &[1, 2]);
        assert_has_the_filling(&cluster, 2, " --placement eu");
        for id in 1..=3 {
            assert_has_the_filling(&cluster, id, "");
            cluster.wait_for_group(id, "a quorum", |status| status["has_quorum"] == true);
            cluster.redis(id).expect("SET lock again NX; INCR turns", &format!("nil; {id}"));
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_node_that_a_damaged_record_has_stopped_restarts_and_rebuilds() {
        let (mut cluster, directories) = start_with_pruned_logs(2, SMALL).await;
        // The new process has no leaf in memory.
        cluster.node(2).stop();
        cluster.node(2).serve();
        cluster.wait_until_linked(WITHIN);
        // It rebuilds only if a member's heartbeat has shown it that the member has the data.
        cluster.at(2, "put k heartbeat awaited --write-concern all").ok();
        cluster.wait_until_linked(WITHIN);
        flip_bits(&directories[1]);
        for part in 0..MIB {
            cluster.at(1, &format!("put k fill-{part}-0 new")).ok();
        }
        wait_until_rebuilt(&cluster, 2, &directories[1], "");
        cluster.wait_until_linked(WITHIN);
        assert!(cluster.at(2, "events --alarms").ok().text().contains("storage failed"));
        assert_eq!(cluster.at(2, "get k fill-0-0").ok().text().trim(), "new");
        assert_has_the_filling(&cluster, 2, "");
    }
}
