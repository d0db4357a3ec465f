//! A cluster of real `polyarch` processes on this machine, for behaviour that only processes can show.
//!
//! ```text
//! let mut cluster = Cluster::start(3);
//! cluster.polyarch(["keyspace", "create", "notes", "--kind", "mv"]).ok();
//! cluster.node(2).kill();                       // or stop(), and serve() again
//! cluster.wait_until_equal(&[1, 3], Duration::from_secs(5));
//! ```
//!
//! - Every wait is for an event and has a deadline. No test relies on a sleep being long enough.
//! - Dropping a cluster kills its processes and removes its files. If the test is failing, the end of each node's log
//!   is printed first.
//! - For load and for recording responses, use a `polyarch::Client` with [`Cluster::profile`], because one process per
//!   write would be slow.

// Each test binary uses only a part of this module.
#![allow(dead_code)]

pub(crate) mod archives;
pub(crate) mod clock;
pub(crate) mod disk;
pub(crate) mod gateways;
pub(crate) mod history;
pub(crate) mod http;
mod image;
mod initialize;
pub(crate) mod measured;
pub(crate) mod placements;
pub(crate) mod programs;
pub(crate) mod project;
pub(crate) mod records;
pub(crate) mod redis;
mod star;
pub(crate) mod watcher;
pub(crate) mod writers;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use polyarch_cli::ReservedPorts;
use polyarch_client::{Client, Profile};
use serde_json::Value;
use tempfile::TempDir;

/// The binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_polyarch");

/// How long a node may take to start listening. It is generous, so that a loaded machine causes no failure.
pub(crate) const START_MAX: Duration = Duration::from_secs(60);
/// How long a graceful shutdown may take.
pub(crate) const STOP_MAX: Duration = Duration::from_secs(30);
/// How long a new cluster may take to converge.
pub(crate) const EQUAL_MAX: Duration = Duration::from_secs(30);

/// The bounds of the polling interval. It grows with the wait, because most polls start a process, and at the shortest
/// interval one waiting test would occupy a core.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(500);
/// Lines of each node's log that a failing test prints.
const LOG_LINES_SHOWN: usize = 40;

/// A cluster on loopback with its files in one temporary directory, laid out by `polyarch certs dev`.
pub(crate) struct Cluster {
    nodes: Vec<ClusterNode>,
    directory: TempDir,
    ports: ReservedPorts,
    /// The binary that runs the commands.
    command_line: PathBuf,
}

/// A node of a [`Cluster`]: its files, and its process while it runs.
pub(crate) struct ClusterNode {
    server_id: u32,
    address: SocketAddr,
    directory: PathBuf,
    process: Option<Child>,
    /// The binary that the node runs.
    binary: PathBuf,
    environment: Vec<(String, String)>,
    /// A command prefix that executes the binary, for example in a network namespace or under strace.
    wrapper: Vec<String>,
}

impl Cluster {
    /// Starts `nodes` nodes, and waits until they are linked and equal.
    pub(crate) fn start(nodes: u32) -> Self {
        Self::start_with(nodes, "")
    }

    /// Like `start`, with `settings` (TOML, sections only) appended to each node's configuration.
    pub(crate) fn start_with(nodes: u32, settings: &str) -> Self {
        Self::start_of(&measured::binary(), nodes, settings)
    }

    /// Like `start_with`, with another binary than the one under test.
    pub(crate) fn start_of(binary: &Path, nodes: u32, settings: &str) -> Self {
        let mut cluster = Self::prepare_of(binary, nodes);
        cluster.begin(settings);
        cluster
    }

    /// Initializes and starts a prepared cluster, with `settings` as in [`Cluster::start_with`].
    pub(crate) fn begin(&mut self, settings: &str) {
        let begin = |node: &mut ClusterNode| {
            node.configure(settings);
            node.found();
            node.serve();
        };
        let (founder, others) = self.nodes.split_first_mut().expect("a cluster has a node");
        begin(founder);
        // The others join concurrently, as when a script sets up a cluster.
        std::thread::scope(|scope| others.iter_mut().for_each(|node| _ = scope.spawn(move || begin(node))));
        self.wait_until_linked(EQUAL_MAX);
    }

