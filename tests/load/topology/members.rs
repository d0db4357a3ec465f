//! Draining, removing and readmitting members, and two running processes with one server id.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use polyarch_client::{Client, KeyspaceKind, MemberStatus, NodeAddress, Profile};

use crate::support::writers::{Rng, Writers};
use crate::support::{Cluster, command, eventually, programs};
use crate::topology::watch::{Statuses, Watch};
use crate::topology::{EQUAL_WITHIN, assert_nothing_lost, cluster_with_keyspace, turn};

const SHAPED_WITHIN: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_drained_under_load_removed_and_readmitted() {
    let _turn = turn().await;
    let (seed, _) = Rng::from_environment();
    let mut cluster = cluster_with_keyspace(4, KeyspaceKind::Mv, "").await;
    let (all, left) = (cluster.server_ids(), [1, 2, 4]);
    let (of_all, of_left) = (Watch::of(&cluster, &all), Watch::of(&cluster, &left));
    let clients: Vec<_> = all.iter().map(|id| cluster.client_of(*id)).collect();
    let writers = Writers::start(&clients, 2, "k", seed);
    of_all.until_written(100).await;

    cluster.polyarch(["node", "drain", "3", "--node", &cluster.address(1)]).ok();
    let drained = Instant::now();
    let refused = cluster.client_of(3).put("k", "late", "to nobody").await.expect_err("a drained node takes no writes");
    assert!(refused.is_refusal(), "{refused}");
    assert!(cluster.status(3).is_some_and(|status| !status["writes_refused"].is_null()));
    cluster.node(3).kill();
    let history = writers.finish().await;
    let of_3 = || history.all_acked().iter().filter(|write| write.gtid.is_some_and(|gtid| gtid.origin.server_id == 3));
    assert!(of_3().all(|write| write.acked_at.is_some_and(|at| at < drained)), "a drained node took a write");
    cluster.wait_until_equal(&left, EQUAL_WITHIN);
    assert_nothing_lost(&cluster, &history, &left, seed).await;

    cluster.polyarch(["node", "remove", "3", "--node", &cluster.address(1)]).ok();
    until_known_as(&of_left, MemberStatus::Removed).await;
    cluster.node(3).serve();
    cluster.polyarch(["node", "rejoin", "3", "--node", &cluster.address(1)]).ok();
    of_all.until_shaped("mesh", SHAPED_WITHIN).await;
    until_known_as(&of_left, MemberStatus::Active).await;
    eventually("node 3 to take writes again", SHAPED_WITHIN, || {
        cluster.status(3).filter(|status| status["writes_refused"].is_null())
    });
    cluster.client_of(3).put("k", "back", "again").await.expect("it is a member again");
    cluster.wait_until_equal(&all, EQUAL_WITHIN);
    println!("drained under load: {} of {} writes on the drained node", of_3().count(), history.acked_len());
    cluster.stop();
    cluster.verify_equal_histories();
}

#[test]
fn a_member_that_cannot_be_dialled_is_logged_as_a_warning() {
    let mut cluster = Cluster::start(2);
    cluster.node(2).stop();
    let (address, log) = (cluster.address(2), cluster.node(1).log());
    eventually("the warning", SHAPED_WITHIN, || {
        let is_warning =
            |line: &str| ["WARN", "cannot connect to a member", &address].iter().all(|part| line.contains(part));
        fs::read_to_string(&log).ok()?.lines().any(is_warning).then_some(())
    });
}

async fn until_known_as(watch: &Watch, status: MemberStatus) {
    let is_known =
        |s: &Statuses| s.values().all(|s| s.peers.iter().any(|peer| peer.server_id == 3 && peer.status == status));
    watch.until(&format!("member 3 to be {}", status.as_str()), SHAPED_WITHIN, is_known).await;
}

/// Two nodes have joined but have not yet received the cluster's data, and connect to each other while its only member
/// is down. That member has no peers to dial.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_meet_each_other_before_any_member_still_find_the_cluster() {
    let _turn = turn().await;
    let mut cluster = Cluster::prepare(3);
    let config = cluster.node(1).config();
    let text = fs::read_to_string(&config).expect("the configuration can be read");
    let peers = text.lines().find(|line| line.starts_with("peers = ")).expect("it names peers");
    fs::write(&config, text.replace(peers, "peers = []")).expect("it can be written");
    cluster.node(1).found();
    cluster.node(1).serve();
    for id in [2, 3] {
        cluster.node(id).found();
    }
    cluster.node(1).stop();
    for id in [2, 3] {
        cluster.node(id).serve();
    }
    for (id, peer) in [(2, 3), (3, 2)] {
        let log = cluster.node(id).log();
        eventually(&format!("node {id} to meet node {peer}"), SHAPED_WITHIN, || {
            fs::read_to_string(&log).ok()?.contains(&format!("link to member {peer} is up")).then_some(())
        });
    }
    cluster.node(1).serve();
    cluster.wait_until_linked(SHAPED_WITHIN);
    cluster.stop();
}

/// The active alarms of the process at this address, if `twin` is among them. `None` if it does not respond.
fn twin_alarm(cluster: &Cluster, address: &str) -> Option<Option<String>> {
    let finished = cluster.polyarch(["alarms", "--json", "--timeout", "2s", "--node", address]);
    matches!(finished.code, Some(0 | 1)).then(|| Some(finished.text()).filter(|text| text.contains("\"twin\"")))
}

