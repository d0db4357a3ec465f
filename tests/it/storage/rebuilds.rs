//! What clients see while a node rebuilds its state store, and the conditions under which a rebuild must begin.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use polyarch_client::KeyspaceKind;
use redis::{Commands, Connection, RedisResult};

use super::damage::{MIB, SMALL, WITHIN, assert_has_the_filling, fill_beyond_the_log, flip_bits};
use super::damage::{request_rebuild, wait_for_alarm};
use super::{BACKENDS, KEYS_PER_MIB, VALUE_BYTES, fill};
use crate::disk_full::disk::SmallDisk;
use crate::disk_full::namespace::run_isolated;
use crate::support::gateways::logged_address;
use crate::support::redis::open_gateway;
use crate::support::writers::Rng;
use crate::support::{Cluster, bytes_of, eventually};

/// The keys of one client, and the writes of them that the damaged node takes while it is cut off.
const KEYS: usize = 50;
const UNREPLICATED: u64 = 2_000;

/// A client that is the only writer of its keys. It increases their versions, and checks every read.
struct Client {
    /// The log of its node, whose gateway has another port after each restart.
    log: PathBuf,
    database: u32,
    name: String,
    connection: Option<Connection>,
    /// By key, the newest version that was acknowledged or read.
    versions: [u64; KEYS],
    last_version: u64,
    acknowledged: u64,
}

impl Client {
    fn new(cluster: &mut Cluster, server_id: u32, database: u32) -> Self {
        let log = cluster.node(server_id).log();
        let name = format!("{server_id}-{database}");
        Self { log, database, name, connection: None, versions: [0; KEYS], last_version: 0, acknowledged: 0 }
    }

    /// Reads a key and writes it. A node may reject both, or close the connection.
    fn step(&mut self) {
        if self.try_step().is_err() {
            self.connection = None;
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn try_step(&mut self) -> RedisResult<()> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => {
                let url = format!("redis://{}/{}", logged_address(&self.log, "redis"), self.database);
                none.insert(redis::Client::open(url)?.get_connection()?)
            }
        };
        connection.set_read_timeout(Some(WITHIN))?;
        self.last_version += 1;
        let at = self.last_version as usize % KEYS;
        let key = format!("{}-{at}", self.name);
        let found = connection.get::<_, Option<u64>>(&key)?.unwrap_or(0);
        assert!(found >= self.versions[at], "{key} went back from {} to {found}", self.versions[at]);
        self.versions[at] = found;
        connection.set::<_, _, ()>(&key, self.last_version)?;
        self.versions[at] = self.last_version;
        self.acknowledged += 1;
        Ok(())
    }

    fn write(&mut self, writes: u64) {
        let end = self.acknowledged + writes;
        let deadline = std::time::Instant::now() + WITHIN;
        while self.acknowledged < end {
            assert!(std::time::Instant::now() < deadline, "no write of client {} is accepted", self.name);
            self.step();
        }
    }
}

/// Ends the clients, also if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Starts a prepared cluster whose logs can no longer rebuild the keyspace `k`.
async fn begin_with_pruned_logs(cluster: &mut Cluster, backend: &str) -> Vec<PathBuf> {
    cluster.begin(&format!("{SMALL}state_backend = '{backend}'\n{}", open_gateway()));
    cluster.client_of(1).create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
    let directories: Vec<_> = cluster.server_ids().into_iter().map(|id| cluster.node(id).data_dir()).collect();
    fill_beyond_the_log(&cluster.client_of(1), &directories).await;
    cluster.wait_until_linked(WITHIN);
    directories
}

/// Damages the values of the keys `fill-N-1` in fjall's tables, and nothing that a start reads.
fn flip_bits_in_the_filling(data: &Path) {
    let mut rng = Rng(7);
    let words = std::iter::repeat_with(|| rng.next()).skip(VALUE_BYTES / 8);
    let beginnings: Vec<u64> = words.step_by(KEYS_PER_MIB as usize * VALUE_BYTES / 8).take(MIB as usize).collect();
    for table in fs::read_dir(data.join("state/0001/keyspaces/1/tables")).unwrap() {
        let path = table.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let mut word = 0;
        for byte in &mut bytes {
            word = word >> 8 | u64::from(*byte) << 56;
            *byte ^= u8::from(beginnings.contains(&word));
        }
        fs::write(path, bytes).unwrap();
    }
}