    /// Creates the certificates, configurations and profile of a cluster, without initializing or starting a node.
    pub(crate) fn prepare(nodes: u32) -> Self {
        Self::prepare_of(&measured::binary(), nodes)
    }

    /// Like `prepare`, with another binary than the one under test.
    pub(crate) fn prepare_of(binary: &Path, nodes: u32) -> Self {
        let directory = TempDir::with_prefix("polyarch-test-").expect("a temporary directory can be made");
        // Reserve one more port for `unused_address`.
        let ports = ReservedPorts::reserve(nodes + 1).expect("there are free ports");
        let (count, base_port) = (nodes.to_string(), ports.base().to_string());
        let mut command = command_of(binary);
        command.args(["certs", "dev", "--nodes", &count, "--base-port", &base_port, "--dir"]).arg(directory.path());
        finish(command, b"").ok();
        let node = |server_id| ClusterNode {
            server_id,
            address: ports.address(server_id),
            directory: directory.path().to_owned(),
            process: None,
            binary: binary.to_owned(),
            environment: Vec::new(),
            wrapper: Vec::new(),
        };
        Self { nodes: (1..=nodes).map(node).collect(), directory, ports, command_line: measured::binary() }
    }

    /// The directory with the certificates, configurations and data.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The profile of the client with all permissions. It lists all nodes.
    pub(crate) fn profile(&self) -> PathBuf {
        self.directory.path().join("client.toml")
    }

    /// A client that uses only this node. Needs a tokio runtime.
    pub(crate) fn client_of(&self, server_id: u32) -> Client {
        let profile = Profile::load(self.profile()).expect("`certs dev` wrote it");
        let address = self.address(server_id).parse().expect("it is an address");
        Client::connect(profile).expect("a client needs no node yet").only(&address)
    }

