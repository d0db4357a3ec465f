//! A running `polyarch watch --json`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use serde_json::Value;

use super::{Cluster, command, eventually, programs};

const WITHIN: Duration = Duration::from_secs(60);

/// The process is killed when this is dropped. Its output is read only as fast as [`Watcher::line`] is called.
pub(crate) struct Watcher {
    process: Child,
    lines: Receiver<String>,
    notes: Receiver<String>,
}

impl Watcher {
    /// Returns when the watch has started.
    pub(crate) fn start(cluster: &Cluster, arguments: &[&str]) -> Self {
        let mut command = command();
        command.env("POLYARCH_PROFILE", cluster.profile()).args(["watch", "--json"]).args(arguments);
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary starts");
        let lines = read_lines(process.stdout.take().expect("stdout is piped"), 0);
        let notes = read_lines(process.stderr.take().expect("stderr is piped"), 1_000);
        let watcher = Self { process, lines, notes };
        let note = watcher.note();
        assert!(note.starts_with("note: watching"), "{note}");
        watcher
    }

    #[track_caller]
    pub(crate) fn line(&self) -> Value {
        serde_json::from_str(&self.lines.recv_timeout(WITHIN).expect("the watcher prints a line")).expect("it is JSON")
    }

    /// The next line of standard error.
    #[track_caller]
    pub(crate) fn note(&self) -> String {
        self.notes.recv_timeout(WITHIN).expect("the watcher prints a message")
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        eventually("the watcher to exit", WITHIN, || self.process.try_wait().expect("it is a child")).code()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        programs::kill(&mut self.process);
    }
}

fn read_lines(input: impl std::io::Read + Send + 'static, buffered: usize) -> Receiver<String> {
    let (sender, receiver) = sync_channel(buffered);
    std::thread::spawn(move || {
        BufReader::new(input).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    receiver
}
