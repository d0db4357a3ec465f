//! A rolling upgrade of three voters under certified writes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use polyarch_client::Client;
use tokio::task::JoinSet;

use crate::old_binary::OldBinary;
use crate::support::{BINARY, Cluster, EQUAL_MAX, eventually};

const NODES: [u32; 3] = [1, 2, 3];

#[derive(Default)]
struct Progress {
    commits: AtomicUsize,
    is_stopped: AtomicBool,
}

/// Writes new keys, and returns those that were acknowledged.
async fn write(client: Client, prefix: u32, progress: Arc<Progress>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for count in (0..).take_while(|_| !progress.is_stopped.load(Ordering::Relaxed)) {
        let key = format!("{prefix}.{count}");
        if client.put("accounts", &key, "v").await.is_ok() {
            progress.commits.fetch_add(1, Ordering::Relaxed);
            acknowledged.push(key);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    acknowledged
}

#[track_caller]
fn await_commits(progress: &Progress) {
    let target = progress.commits.load(Ordering::Relaxed) + 30;
    eventually("commits", EQUAL_MAX, || (progress.commits.load(Ordering::Relaxed) >= target).then_some(()));
}

#[track_caller]
pub(crate) fn await_voters(cluster: &Cluster) {
    eventually("all voters to vote", EQUAL_MAX, || {
        let status = cluster.at(1, "certify status --json --timeout 2s").json_lines().pop()?;
        let members = status["members"].as_array()?;
        let votes = |member: &&serde_json::Value| member["role"] == "leader" || member["role"] == "follower";
        (status["has_quorum"] == true && members.iter().filter(votes).count() == NODES.len()).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
async fn no_certified_write_is_lost_during_an_upgrade() {
    let mut cluster = Cluster::start_of(&OldBinary::previous().path, 3, "");
    cluster.at(1, "certify voters 1,2,3 --timeout 60s").ok();
    cluster.at(1, "keyspace create accounts --kind lww --certified --timeout 60s").ok();
    let progress = Arc::new(Progress::default());
    let writers: JoinSet<_> = NODES.iter().map(|id| write(cluster.client_of(*id), *id, progress.clone())).collect();
    for id in NODES {
        await_commits(&progress);
        cluster.node(id).stop();
        await_commits(&progress);
        cluster.node(id).set_binary(Path::new(BINARY));
        cluster.node(id).serve();
        await_voters(&cluster);
    }
    cluster.at(1, "upgrade finish").ok();
    cluster.wait_for_links(EQUAL_MAX);
    await_commits(&progress);

    // A voter restarts with a majority.
    cluster.node(3).kill();
    await_commits(&progress);
    cluster.node(2).kill();
    cluster.node(2).serve();
    await_commits(&progress);
    cluster.node(3).serve();
    progress.is_stopped.store(true, Ordering::Relaxed);
    let acknowledged = writers.join_all().await.concat();
    cluster.wait_until_equal(&NODES, EQUAL_MAX);
    let stored = cluster.at(3, "scan accounts --keys-only --stale").ok().text();
    let lost: Vec<_> = acknowledged.iter().filter(|key| !stored.lines().any(|line| line == *key)).collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert_eq!(cluster.at(3, "conflicts list --all --keyspace accounts").ok().text(), "");
    cluster.stop();
    cluster.verify_equal_histories();
}