    /// All server ids, which are 1 and up.
    pub(crate) fn server_ids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.server_id).collect()
    }

    /// A node.
    pub(crate) fn node(&mut self, server_id: u32) -> &mut ClusterNode {
        &mut self.nodes[server_id as usize - 1]
    }

    /// `HOST:PORT` of a node.
    pub(crate) fn address(&self, server_id: u32) -> String {
        self.nodes[server_id as usize - 1].address.to_string()
    }

    /// Runs the next commands with this binary, for nodes that are too old for the command line under test.
    pub(crate) fn set_command_line(&mut self, binary: &Path) {
        binary.clone_into(&mut self.command_line);
    }

    /// Keeps the cluster's files when it is dropped.
    pub(crate) fn keep_files(&mut self) {
        self.directory.disable_cleanup(true);
    }

    /// A reserved UDP address without a listener.
    pub(crate) fn unused_address(&self) -> String {
        self.ports.address(self.nodes.len() as u32 + 1).to_string()
    }

    /// Runs a command of the binary to its end, with the cluster's profile.
    pub(crate) fn polyarch<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Finished {
        self.polyarch_with_input(arguments, b"")
    }

    /// Like `polyarch`, with bytes on standard input.
    pub(crate) fn polyarch_with_input<A: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = A>,
        input: &[u8],
    ) -> Finished {
        let mut command = command_of(&self.command_line);
        command.env("POLYARCH_PROFILE", self.profile()).args(arguments);
        finish(command, input)
    }

    /// A node's `status --json`, or `None` if it does not respond.
    pub(crate) fn status(&self, server_id: u32) -> Option<Value> {
        let finished = self.polyarch(["status", "--json", "--timeout", "2s", "--node", &self.address(server_id)]);
        (finished.code == Some(0)).then(|| finished.json())
    }

    /// Waits until these nodes have the same applied-set, and returns their statuses. Asserts the invariant that their
    /// digests are equal too.
    pub(crate) fn wait_until_equal(&self, server_ids: &[u32], within: Duration) -> Vec<Value> {
        let mut last = Vec::new();
        let equal = poll(within, POLL_MAX, || {
            last = server_ids.iter().map(|server_id| self.status(*server_id)).collect();
            let statuses: Vec<Value> = last.iter().flatten().cloned().collect();
            let is_equal = statuses.windows(2).all(|pair| pair[0]["applied"] == pair[1]["applied"]);
            // A node reports no digest while it has staged write sets beyond its reported applied-set.
            let is_known = statuses.iter().all(|status| status["digest"] != "");
            (statuses.len() == server_ids.len() && is_equal && is_known).then_some(statuses)
        });
        let Some(equal) = equal else {
            panic!("nodes {server_ids:?} are not equal within {within:?}: {last:#?}");
        };
        for pair in equal.windows(2) {
            assert_eq!(pair[0]["digest"], pair[1]["digest"], "equal applied-sets imply equal digests: {equal:#?}");
        }
        equal
    }

    /// Waits until every node is linked to every other and accepts writes, and all are equal.
    pub(crate) fn wait_until_linked(&self, within: Duration) {
        self.wait_for_links(within);
        self.wait_until_equal(&self.server_ids(), within);
    }

    /// Waits until every node is linked to every other and accepts writes.
    pub(crate) fn wait_for_links(&self, within: Duration) {
        let others = self.nodes.len() - 1;
        let is_ready = |status: &Value| {
            let peers = status["peers"].as_array().expect("peers is an array");
            let linked = peers.iter().filter(|peer| peer["linked"] == true).count();
            status["writes_refused"].is_null() && linked == others
        };
        eventually("all nodes to be linked", within, || {
            self.server_ids().into_iter().all(|id| self.status(id).as_ref().is_some_and(is_ready)).then_some(())
        });
    }

    /// Cuts the links between a node and all others, at both ends. Clients can still reach the node.
    pub(crate) fn isolate(&self, server_id: u32) {
        self.on_links_of(server_id, &["cut"]);
    }

    /// Lets the links of a node come up again.
    pub(crate) fn heal(&self, server_id: u32) {
        // Without `--no-wait`, the first end of a link would wait for the other.
        self.on_links_of(server_id, &["heal", "--no-wait"]);
    }

    /// Stops all running nodes gracefully and concurrently.
    pub(crate) fn stop(&mut self) {
        let mut running: Vec<_> = self.nodes.iter_mut().filter_map(|n| n.is_running().then_some(n)).collect();
        running.iter().for_each(|node| node.signal("TERM"));
        running.iter_mut().for_each(|node| node.stopped());
    }

    /// Takes the link between two nodes down, at both ends.
    pub(crate) fn cut(&self, one: u32, other: u32) {
        self.on_end(one, other, &["cut"]);
        self.on_end(other, one, &["cut"]);
    }

    /// Lets the link between two nodes come up again.
    pub(crate) fn mend(&self, one: u32, other: u32) {
        // Without `--no-wait`, the first end would wait for the other.
        self.on_end(one, other, &["heal", "--no-wait"]);
        self.on_end(other, one, &["heal", "--no-wait"]);
    }

    /// `polyarch link` at one end.
    pub(crate) fn on_end(&self, server_id: u32, peer: u32, verb: &[&str]) {
        let (peer, node) = (peer.to_string(), self.address(server_id));
        self.polyarch([&["link"], verb, &[peer.as_str(), "--node", node.as_str()]].concat()).ok();
    }

    /// Checks the stopped nodes' data with `verify`: each directory is intact, all have the same history of every
    /// origin, and an untruncated log has each write set once.
    pub(crate) fn verify_equal_histories(&mut self) {
        let verify = |node: &ClusterNode| {
            let mut command = command();
            command.args(["verify", "--json"]).arg(node.data_dir());
            finish(command, b"").ok().json()
        };
        let reports: Vec<Value> = self.nodes.iter().map(verify).collect();
        for pair in reports.windows(2) {
            assert_eq!(pair[0]["chain_heads"], pair[1]["chain_heads"], "chains differ: {reports:#?}");
            assert_eq!(pair[0]["digest"], pair[1]["digest"], "digests differ: {reports:#?}");
        }
        for report in reports.iter().filter(|report| report["from_the_beginning"] == true) {
            assert_eq!(report["write_sets"].as_u64(), Some(write_sets(&report["applied"])), "{report:#?}");
        }
    }

    fn on_links_of(&self, server_id: u32, verb: &[&str]) {
        for other in self.server_ids().into_iter().filter(|other| *other != server_id) {
            self.on_end(server_id, other, verb);
            self.on_end(other, server_id, verb);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(ClusterNode::kill);
        if std::thread::panicking() {
            self.nodes.iter().for_each(ClusterNode::print_log);
        }
    }
}

