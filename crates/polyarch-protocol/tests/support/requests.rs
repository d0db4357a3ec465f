//! Commits and administrators' commands on a test node.

use polyarch_protocol::Input;
use polyarch_protocol::admin::{Command, CoordinationView};
use polyarch_protocol::client::{Refusal, Response, Supersede, Written};
use polyarch_protocol::commit::{Commit, KeyExpiry};
use polyarch_protocol::edit::{Action, Edit};

use super::{Cluster, Node, split};

/// How long these requests wait for other members.
pub(crate) const TIMEOUT_MS: u32 = 2_000;

/// A commit of one edit.
pub(crate) fn commit_of(key: &str, action: Action) -> Commit {
    let (keyspace, key) = split(key);
    let edit = Edit { keyspace: keyspace.into(), key: key.to_owned().into(), action, supersede: Supersede::Held };
    vec![edit].into()
}

/// A commit of one put.
pub(crate) fn put_of(key: &str, value: &'static str) -> Commit {
    commit_of(key, Action::Put(value.into()))
}

/// `commit` with a new time to live for `key`.
pub(crate) fn with_ttl(mut commit: Commit, key: &str, ttl_ms: Option<u64>) -> Commit {
    let (keyspace, key) = split(key);
    commit.expiries.push(KeyExpiry { keyspace: keyspace.into(), key: key.to_owned().into(), ttl_ms });
    commit
}

impl Node {
    /// A single node whose upgrade is finished, with keyspaces `m` and `l`.
    pub(crate) fn upgraded() -> Self {
        let mut node = Self::founded(1);
        node.command(Command::FinishUpgrade).expect("it is the only member");
        node
    }

    pub(crate) fn ask_commit(&mut self, mut commit: Commit) -> u64 {
        commit.timeout_ms = TIMEOUT_MS;
        self.ask(|tag| Input::Commit(tag, Box::new(commit)))
    }

    pub(crate) fn commit(&mut self, commit: Commit) -> Result<Written, Refusal> {
        let request = self.ask_commit(commit);
        self.written(request)
    }

    pub(crate) fn ask_command(&mut self, command: Command) -> u64 {
        self.ask(|tag| Input::Administer(tag, command, TIMEOUT_MS))
    }

    /// Runs a command that waits for no other member.
    pub(crate) fn command(&mut self, command: Command) -> Result<Written, Refusal> {
        let request = self.ask_command(command);
        self.written(request)
    }

    pub(crate) fn coordination(&mut self) -> CoordinationView {
        let request = self.ask(Input::Coordination);
        match self.answer(request) {
            Some(Ok(Response::Coordination(view))) => *view,
            other => panic!("unexpected response {other:?}"),
        }
    }
}

impl Cluster {
    /// `n` linked members whose upgrade is finished, with keyspaces `m` and `l`.
    pub(crate) fn upgraded(n: u32) -> Self {
        let mut cluster = Self::of(n);
        cluster.heal();
        cluster.command(0, Command::FinishUpgrade).expect("all members are linked");
        cluster.settle();
        cluster
    }

    /// Ends all partitions and lets the members catch up.
    pub(crate) fn heal(&mut self) {
        self.mend();
        self.live_ms(3_000);
    }

    pub(crate) fn command(&mut self, at: usize, command: Command) -> Result<Response, Refusal> {
        let request = self.nodes[at].ask_command(command);
        self.response(at, request)
    }

    /// Lets time pass until a request has its response, at most one tick beyond its timeout.
    pub(crate) fn response(&mut self, at: usize, request: u64) -> Result<Response, Refusal> {
        self.settle();
        for _ in 0..=TIMEOUT_MS / 100 {
            if !self.nodes[at].answers.contains_key(&request) {
                self.run_ms(100);
            }
        }
        self.nodes[at].answer(request).expect("a request has its response by its deadline")
    }
}
