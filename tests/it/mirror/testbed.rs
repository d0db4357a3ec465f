//! A cluster, a database, and processes of `polyarch mirror`.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::postgres::Postgres;
use crate::support::programs::kill;
use crate::support::{Cluster, Finished, command, eventually, finish, http};

pub(super) const WITHIN: Duration = Duration::from_secs(120);

pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    pub(super) postgres: Postgres,
}

impl Testbed {
    /// The nodes may hold these placements. The root has the keyspace `orders`.
    pub(super) fn start(permitted: &[&str]) -> Self {
        let cluster = Cluster::start_holding(permitted, "");
        cluster.at(1, "keyspace create orders --kind doc").ok();
        Self::of(cluster)
    }

    /// Adds an empty database to a cluster.
    pub(super) fn of(cluster: Cluster) -> Self {
        let directory = cluster.directory().to_str().unwrap();
        cluster.polyarch(["certs", "gateway", "--host", "127.0.0.1", "--overwrite", "--dir", directory]).ok();
        Self { postgres: Postgres::start(cluster.directory()), cluster }
    }

    pub(super) fn add_shop(&self, name: &str, holders: &[u32]) {
        self.cluster.create_placement(name, holders);
        self.cluster.at(holders[0], &format!("keyspace create orders --kind doc --placement {name}")).ok();
        self.cluster.at(holders[0], &format!("merge set orders /sold=@sum /top=max --placement {name}")).ok();
        self.cluster.wait_until_equal_in(name, holders);
    }

    /// Writes orders at node 1.
    pub(super) fn import(&self, placement: &str, ids: Range<u32>, note: &str) {
        let lines: String = ids.map(|id| format!("{}\n", json!({"id": id, "note": note}))).collect();
        let import = format!("import orders - --key-field id --replace{}", flag(placement));
        self.cluster.at_with_input(1, &import, lines.as_bytes()).ok();
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = command();
        self.postgres.configure(&mut command);
        command.env("POLYARCH_PROFILE", self.cluster.profile()).arg("mirror").args(line.split(' '));
        command
    }

    pub(super) fn finish(&self, line: &str) -> Finished {
        finish(self.command(line), b"")
    }

    pub(super) fn run(&self, arguments: &str) -> Running {
        Running::start(self.command(&format!("run {arguments} --metrics 127.0.0.1:0")))
    }

    /// Waits until `status` has exactly these states, and returns its lines.
    #[track_caller]
    pub(super) fn wait_for_states(&self, states: &[&str]) -> Vec<Value> {
        eventually(&format!("the states {states:?}"), WITHIN, || {
            let lines = self.finish("status --json").json_lines();
            lines.iter().map(|line| line["state"].as_str().unwrap()).eq(states.iter().copied()).then_some(lines)
        })
    }

    pub(super) fn scan(&self, placement: &str) -> BTreeMap<String, Value> {
        let lines =
            self.cluster.polyarch(format!("scan orders --json{}", flag(placement)).split(' ')).ok().json_lines();
        let document = |line: &Value| serde_json::from_str(line["siblings"][0]["value"].as_str().unwrap()).unwrap();
        lines.iter().map(|line| (line["key"].as_str().unwrap().to_owned(), document(line))).collect()
    }

    pub(super) fn rows(&self, table: &str, placement: &str) -> BTreeMap<String, Value> {
        self.postgres.wait_for(&format!("SELECT to_regclass('{table}')"), table);
        let query =
            format!("SELECT coalesce(json_object_agg(key, doc), '{{}}') FROM {table} WHERE placement = '{placement}'");
        serde_json::from_str(&self.postgres.sql(&query)).unwrap()
    }

    /// Waits until the table equals a scan, and returns the number of documents.
    #[track_caller]
    pub(super) fn wait_until_mirrored(&self, placement: &str) -> usize {
        eventually(&format!("the table to equal a scan of `{placement}`"), WITHIN, || {
            let rows = self.rows("orders", placement);
            (rows == self.scan(placement)).then_some(rows.len())
        })
    }
}

fn flag(placement: &str) -> String {
    if placement.is_empty() { String::new() } else { format!(" --placement {placement}") }
}

/// A process that is killed when it is dropped.
pub(super) struct Running {
    pub(super) process: Child,
    log: NamedTempFile,
}

impl Running {
    pub(super) fn start(mut command: Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.reopen().unwrap()).spawn().unwrap();
        Self { process, log }
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap()
    }

    #[track_caller]
    pub(super) fn wait_for_log(&self, words: &str) -> String {
        eventually(words, WITHIN, || Some(self.log()).filter(|log| log.contains(words)))
    }

    #[track_caller]
    pub(super) fn exits(mut self, code: i32) -> String {
        assert_eq!(eventually("the exit", WITHIN, || self.process.try_wait().unwrap()).code(), Some(code));
        self.log()
    }

    /// The first sample of a metric.
    pub(super) fn metric(&self, name: &str) -> f64 {
        let log = self.wait_for_log("/metrics");
        let text = http::get(log.split_whitespace().find(|word| word.ends_with("/metrics")).unwrap()).text();
        let sample = text.lines().find(|line| line.starts_with(&format!("polyarch_mirror_{name}{{")));
        sample.expect(&text).rsplit(' ').next().unwrap().parse().unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        kill(&mut self.process);
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