impl ClusterNode {
    /// Its configuration file.
    pub(crate) fn config(&self) -> PathBuf {
        self.directory.join(format!("node-{}.toml", self.server_id))
    }

    /// Its data directory.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.directory.join(format!("data/node-{}", self.server_id))
    }

    /// The log file, which all of the node's processes append to.
    pub(crate) fn log(&self) -> PathBuf {
        self.directory.join(format!("node-{}.log", self.server_id))
    }

    /// The process's id, while it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Whether its process runs.
    pub(crate) fn is_running(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.try_wait().is_ok_and(|status| status.is_none()))
    }

    /// Appends settings (TOML, sections only) to the configuration, for the next start. A `[storage]` section gets the
    /// backend that `POLYARCH_STATE_BACKEND` names.
    pub(crate) fn configure(&self, settings: &str) {
        let settings = match std::env::var("POLYARCH_STATE_BACKEND") {
            Ok(backend) if !settings.contains("state_backend") => {
                settings.replace("[storage]\n", &format!("[storage]\nstate_backend = \"{backend}\"\n"))
            }
            _ => settings.to_owned(),
        };
        let mut file = File::options().append(true).open(self.config()).expect("`certs dev` wrote the configuration");
        writeln!(file, "\n{settings}").expect("the configuration can be written");
    }

    /// Sets the binary for the next start.
    pub(crate) fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Sets an environment variable for its processes from the next start on.
    pub(crate) fn set_environment(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Sets the listen, advertised and peer addresses for the next start.
    pub(crate) fn place(&mut self, listen: SocketAddr, advertise: SocketAddr, peers: &[SocketAddr]) {
        let text = fs::read_to_string(self.config()).expect("`certs dev` wrote the configuration");
        let stays = |line: &&str| !["listen =", "advertise =", "peers ="].iter().any(|key| line.starts_with(key));
        let (before, sections) = text.split_once("\n[").expect("`certs dev` writes sections");
        let before: Vec<&str> = before.lines().filter(stays).collect();
        let peers: Vec<String> = peers.iter().map(SocketAddr::to_string).collect();
        let placed = format!("listen = \"{listen}\"\nadvertise = [\"{advertise}\"]\npeers = {peers:?}");
        let text = format!("{}\n{placed}\n\n[{sections}", before.join("\n"));
        fs::write(self.config(), text).expect("the configuration can be written");
        self.address = listen;
    }

    /// Sets a command prefix that executes the binary, for the next start. An empty prefix runs the binary directly.
    pub(crate) fn run_under(&mut self, wrapper: Vec<String>) {
        self.wrapper = wrapper;
    }

    /// Starts the process and waits until it listens.
    pub(crate) fn serve(&mut self) {
        if let Err(said) = self.start() {
            panic!("node {} does not serve, but said {said:?}", self.server_id);
        }
    }

    /// Like `serve`, but returns whether the node listens, and kills the process if it does not.
    pub(crate) fn try_serve(&mut self) -> bool {
        let serves = self.start().is_ok();
        if !serves {
            self.kill();
        }
        serves
    }

    fn command(&self) -> Command {
        let Some((program, arguments)) = self.wrapper.split_first() else { return command_of(&self.binary) };
        let mut command = command_of(Path::new(program));
        command.args(arguments).arg(&self.binary);
        command
    }

    fn start(&mut self) -> Result<(), Result<String, mpsc::RecvTimeoutError>> {
        assert!(!self.is_running(), "node {} runs already", self.server_id);
        let log = File::options().create(true).append(true).open(self.log()).expect("a log file can be made");
        let mut command = self.command();
        command.args(["start", "--config"]).arg(self.config()).envs(self.environment.iter().cloned());
        let spawned = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn();
        let mut process = spawned.unwrap_or_else(|error| cannot_start(&command, &error));
        let said = first_line(process.stdout.take().expect("stdout is piped"));
        self.process = Some(process);
        let expected = format!("listening on {}\n", self.address);
        match said.recv_timeout(START_MAX) {
            Ok(line) if line == expected => Ok(()),
            said => Err(said),
        }
    }

    /// Kills the process with SIGKILL, like a crash.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            programs::kill(&mut process);
        }
    }

    /// Stops the process gracefully, with SIGTERM.
    pub(crate) fn stop(&mut self) {
        self.signal("TERM");
        self.stopped();
    }

    fn stopped(&mut self) {
        let status = self.wait(STOP_MAX);
        assert_eq!(status.code(), Some(0), "node {} stops in order", self.server_id);
    }

    /// Sends the process a signal, named without SIG. `STOP` pauses the process and `CONT` resumes it.
    pub(crate) fn signal(&self, signal: &str) {
        programs::send_signal(signal, self.pid().expect("the node runs"));
    }

    /// Sends `STOP`, and waits until no thread runs any more.
    pub(crate) fn pause(&self) {
        self.signal("STOP");
        let pid = self.pid().expect("the node runs");
        eventually("the paused node", START_MAX, || programs::is_stopped(pid).then_some(()));
    }

    /// Waits until its process has ended.
    pub(crate) fn wait(&mut self, within: Duration) -> ExitStatus {
        let mut process = self.process.take().expect("the node runs");
        let ended = poll(within, POLL_MIN, || process.try_wait().expect("a child can be waited for"));
        ended.unwrap_or_else(|| {
            self.process = Some(process);
            panic!("node {} has not ended within {within:?}", self.server_id)
        })
    }

    fn print_log(&self) {
        let log = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        eprintln!("--- end of the log of node {} ---\n{}", self.server_id, shown.join("\n"));
    }
}

