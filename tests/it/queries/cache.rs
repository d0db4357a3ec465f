//! A start uses the index cache only if it fits the data.

use std::fs;
use std::path::PathBuf;

use serde_json::json;

use super::documents::Documents;
use crate::coordination::ring::{SHORT_LOG, WITHIN};
use crate::http::api::{Api, Sites};
use crate::support::placements::contains;
use crate::support::{Cluster, ClusterNode, eventually, gateways};

const INDEX: [&str; 1] = ["/n"];
const LOADED: &str = "loaded the index cache";

/// A cluster whose node 1 has written its cache in the background.
struct Cached {
    sites: Sites,
}

impl Cached {
    fn start(nodes: u32, settings: &str) -> Self {
        let mut cached = Self { sites: Sites::start(nodes, settings) };
        cached.documents().fill((0..1_010).map(|n| (n.to_string(), json!({"n": n}))));
        cached.documents().add_index(&INDEX);
        cached.file(1);
        cached
    }

    fn documents(&self) -> Documents {
        Documents::at(self.sites.admin(1))
    }

    fn node(&mut self) -> &mut ClusterNode {
        self.sites.cluster.node(1)
    }

    fn file(&mut self, server_id: u32) -> PathBuf {
        let directory = self.sites.cluster.node(server_id).data_dir().join("index-cache");
        eventually("a cache file", WITHIN, || {
            fs::read_dir(&directory).ok()?.flatten().map(|entry| entry.path()).find(|path| path.extension().is_some())
        })
    }

    /// Starts the node, and waits for a line of its log.
    #[track_caller]
    fn serve(&mut self, line: &str) {
        let log = self.node().log();
        let before = fs::read(&log).unwrap().len();
        self.node().serve();
        eventually(line, WITHIN, || fs::read_to_string(&log).unwrap()[before..].contains(line).then_some(()));
    }

    /// Kills the node, and starts it with these bytes as its cache.
    #[track_caller]
    fn restart_with(&mut self, (path, bytes): &(PathBuf, Vec<u8>), line: &str) {
        if self.node().is_running() {
            self.node().kill();
        }
        fs::write(path, bytes).unwrap();
        self.serve(line);
    }

    fn copy(&mut self) -> (PathBuf, Vec<u8>) {
        let path = self.file(1);
        let bytes = fs::read(&path).unwrap();
        (path, bytes)
    }

    /// Checks the keys whose numbers are below 3, in the order of those numbers.
    #[track_caller]
    fn check(&self, keys: &str) {
        let documents = self.documents();
        documents.wait_for_index(&INDEX);
        let conditions = json!([{"path": "/n", "op": "lt", "value": 3}]);
        assert_eq!(documents.keys(&json!({"where": conditions, "sort": "/n", "limit": 9})).join(" "), keys);
        // A count reads only the index.
        let totals = documents.page("totals", &json!({"where": conditions}));
        assert_eq!(totals["totals"][0]["count"], keys.split(' ').count(), "{totals}");
    }
}

#[test]
fn a_cache_is_continued_from_the_log_unless_it_is_damaged_newer_or_for_other_types() {
    let mut cached = Cached::start(1, "");
    let first = cached.copy();
    let image = cached.node().stop_and_take_image();
    cached.serve("changed=0");
    cached.documents().delete("0");
    cached.documents().fill_from(&json!({"1": {"n": 7}, "9": {"n": 1}, "new": {"n": 0}}));
    cached.restart_with(&first, "changed=4");
    // A stop right after a recovery must not store the entries from before it.
    cached.node().stop();
    let second = cached.copy();
    cached.serve("changed=0");
    cached.check("new 9 2");

    let mut damaged = second.clone();
    damaged.1[second.1.len() / 2] ^= 1;
    cached.restart_with(&damaged, "damaged");
    cached.check("new 9 2");

    cached.node().kill();
    cached.node().restore_image(&image);
    cached.restart_with(&second, "has writes that this node is missing");
    cached.check("0 1 2");

    cached.documents().declare("/n", "@number");
    cached.restart_with(&first, "other declarations");
    cached.check("0 1 2");
}

#[test]
fn a_cache_follows_the_definitions_the_name_and_a_truncation_of_its_keyspace() {
    let mut cached = Cached::start(1, "");
    let first = cached.copy();
    cached.documents().remove_index(&INDEX);
    eventually("the removal", WITHIN, || (!first.0.exists()).then_some(()));
    cached.documents().delete("1");
    cached.documents().add_index(&["/other"]);
    cached.documents().add_index(&INDEX);
    cached.sites.cluster.at(1, "keyspace rename doc renamed").ok();
    cached.restart_with(&first, LOADED);
    cached.sites.cluster.at(1, "keyspace rename renamed doc").ok();
    cached.documents().wait_for_index(&["/other"]);
    cached.check("0 2");

    cached.documents().post("truncate", json!({})).ok();
    cached.documents().put("only", &json!({"n": 1}));
    cached.restart_with(&first, "opened");
    cached.check("only");
    eventually("the removal", WITHIN, || (!first.0.exists()).then_some(()));
}