/// The alarms that the process at this address has logged, as text.
fn alarms(cluster: &Cluster, address: &str) -> String {
    cluster.polyarch(["events", "--alarms", "--json", "--node", address]).ok().text()
}

fn client_at(cluster: &Cluster, address: &str) -> Client {
    let address: NodeAddress = address.parse().expect("it is an address");
    let profile = Profile::load(cluster.profile()).expect("`certs dev` wrote it");
    Client::connect(profile).expect("a client needs no node yet").only(&address)
}

/// A second running process of a node, with a copy of its data. It is killed on drop.
struct Twin(Child);

impl Twin {
    fn start(cluster: &mut Cluster, server_id: u32, address: &str) -> Self {
        let config = Self::configure(cluster, server_id, address);
        let log = fs::File::create(cluster.directory().join("twin.log")).expect("a log file can be made");
        let mut command = command();
        command.args(["start", "--config"]).arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        Self(command.spawn().expect("the binary can be started"))
    }

    /// Copies its data and its configuration, with another port.
    fn configure(cluster: &mut Cluster, server_id: u32, address: &str) -> PathBuf {
        let original = cluster.address(server_id);
        let (data, copy) = (cluster.node(server_id).data_dir(), cluster.directory().join("data/twin"));
        copy_directory(&data, &copy);
        let text = fs::read_to_string(cluster.node(server_id).config()).expect("`certs dev` wrote it");
        let text = text.replace(&format!("data/node-{server_id}"), "data/twin");
        let text = text.replace(&format!("listen = \"{original}\""), &format!("listen = \"{address}\""));
        let config = cluster.directory().join("twin.toml");
        fs::write(&config, text).expect("the configuration can be written");
        config
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        programs::kill(&mut self.0);
    }
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory can be made");
    for entry in fs::read_dir(from).expect("it is a directory") {
        let entry = entry.expect("it can be read");
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        match path.is_dir() {
            true => copy_directory(&path, &copy),
            false => drop(fs::copy(&path, &copy).expect("it can be copied")),
        }
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_removed_node_logs_its_removal_once_and_stops_redialling() {
        let mut cluster = Cluster::start(2);
        cluster.node(2).kill();
        cluster.polyarch(["node", "remove", "2", "--force", "--node", &cluster.address(1)]).ok();
        let log = |cluster: &mut Cluster, id| fs::read_to_string(cluster.node(id).log()).expect("the node has a log");
        cluster.node(2).serve();
        eventually("node 2 to learn of its removal", SHAPED_WITHIN, || {
            cluster.status(2).filter(|status| status["status"] == "removed")
        });
        // Each dial is logged, and without the pause one of the two nodes would dial at least every two seconds.
        let (mut logs, mut quiet_since) = ([String::new(), String::new()], Instant::now());
        eventually("both logs to stay unchanged for seven seconds", 2 * SHAPED_WITHIN, || {
            let now = [1, 2].map(|id| log(&mut cluster, id));
            if now != logs {
                (logs, quiet_since) = (now, Instant::now());
            }
            (quiet_since.elapsed() > Duration::from_secs(7)).then_some(())
        });
        assert_eq!(
            logs[1].lines().filter(|line| line.contains("WARN") && line.contains("removed")).count(),
            1,
            "{}",
            logs[1]
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn two_processes_with_one_server_id_accept_only_plain_writes_until_one_is_gone() {
        let _turn = turn().await;
        let mut cluster = cluster_with_keyspace(3, KeyspaceKind::Mv, "").await;
        cluster.client_of(2).put("k", "before", "the copy").await.expect("node 2 takes writes");
        let addresses = [cluster.address(2), cluster.unused_address()];
        let names_both = |text: &str| addresses.iter().all(|address| text.contains(address));
        let twin = Twin::start(&mut cluster, 2, &addresses[1]);
        for address in &addresses {
            let client = client_at(&cluster, address);
            eventually(&format!("the process at {address} to name both"), SHAPED_WITHIN, || {
                twin_alarm(&cluster, address)?.filter(|text| names_both(text))
            });
            client.put("k", address.clone(), "sold").await.expect("both accept plain writes");
            let refused = client.create_keyspace("other", KeyspaceKind::Lww).await.expect_err("that needs one process");
            assert!(refused.is_refusal(), "{refused}");
            let told = alarms(&cluster, address);
            let is_told = told.contains("two running processes have server id 2") && names_both(&told);
            assert!(is_told, "no alarm with both addresses at {address}: {told}");
        }
        let others = [1, 3].map(|id| alarms(&cluster, &cluster.address(id)));
        assert!(others.iter().any(|alarms| names_both(alarms)), "no other member names both addresses: {others:#?}");
        for address in &addresses {
            eventually("the writes of both to arrive", Duration::from_secs(40), || {
                (cluster.polyarch(["get", "k", address, "--node", &cluster.address(1)]).code == Some(0)).then_some(())
            });
        }
        drop(twin);
        // The alarm lasts for 15 s after the last report of a duplicate.
        eventually("the alarm of node 2 to end", Duration::from_secs(40), || {
            twin_alarm(&cluster, &addresses[0])?.is_none().then_some(())
        });
        cluster.client_of(2).put("k", "after", "alone again").await.expect("node 2 is alone again");
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        cluster.stop();
        cluster.verify_equal_histories();
    }
}