/// A command that has run to its end.
#[derive(Debug)]
pub(crate) struct Finished {
    /// The command line, for failure messages.
    pub(crate) command: String,
    /// The exit status; `None` when a signal ended it.
    pub(crate) code: Option<i32>,
    /// The standard output.
    pub(crate) stdout: Vec<u8>,
    /// The standard error.
    pub(crate) stderr: String,
}

impl Finished {
    /// Asserts that the command succeeded.
    #[track_caller]
    pub(crate) fn ok(self) -> Self {
        self.exits(0)
    }

    /// Asserts the exit status.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{}\n{}{}", self.command, self.text(), self.stderr);
        self
    }

    /// Asserts that standard error contains `words`.
    #[track_caller]
    pub(crate) fn says(self, words: &str) -> Self {
        assert!(self.stderr.contains(words), "{}: `{words}` is not in:\n{}", self.command, self.stderr);
        self
    }

    /// Asserts that standard error is empty.
    #[track_caller]
    pub(crate) fn keeps_silent(self) -> Self {
        assert_eq!(self.stderr, "", "{}", self.command);
        self
    }

    /// What it printed, as text.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// The one object that it printed.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        match self.json_lines().as_slice() {
            [only] => only.clone(),
            lines => panic!("{} printed {} objects instead of one", self.command, lines.len()),
        }
    }

    /// The objects that it printed, one on each line.
    #[track_caller]
    pub(crate) fn json_lines(&self) -> Vec<Value> {
        let parse = |line: &str| {
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{} printed `{line}`: {error}", self.command))
        };
        self.text().lines().map(parse).collect()
    }
}

/// Polls until there is a value, and panics at the deadline.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, within: Duration, look: impl FnMut() -> Option<T>) -> T {
    poll(within, POLL_MAX, look).unwrap_or_else(|| panic!("waited {within:?} for {what}"))
}