/// Three voters with plain and certified clients. Each damaged node first takes writes that no other member has.
async fn history_through_rebuilds(backend: &str, damaged: &[u32]) {
    let mut cluster = Cluster::prepare(3);
    let directories = begin_with_pruned_logs(&mut cluster, backend).await;
    cluster.decided(1, "certify voters 1,2,3").ok();
    cluster.decided(1, "keyspace certify redis-1").ok();
    let mut plain = [1, 2, 3].map(|id| Client::new(&mut cluster, id, 0));
    let mut certified = [1, 2, 3].map(|id| Client::new(&mut cluster, id, 1));
    for &id in damaged {
        let data = &directories[id as usize - 1];
        plain.iter_mut().chain(&mut certified).for_each(|client| client.write(KEYS as u64));
        cluster.wait_until_linked(WITHIN);
        cluster.isolate(id);
        plain[id as usize - 1].write(UNREPLICATED);
        flip_bits(data);
        wait_for_alarm(&cluster, id, "damaged");
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            for client in plain.iter_mut().chain(&mut certified) {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        client.step();
                        thread::sleep(Duration::from_millis(20));
                    }
                });
            }
            // The node may be restarting already.
            cluster.server_ids().into_iter().filter(|other| *other != id).for_each(|other| {
                cluster.on_end(other, id, &["heal", "--no-wait"]);
                eventually("the heal", WITHIN, || {
                    (cluster.at(id, &format!("link heal {other} --no-wait")).code == Some(0)).then_some(())
                });
            });
            eventually("the rebuild", WITHIN, || {
                assert!(cluster.node(id).is_running(), "node {id} has ended");
                let is_pending = ["rebuild.toml", "loading", "salvage"].iter().any(|name| data.join(name).exists());
                (data.join("state.damaged-1").exists() && !is_pending).then_some(())
            });
        });
    }
    plain.iter_mut().chain(&mut certified).for_each(|client| client.write(KEYS as u64));
    cluster.wait_until_equal(&[1, 2, 3], WITHIN);
    for id in 1..=3 {
        assert_has_the_filling(&cluster, id, "");
        assert!(!cluster.at(id, "events --alarms").ok().text().contains("salvage-stuck"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_meets_damage_while_it_catches_up_rebuilds() {
    let mut cluster = Cluster::prepare(2);
    let directories = begin_with_pruned_logs(&mut cluster, "fjall").await;
    cluster.node(2).stop();
    flip_bits_in_the_filling(&directories[1]);
    for part in 0..MIB {
        cluster.at(1, &format!("put k fill-{part}-1 new")).ok();
    }
    cluster.node(2).serve();
    eventually("the rebuild", WITHIN, || directories[1].join("state.damaged-1").exists().then_some(()));
    cluster.wait_until_linked(WITHIN);
    assert!(cluster.at(2, "events --alarms").ok().text().contains("storage failed"));
    assert_has_the_filling(&cluster, 2, "");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn no_read_goes_back_while_each_voter_rebuilds_on_either_backend() {
        for backend in BACKENDS {
            history_through_rebuilds(backend, &[1, 2, 3]).await;
        }
    }

    #[test]
    #[ignore = "long, and needs mounts (`unshare -rm` or root)"]
    fn the_history_of_the_log_leaves_space_for_a_rebuild() {
        run_isolated(async || {
            let mut cluster = Cluster::prepare(2);
            let _disk = SmallDisk::under(&mut cluster, 2, 200);
            cluster
                .begin("[storage]\nsegment_mib = 1\nmemtable_mib = 4\ndisk_reserve_mib = 8\nstate_backend = 'fjall'\n");
            let client = cluster.client_of(1);
            client.create_keyspace("k", KeyspaceKind::Mv).await.unwrap();
            fill(&client, "k", 30).await;
            for round in 0..200u8 {
                client.put("k", "padding", vec![round; 1_000_000]).await.unwrap();
            }
            cluster.wait_until_equal(&[1, 2], WITHIN);
            let data = cluster.node(2).data_dir();
            assert!(bytes_of(&data.join("log")) > 20 << 20, "there is a history");
            flip_bits(&data);
            eventually("the rebuild", WITHIN, || data.join("state.damaged-1").exists().then_some(()));
            cluster.wait_until_linked(WITHIN);
        });
    }

    /// The recovered write sets can be applied only in a second pass, after the snapshot.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn the_first_read_after_a_rebuild_has_the_last_unreplicated_write() {
        let mut cluster = Cluster::prepare(2);
        let directories = begin_with_pruned_logs(&mut cluster, "fjall").await;
        cluster.isolate(2);
        let mut client = Client::new(&mut cluster, 2, 0);
        client.write(UNREPLICATED);
        cluster.node(2).stop();
        request_rebuild(&directories[1]);
        cluster.on_end(1, 2, &["heal", "--no-wait"]);
        cluster.node(2).serve();
        client.write(KEYS as u64);
    }
}
