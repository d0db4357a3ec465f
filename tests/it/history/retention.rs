//! The log that is kept although no member needs it.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use polyarch_client::KeyspaceKind;
use tokio::time::{Instant, sleep};

use super::WITHIN;
use crate::support::placements::contains;
use crate::support::{Cluster, eventually};

const SMALL: &str = "segment_mib = 1\ncheckpoint_log_mib = 1\n";

/// The placement keeps no history, and gets the same writes as the root. It shows when the root could have pruned.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_log_outlasts_a_restart_after_which_its_files_look_a_year_old() {
    let settings = format!("[storage]\n{SMALL}[placement_storage]\n{SMALL}log_hours_min = 0\n");
    let mut cluster = Cluster::start_holding(&["eu"], &settings);
    cluster.create_placement("eu", &[1]);
    let root = cluster.client_of(1);
    root.create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    root.put("k", "first", "value").await.unwrap();
    for _ in 0..8 {
        root.put("k", "padding", vec![0; 500_000]).await.unwrap();
    }
    cluster.node(1).stop();
    let data = cluster.node(1).data_dir();
    for segment in fs::read_dir(data.join("log")).unwrap() {
        let file = File::options().write(true).open(segment.unwrap().path()).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(365 * 86_400)).unwrap();
    }
    cluster.node(1).serve();
    cluster.wait_until_equal_in("eu", &[1]);

    let clients = [cluster.client_of(1), cluster.client_in("eu", 1)];
    let first_of_placement = cluster.directory_of("eu", 1).join("log/0000000001.log");
    let deadline = Instant::now() + WITHIN;
    while first_of_placement.exists() {
        assert!(Instant::now() < deadline, "the placement's log is not pruned");
        for client in &clients {
            client.put("k", "padding", vec![0; 500_000]).await.unwrap();
        }
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(cluster.at(1, "log find k first --json").ok().json_lines().len(), 1);
    assert!(!cluster.at(1, "log find k padding --json --placement eu").ok().json_lines().is_empty());
}

#[test]
fn the_age_limit_removes_the_log_of_an_idle_node_which_reports_the_gap_to_its_last_backup() {
    let mut cluster = Cluster::start_with(1, "[storage]\nlog_hours_max = 1\n");
    cluster.at(1, "keyspace create k --kind mv").ok();
    let path = |name: &str| cluster.directory().join(name).display().to_string();
    cluster.at(1, &format!("backup {}", path("monday"))).ok();
    cluster.at(1, &format!("backup {} --since {}", path("tuesday"), path("monday"))).ok();
    cluster.at(1, "put k kept value").ok();
    cluster.at(1, "put k deleted a-deleted-value").ok();
    cluster.at(1, "delete k deleted").ok();
    let log = cluster.node(1).data_dir().join("log");
    let segments = || fs::read_dir(&log).unwrap().map(|segment| segment.unwrap().path());
    cluster.node(1).stop();
    cluster.node(1).serve();
    let is_closed = || segments().max().is_some_and(|active| !contains(&active, "deleted"));
    eventually("the active segment to be closed", WITHIN, || is_closed().then_some(()));
    assert!(contains(&log, "a-deleted-value"));
    let has_alarm = || cluster.at(1, "alarms").text().contains("backup-gap");
    assert!(!has_alarm());

    for segment in segments().map(|path| File::options().write(true).open(path).unwrap()).collect::<Vec<_>>() {
        segment.set_modified(SystemTime::now() - Duration::from_secs(2 * 3_600)).unwrap();
    }
    eventually("the segments to be removed", WITHIN, || (!contains(&log, "a-deleted-value")).then_some(()));
    eventually("the alarm", WITHIN, || has_alarm().then_some(()));
    cluster.node(1).kill();
    cluster.node(1).serve();
    assert_eq!(cluster.at(1, "get k kept").ok().text().trim(), "value");
    cluster.at(1, "put k later value").ok();
    cluster.stop();
    cluster.polyarch(["verify".as_ref(), log.parent().unwrap().as_os_str()]).ok();
}