/// Like [`eventually`], at the shortest interval: for a test that interrupts an operation, or measures its time.
#[track_caller]
pub(crate) fn as_soon_as<T>(what: &str, within: Duration, look: impl FnMut() -> Option<T>) -> T {
    poll(within, POLL_MIN, look).unwrap_or_else(|| panic!("waited {within:?} for {what}"))
}

/// The full name of the calling test, for a test that runs itself again in another process.
pub(crate) fn test_name() -> String {
    std::thread::current().name().expect("the harness names a test's thread after the test").to_owned()
}

/// The user and system CPU time of a process.
pub(crate) fn cpu_seconds(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process runs");
    let behind_name = stat.rsplit(") ").next().expect("the name ends in a parenthesis");
    let ticks = behind_name.split(' ').skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("it is a number"));
    // Current platforms all report 100 ticks per second.
    ticks.sum::<f64>() / 100.0
}

/// The resident memory of a process.
pub(crate) fn resident_kib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it says what is resident");
    line.trim().trim_end_matches(" kB").parse().expect("it is a number")
}

/// The bytes of all files in a directory, on the disk.
pub(crate) fn bytes_of(directory: &Path) -> u64 {
    // A segment may be deleted during the listing.
    let entries = fs::read_dir(directory).expect("the directory can be read").flatten();
    let of = |entry: fs::DirEntry| match entry.file_type().expect("an entry has a type").is_dir() {
        true => bytes_of(&entry.path()),
        false => entry.metadata().map_or(0, |metadata| metadata.len()),
    };
    entries.map(of).sum()
}

/// How many write sets are in an applied-set: the last GTID of each origin, as `--json` prints them.
fn write_sets(applied: &Value) -> u64 {
    let gtids = applied.as_array().expect("it is a list").iter().map(|gtid| gtid.as_str().expect("it is a GTID"));
    gtids.map(|gtid| gtid.rsplit(':').next().and_then(|seq| seq.parse::<u64>().ok()).expect("it ends in a seq")).sum()
}

fn poll<T>(within: Duration, interval_max: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if start.elapsed() >= within {
            return None;
        }
        std::thread::sleep((start.elapsed() / 4).clamp(POLL_MIN, interval_max));
    }
}

/// A command for the binary, without the environment variables that would change its behaviour.
pub(crate) fn command() -> Command {
    command_of(&measured::binary())
}

/// A shell that runs the binary, without those variables too.
pub(crate) fn shell_command() -> Command {
    command_of(Path::new(programs::SHELL))
}

fn command_of(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command.env_remove("RUST_LOG").env_remove("NO_COLOR");
    // A node would report the variables of the tests as unknown settings.
    let is_foreign = |name: &str| name.starts_with("POLYARCH_") && name != "POLYARCH_SEEDED_BUG";
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_foreign(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// Runs a command to its end, with bytes on standard input.
pub(crate) fn finish(mut command: Command, input: &[u8]) -> Finished {
    let shown = format!("{command:?}");
    let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = spawned.unwrap_or_else(|error| cannot_start(&command, &error));
    let mut stdin = child.stdin.take().expect("stdin is piped");
    let output = std::thread::scope(|scope| {
        // Write on a separate thread, because the command may print before it has read all input, or not read at all.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output().expect("a child can be waited for")
    });
    Finished {
        command: shown,
        code: output.status.code(),
        stdout: output.stdout,
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn cannot_start(command: &Command, error: &std::io::Error) -> ! {
    panic!("this test needs the program `{}`, which cannot be started: {error}", command.get_program().display())
}

/// Reads the first line on a separate thread, so that the caller can wait with a deadline. The thread then discards the
/// remaining output, so that the process never blocks.
fn first_line(stdout: impl std::io::Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut lines = BufReader::new(stdout);
        let mut line = String::new();
        // If there is no line, dropping the sender signals that.
        if lines.read_line(&mut line).is_ok_and(|read| read > 0) {
            let _ = sender.send(line);
        }
        let _ = std::io::copy(&mut lines, &mut std::io::sink());
    });
    receiver
}
