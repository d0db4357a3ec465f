//! How an upgrade from the previous release finishes, in a ring with certified data and a restricted site.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::Value;

use crate::certified_upgrade::await_voters;
use crate::old_binary::{OldBinary, await_finished, upgrade};
use crate::support::programs::kill;
use crate::support::{BINARY, Cluster, EQUAL_MAX, Finished, START_MAX, eventually, finish};

const MEMBERS: [u32; 3] = [1, 2, 3];
const SHOP: &str = "shop-1";
const WRITES_MAX: usize = 5_000;
/// More than two rounds of reports, each of which could finish the upgrade.
const TWO_ROUNDS: Duration = Duration::from_secs(25);

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_ring_with_a_restricted_site_finishes_by_itself_under_load() {
    let (mut cluster, old, mut shop) = start_chain();
    let plain = Load::start(&old, "k");
    let certified = Load::start(&old, "accounts");
    upgrade_member(&mut cluster, 1);
    eventually("the reports", EQUAL_MAX, || (states(&cluster, false) == ["ready", "old", "old", "old"]).then_some(()));
    upgrade_member(&mut cluster, 2);
    upgrade_member(&mut cluster, 3);
    succeeding(|| old.run(&format!("put sales early v --placement {SHOP} --node {}", shop.address)));
    shop.start(&cluster, Path::new(BINARY));
    await_finished(&cluster, &MEMBERS);
    eventually("the site to report", EQUAL_MAX, || (states(&cluster, true) == ["finished"; 4]).then_some(()));
    succeeding(|| old.run("put accounts last v"));

    let written = [("k", plain.finish()), ("accounts", certified.finish())];
    cluster.wait_until_equal(&MEMBERS, EQUAL_MAX);
    for (keyspace, keys) in &written {
        assert!(!keys.is_empty(), "no write to `{keyspace}` was acknowledged");
        let stored = old.run(&format!("scan {keyspace} --keys-only")).ok().text();
        let lost: Vec<_> = keys.iter().filter(|key| !stored.lines().any(|line| line == *key)).collect();
        assert!(lost.is_empty(), "{keyspace}: {lost:?}");
    }
    succeeding(|| cluster.at(1, &format!("get sales early --placement {SHOP}")));
    let identity = cluster.directory_of(SHOP, 1).join("identity.toml");
    eventually("the placement to finish", EQUAL_MAX, || (format_in(&identity) == 9).then_some(()));
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn a_shop_that_stays_off_is_left_out_and_sends_everything_after_its_upgrade() {
    let (mut cluster, old, mut shop) = start_chain();
    shop.stop();
    MEMBERS.into_iter().for_each(|id| upgrade_member(&mut cluster, id));
    eventually("the reports", EQUAL_MAX, || {
        (states(&cluster, false) == ["ready", "ready", "ready", "unreachable"]).then_some(())
    });
    cluster.at(1, "upgrade finish --timeout 3s").exits(4).says("member 4");
    check_alarm(&mut cluster, "not reported by member 4");
    cluster.at(1, "upgrade finish --without 4").ok();
    await_finished(&cluster, &MEMBERS);
    assert!(!cluster.at(1, "alarms").text().contains("upgrade-unfinished"));
    cluster.at(1, "put k price 4.50").ok();
    for id in MEMBERS {
        let identity = cluster.directory_of(SHOP, id).join("identity.toml");
        eventually("the placement to finish", EQUAL_MAX, || (format_in(&identity) == 9).then_some(()));
    }

    shop.start(&cluster, &old.path);
    succeeding(|| old.run(&format!("put sales offline v --placement {SHOP} --node {}", shop.address)));
    eventually("both ends to name the release", START_MAX, || {
        let texts = [cluster.at(1, "alarms").text(), fs::read_to_string(&shop.log).unwrap()];
        texts.iter().all(|text| text.contains("0.10 or later")).then_some(())
    });
    old.run(&format!("get k price --node {}", shop.address)).exits(1);
    cluster.at(1, &format!("get sales offline --placement {SHOP}")).exits(1);

    shop.start(&cluster, Path::new(BINARY));
    succeeding(|| cluster.at(1, &format!("get sales offline --placement {SHOP}")));
    succeeding(|| old.run(&format!("get k price --node {}", shop.address)));
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn one_member_postpones_the_finish_so_that_another_can_go_back() {
    let older = OldBinary::previous().path;
    let mut cluster = Cluster::start_of(&older, 2, "");
    cluster.node(2).configure("[cluster]\nfinish_upgrades = false");
    upgrade(&mut cluster, 2);
    upgrade(&mut cluster, 1);
    eventually("the reports", EQUAL_MAX, || (states(&cluster, false) == ["ready", "postponing"]).then_some(()));
    OldCommandLine::of(&cluster, older.clone()).run("upgrade finish").ok();
    thread::sleep(TWO_ROUNDS);
    assert_eq!(states(&cluster, false), ["ready", "postponing"]);
    check_alarm(&mut cluster, "false at member 2");

    cluster.node(1).stop();
    cluster.node(1).set_binary(&older);
    cluster.node(1).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    eventually("the reports", EQUAL_MAX, || (states(&cluster, false) == ["old", "postponing"]).then_some(()));
    cluster.at(1, "upgrade finish --without 1").exits(4).says("member 1");

    upgrade(&mut cluster, 1);
    cluster.at(1, "upgrade finish --timeout 60s").ok();
    await_finished(&cluster, &[1, 2]);
}

#[test]
#[ignore = "needs a released binary in POLYARCH_OLD_BINARY"]
fn the_previous_command_line_backs_up_a_finished_node_but_cannot_undo() {
    let older = OldBinary::previous().path;
    let mut cluster = Cluster::start_of(&older, 1, "");
    let old = OldCommandLine::of(&cluster, older);
    old.run("keyspace create k --kind mv").ok();
    old.run("put k before v").ok();
    upgrade(&mut cluster, 1);
    assert_eq!(states(&cluster, true), ["finished"], "a single node finishes at its first start");
    let written = old.run("put k after v --json").ok().json();
    let undo = format!("undo {} --dry-run", written["gtid"].as_str().unwrap());
    assert_ne!(old.run(&undo).says("0.10 or later").code, Some(0));
    cluster.at(1, &undo).ok();

    let backup = cluster.directory().join("backup");
    old.run(&format!("backup {}", backup.display())).ok();
    assert_eq!(format_in(&backup.join("manifest.toml")), 8);
    let records = cluster.at(1, "scan k").ok().text();
    cluster.stop();
    let data = cluster.node(1).data_dir();
    fs::remove_dir_all(&data).unwrap();
    let config = cluster.node(1).config();
    cluster.polyarch([Path::new("restore"), &backup, Path::new("--config"), &config]).ok();
    assert_eq!(format_in(&data.join("identity.toml")), 9);
    cluster.node(1).serve();
    assert_eq!(succeeding(|| cluster.at(1, "scan k")).text(), records);
}

/// Starts a ring of three voters and a restricted site, all with the previous release.
fn start_chain() -> (Cluster, OldCommandLine, Shop) {
    let older = OldBinary::previous().path;
    let mut cluster = Cluster::prepare_of(&older, 3);
    MEMBERS.into_iter().for_each(|id| cluster.permit(id, "shop-*"));
    cluster.begin("");
    let old = OldCommandLine::of(&cluster, older);
    old.run("topology set ring").ok();
    old.run("keyspace create k --kind mv").ok();
    old.run("certify voters 1,2,3 --timeout 60s").ok();
    old.run("keyspace create accounts --kind lww --certified --timeout 60s").ok();
    old.run(&format!("site invite {SHOP} --dir . --timeout 60s")).ok();
    old.run(&format!("keyspace create sales --kind mv --placement {SHOP}")).ok();
    cluster.wait_until_equal_in(SHOP, &MEMBERS);
    let mut shop = Shop { process: None, address: cluster.unused_address(), log: cluster.directory().join("shop.log") };
    shop.start(&cluster, &old.path);
    succeeding(|| old.run(&format!("put sales first v --placement {SHOP} --node {}", shop.address)));
    succeeding(|| cluster.at(1, &format!("get sales first --placement {SHOP}")));
    cluster.wait_until_equal(&MEMBERS, EQUAL_MAX);
    (cluster, old, shop)
}

fn upgrade_member(cluster: &mut Cluster, server_id: u32) {
    upgrade(cluster, server_id);
    await_voters(cluster);
}

/// The states in `upgrade status`, which must report the upgrade as finished or not.
#[track_caller]
fn states(cluster: &Cluster, is_finished: bool) -> Vec<String> {
    let status = cluster.polyarch(["upgrade", "status", "--json"]).ok().json();
    assert_eq!(status["finished"], is_finished, "{status}");
    status["members"].as_array().unwrap().iter().map(|member| member["state"].as_str().unwrap().to_owned()).collect()
}

/// Moves node 1's first start with this release into the past, and waits for the alarm.
fn check_alarm(cluster: &mut Cluster, words: &str) {
    let path = cluster.node(1).data_dir().join("upgrade.json");
    eventually("the first round", EQUAL_MAX, || path.exists().then_some(()));
    assert!(!cluster.at(1, "alarms").text().contains("upgrade-unfinished"));
    cluster.node(1).stop();
    let mut progress: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    progress["since_ms"] = 0.into();
    fs::write(&path, progress.to_string()).unwrap();
    cluster.node(1).serve();
    eventually("the alarm", EQUAL_MAX, || {
        let alarms = cluster.at(1, "alarms").text();
        (alarms.contains("upgrade-unfinished") && alarms.contains(words)).then_some(())
    });
}

pub(crate) fn format_in(path: &Path) -> i64 {
    let table: toml::Table = fs::read_to_string(path).unwrap().parse().unwrap();
    table["format"].as_integer().unwrap()
}

#[track_caller]
fn succeeding(run: impl Fn() -> Finished) -> Finished {
    eventually("a successful command", START_MAX, || Some(run()).filter(|finished| finished.code == Some(0)))
}

/// A command in the cluster's directory, without the variables of the tests.
fn command_in(directory: &Path, binary: &Path) -> Command {
    let mut command = Command::new(std::path::absolute(binary).unwrap());
    command.current_dir(directory).env_clear();
    command
}

#[derive(Clone)]
struct OldCommandLine {
    path: PathBuf,
    directory: PathBuf,
}

impl OldCommandLine {
    fn of(cluster: &Cluster, path: PathBuf) -> Self {
        Self { path, directory: cluster.directory().to_owned() }
    }

    fn run(&self, line: &str) -> Finished {
        let mut command = command_in(&self.directory, &self.path);
        command.env("POLYARCH_PROFILE", "client.toml").args(line.split(' '));
        finish(command, b"")
    }
}

/// A thread that writes new keys with the previous command line, until it is finished or dropped.
struct Load {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<Vec<String>>>,
}

impl Load {
    fn start(old: &OldCommandLine, keyspace: &'static str) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let old = old.clone();
        let stop = is_stopped.clone();
        let thread = thread::spawn(move || {
            let keys =
                (0..WRITES_MAX).take_while(|_| !stop.load(Ordering::Relaxed)).map(|count| format!("key-{count}"));
            keys.filter(|key| old.run(&format!("put {keyspace} {key} v")).code == Some(0)).collect()
        });
        Self { is_stopped, thread: Some(thread) }
    }

    /// Returns the keys whose writes were acknowledged.
    fn finish(mut self) -> Vec<String> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// The restricted site, which is server 4.
struct Shop {
    process: Option<Child>,
    address: String,
    log: PathBuf,
}

impl Shop {
    /// Ends the running process, if there is one, and starts another.
    fn start(&mut self, cluster: &Cluster, binary: &Path) {
        self.stop();
        let mut start = command_in(cluster.directory(), binary);
        start.args(["start", &format!("{SHOP}.invitation"), "--dir", SHOP]);
        start.env("POLYARCH_LISTEN", &self.address).env("POLYARCH_HTTP_LISTEN", "127.0.0.1:0");
        start.stdout(Stdio::null()).stderr(File::create(&self.log).unwrap());
        self.process = Some(start.spawn().unwrap());
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            kill(&mut process);
        }
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        self.stop();
        if thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}