#[test]
fn a_cache_yields_to_a_purge_and_to_the_memory_limit() {
    let mut cached = Cached::start(1, "");
    cached.documents().put("erased-key", &json!({"n": 0}));
    cached.check("0 erased-key 1 2");
    cached.node().stop();
    let earlier = cached.copy();
    cached.serve(LOADED);
    cached.documents().delete("erased-key");
    cached.node().kill();
    assert!(contains(&earlier.0, "erased-key"));
    let config = cached.node().config();
    cached.sites.cluster.polyarch(["storage", "purge", "--yes", "--config", config.to_str().unwrap()]).ok();
    assert!(!contains(&cached.node().data_dir(), "erased-key"));
    cached.restart_with(&earlier, "the log is missing writes");
    cached.check("0 1 2");

    let current = cached.copy();
    cached.node().set_environment("POLYARCH_INDEXES_MEMORY_MIB", "0");
    cached.restart_with(&current, "exceed their memory limit");
    assert_eq!(cached.documents().keys(&json!({"where": [{"path": "/n", "value": 0}], "limit": 9})), ["0"]);
}

#[test]
fn the_cache_of_a_cut_off_node_and_one_from_before_a_snapshot_are_rejected() {
    let mut cached = Cached::start(2, SHORT_LOG);
    cached.sites.converge();
    let own = cached.copy();
    let other = Documents::at(cached.sites.admin(2));
    other.wait_for_index(&INDEX);
    cached.node().stop();
    other.delete("1");
    cached.sites.cluster.truncate_logs(&[2]);
    cached.sites.cluster.node(2).stop();
    let foreign = (own.0.clone(), fs::read(cached.file(2)).unwrap());
    cached.restart_with(&foreign, "has writes that this node is missing");
    cached.check("0 1 2");

    cached.sites.cluster.node(2).serve();
    eventually("a snapshot", WITHIN, || cached.sites.cluster.has_logged(1, "merged a snapshot").then_some(()));
    cached.restart_with(&own, "the log is missing writes");
    cached.check("0 2");
}

#[test]
fn a_cache_has_no_write_that_a_kill_can_lose() {
    let mut cached = Cached::start(1, "[storage]\ndurability = \"interval\"\nsync_interval_ms = 10000\n");
    cached.documents().delete("1");
    cached.check("0 2");
    cached.node().kill();
    cached.serve(LOADED);
    let is_lost = cached.documents().scan().contains_key("1");
    cached.check(if is_lost { "0 1 2" } else { "0 2" });
}

#[test]
fn a_placement_has_its_cache_in_its_own_directory() {
    let mut cluster = Cluster::start_holding(&["eu"], &gateways::settings("http", ""));
    cluster.create_placement("eu", &[1]);
    cluster.at(1, "keyspace create doc --kind doc --placement eu").ok();
    cluster.at(1, "user add chief --role admin --placement eu").ok();
    let token = cluster.at(1, "user token chief --placement eu").ok().text();
    let documents = |cluster: &Cluster| {
        Documents::at(Api::new(format!("http://{}/v1", cluster.gateway(1, "http"))).bearer(token.trim()))
    };
    documents(&cluster).fill((0..1_000).map(|n| (format!("placed-{n}"), json!({"n": n}))));
    documents(&cluster).add_index(&INDEX);
    cluster.node(1).stop();
    assert!(contains(&cluster.directory_of("eu", 1).join("index-cache"), "placed-7"));
    assert!(!cluster.node(1).data_dir().join("index-cache").exists());

    cluster.node(1).serve();
    eventually("the load", WITHIN, || contains(&cluster.node(1).log(), LOADED).then_some(()));
    assert_eq!(documents(&cluster).keys(&json!({"where": [{"path": "/n", "value": 7}], "limit": 9})), ["placed-7"]);
}

#[test]
fn a_cache_does_not_outlive_a_damaged_state_store() {
    let mut cached = Cached::start(1, "");
    cached.node().stop();
    fs::write(cached.node().data_dir().join("state/0001/DAMAGED"), "a wrong digest").unwrap();
    cached.serve("rebuilt from the log");
    cached.check("0 1 2");
    assert!(!contains(&cached.node().log(), LOADED));
}
