//! Commits and administrators' commands on a test node.

use polyarch_model::api::admin::{Command, CoordinationView};
use polyarch_model::api::commit::{Commit, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::ranges::{IdRequest, RangesView};
use polyarch_model::api::{Refusal, Response, Supersede, Written};
use polyarch_model::model::range::{KeyOrder, KeyRange};
use polyarch_protocol::{Input, Submission, Work};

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

/// Gives all keys of a keyspace to a server.
pub(crate) fn pin(keyspace: &str, to: u32) -> Command {
    Command::Pin { keyspace: keyspace.into(), to: Some(to) }
}

/// Moves a byte range.
pub(crate) fn move_of(keyspace: &str, range: &str, to: u32, force: bool) -> Command {
    let range = KeyRange::parse(range, KeyOrder::Bytes).expect("it is a range");
    Command::MoveRange { keyspace: keyspace.into(), range, to, force }
}

/// The ids in a response.
pub(crate) fn ids_in(response: Response) -> Vec<u64> {
    match response {
        Response::Ids { ids, .. } => ids,
        other => panic!("unexpected response {other:?}"),
    }
}

impl Node {
    pub(crate) fn ask_commit(&mut self, mut commit: Commit) -> u64 {
        commit.timeout_ms = TIMEOUT_MS;
        self.ask(|tag| Input::commit(tag, commit))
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

    pub(crate) fn submit(&mut self, submission: Submission) -> u64 {
        self.ask(|tag| Input::Submit(tag, Box::new(submission)))
    }

    pub(crate) fn ask_ids(&mut self, keyspace: &str, is_snowflake: bool, count: u32) -> u64 {
        let mut request = IdRequest::new(keyspace.into(), count);
        (request.is_snowflake, request.timeout_ms) = (is_snowflake, TIMEOUT_MS);
        self.submit(Work::Ids(request).into())
    }

    /// Requests ids without waiting for another member.
    pub(crate) fn ids(&mut self, keyspace: &str, is_snowflake: bool, count: u32) -> Result<Vec<u64>, Refusal> {
        let request = self.ask_ids(keyspace, is_snowflake, count);
        self.answer(request).expect("it waits for no other member").map(ids_in)
    }

    pub(crate) fn ranges(&mut self, keyspace: &str) -> RangesView {
        let request = self.ask(|tag| Input::Ranges(tag, keyspace.into()));
        match self.answer(request) {
            Some(Ok(Response::Ranges(view))) => *view,
            other => panic!("unexpected response {other:?}"),
        }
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
    /// `n` linked members, with keyspaces `m` and `l`.
    pub(crate) fn connected(n: u32) -> Self {
        let mut cluster = Self::of(n);
        cluster.heal();
        cluster.settle();
        cluster
    }

    /// Ends all partitions and lets the members catch up.
    pub(crate) fn heal(&mut self) {
        self.end_partition();
        self.live_ms(3_000);
    }

    pub(crate) fn command(&mut self, at: usize, command: Command) -> Result<Response, Refusal> {
        let request = self.nodes[at].ask_command(command);
        self.response(at, request)
    }

    pub(crate) fn commit(&mut self, at: usize, commit: Commit) -> Result<Written, Refusal> {
        let request = self.nodes[at].ask_commit(commit);
        self.response(at, request)?;
        self.nodes[at].written(request)
    }

    /// Splits the nodes, and lets them notice it.
    pub(crate) fn isolate(&mut self, side: &[usize]) {
        self.part(side);
        self.run_ms(1_000);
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
