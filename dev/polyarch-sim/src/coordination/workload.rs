//! The operations of clients and administrators, and the requests that they become.

use std::fmt;

use bytes::Bytes;
use polyarch_crdt::{Dot, SealedContext};
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::api::commit::{Check, Commit, Condition, KeyExpiry, WriteConcern};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Response, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_protocol::{Input, RequestTag};

use super::Settings;
use super::model::Value;
use crate::client_history::{DOC, LWW, MV};
use crate::rng::Rng;

/// Keyspace names, each with its usual kind.
pub const NAMES: [(&str, KeyspaceKind); 5] = [
    (LWW, KeyspaceKind::Lww),
    (MV, KeyspaceKind::Mv),
    (DOC, KeyspaceKind::Doc),
    ("orders", KeyspaceKind::Mv),
    ("drafts", KeyspaceKind::Doc),
];

/// How long a request may wait for other members.
const TIMEOUT_MS: u32 = 2_000;

/// One step of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A put, patch or delete.
    Write,
    /// A put with a time to live.
    PutWithTtl,
    /// Sets or removes a key's deadline.
    Expire,
    /// A write with a condition.
    WriteIf,
    /// A write with a write concern, or only the wait for one.
    WriteWithConcern,
    /// Reads a key and keeps its context.
    Read,
    /// Reads the next changes of the client's watch.
    Watch,
    /// Creates a keyspace.
    Create,
    /// Drops a keyspace.
    Drop,
    /// Truncates a keyspace.
    Truncate,
    /// Renames a keyspace.
    Rename,
    /// Begins a quiesce, which continues with [`Request::follow_up`].
    Quiesce,
    /// Ends all quiesces.
    Release,
    /// Runs a barrier.
    Barrier,
    /// Waits for the confirmation of a process.
    Confirm,
}

/// The operations that a seed selects from, with weights.
pub(super) const OPERATIONS: [(Operation, u64); 15] = [
    (Operation::Write, 50),
    (Operation::PutWithTtl, 30),
    (Operation::Expire, 30),
    (Operation::WriteIf, 20),
    (Operation::WriteWithConcern, 20),
    (Operation::Read, 20),
    (Operation::Watch, 40),
    (Operation::Create, 4),
    (Operation::Drop, 2),
    (Operation::Truncate, 1),
    (Operation::Rename, 4),
    (Operation::Quiesce, 2),
    (Operation::Release, 4),
    (Operation::Barrier, 6),
    (Operation::Confirm, 8),
];

/// A request that the replica handles. A commit concerns at most one key.
#[derive(Debug, Clone)]
pub enum Request {
    /// Creates a keyspace.
    Create(String, KeyspaceKind),
    /// A write.
    Commit(Box<Commit>),
    /// An administrator's command.
    Administer(Command),
}

/// The result of a read.
#[derive(Debug, Clone)]
pub struct Read {
    /// The context.
    pub context: SealedContext,
    /// The visible values.
    pub values: Vec<Value>,
    /// The markers and renewals that the context covers.
    pub companions: Vec<Dot>,
}

/// What a client knows when it takes a step.
#[derive(Debug)]
pub struct Turn<'a> {
    /// The random stream of this step.
    pub rng: &'a mut Rng,
    /// The scenario's settings.
    pub settings: &'a Settings,
    /// The number of nodes.
    pub nodes: usize,
    /// The keyspace's name.
    pub keyspace: String,
    /// Its kind on the client's node, or its usual kind if it does not exist there.
    pub kind: KeyspaceKind,
    /// The key.
    pub key: Bytes,
    /// A text that no other step has.
    pub unique: String,
    /// The last read of the key, by any client.
    pub read: Option<&'a Read>,
}

impl Turn<'_> {
    /// The request for an operation. `None` for a read or a watch, which the replica does not handle.
    pub fn request(&mut self, operation: Operation) -> Option<Request> {
        let keyspace = self.keyspace.clone();
        let command = match operation {
            Operation::Read | Operation::Watch => return None,
            Operation::Write
            | Operation::PutWithTtl
            | Operation::Expire
            | Operation::WriteIf
            | Operation::WriteWithConcern => return Some(Request::Commit(Box::new(self.commit(operation)))),
            Operation::Create => {
                let kind = self.rng.weighted(&[(self.kind, 9), (KeyspaceKind::Lww, 1)]);
                return Some(Request::Create(keyspace, kind));
            }
            Operation::Drop => Command::Drop { keyspace },
            Operation::Truncate => Command::Truncate { keyspace },
            Operation::Rename => {
                let (used, _) = NAMES[self.rng.index(NAMES.len())];
                Command::Rename { keyspace, name: self.rng.weighted(&[(used, 3), ("archive", 1)]).to_owned() }
            }
            Operation::Quiesce => Command::Quiesce {
                keyspace: self.rng.chance(700).then_some(keyspace),
                for_ms: self.rng.between((200, 3_000)),
            },
            Operation::Release => Command::Release(Release::All),
            Operation::Barrier => Command::Barrier { keyspace: self.rng.chance(500).then_some(keyspace) },
            Operation::Confirm => {
                let member = self.rng.index(self.nodes) as u32 + 1;
                Command::Confirm { without: self.rng.chance(100).then_some(member).into_iter().collect() }
            }
        };
        Some(Request::Administer(command))
    }

    fn commit(&mut self, operation: Operation) -> Commit {
        let (keyspace, key) = (self.keyspace.clone(), self.key.clone());
        let mut commit = Commit::from(vec![self.edit(operation == Operation::PutWithTtl)]);
        commit.timeout_ms = TIMEOUT_MS;
        let ttl_ms = self.rng.between(self.settings.ttl_ms);
        match operation {
            Operation::PutWithTtl => commit.expiries.push(KeyExpiry { keyspace, key, ttl_ms: Some(ttl_ms) }),
            Operation::Expire => {
                commit.edits.clear();
                commit.expiries.push(KeyExpiry { keyspace, key, ttl_ms: self.rng.chance(800).then_some(ttl_ms) });
            }
            Operation::WriteIf => {
                commit.is_local = true;
                commit.conditions.push(Condition { keyspace, key, check: self.check() });
            }
            Operation::WriteWithConcern => {
                let concerns = [(WriteConcern::Members(2), 2), (WriteConcern::Majority, 1), (WriteConcern::All, 1)];
                commit.concern = Some(self.rng.weighted(&concerns));
                if self.rng.chance(100) {
                    commit.edits.clear();
                }
            }
            _ => {}
        }
        commit
    }

    /// Values are JSON objects, so that they suit every kind of keyspace.
    fn edit(&mut self, is_put: bool) -> Edit {
        let value = Bytes::from(format!(r#"{{"f{}":"{}"}}"#, self.rng.below(3), self.unique));
        let action = match self.rng.below(10) {
            0 if !is_put => Action::Delete,
            1..=6 if !is_put && self.kind == KeyspaceKind::Doc => Action::Patch(value),
            _ => Action::Put(value),
        };
        let adds_sibling = self.kind == KeyspaceKind::Mv && action != Action::Delete && self.rng.chance(300);
        let supersede = if adds_sibling {
            Supersede::Nothing
        } else if self.rng.chance(300) {
            Supersede::Held
        } else {
            Supersede::all()
        };
        Edit { keyspace: self.keyspace.clone(), key: self.key.clone(), action, supersede }
    }

    fn check(&mut self) -> Check {
        let value = self.read.and_then(|read| self.rng.pick(&read.values)).filter(|_| self.kind != KeyspaceKind::Doc);
        match (self.rng.below(3), self.read, value) {
            (0, _, Some(value)) => Check::Value(value.bytes.clone()),
            (0 | 1, Some(read), _) => Check::Unchanged(read.context.clone()),
            _ => Check::Absent,
        }
    }
}

impl Request {
    /// The request as the replica receives it.
    pub fn input(&self, tag: RequestTag) -> Input {
        match self.clone() {
            Self::Create(name, kind) => Input::CreateKeyspace(tag, name, kind),
            Self::Commit(commit) if is_plain(&commit) => Input::Edit(tag, commit.edits, None),
            Self::Commit(commit) => Input::commit(tag, *commit),
            Self::Administer(command) => Input::Administer(tag, command, TIMEOUT_MS),
        }
    }

    /// The name of the keyspace that the request concerns.
    pub fn keyspace(&self) -> Option<&str> {
        match self {
            Self::Create(keyspace, _)
            | Self::Administer(
                Command::Drop { keyspace }
                | Command::Truncate { keyspace }
                | Command::Rename { keyspace, .. }
                | Command::Alter { keyspace, .. },
            ) => Some(keyspace),
            Self::Administer(Command::Quiesce { keyspace, .. } | Command::Barrier { keyspace }) => keyspace.as_deref(),
            Self::Administer(_) => None,
            Self::Commit(commit) => commit.keys().next().map(|(keyspace, _)| keyspace),
        }
    }

    /// The key that the request concerns.
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Commit(commit) => commit.keys().next().map(|(_, key)| key),
            _ => None,
        }
    }

    /// The administrator's next step after a success: barriers after a quiesce, and then a change of kind or the
    /// release.
    pub fn follow_up(&self, response: &Response, rng: &mut Rng) -> Option<Self> {
        let is_quiesced = matches!(response, Response::Barrier(view) if view.members.iter().all(|m| m.is_quiesced));
        let Self::Administer(command) = self else { return None };
        let command = match (command, rng.below(4)) {
            (Command::Quiesce { keyspace, .. }, _) => Command::Barrier { keyspace: keyspace.clone() },
            (Command::Barrier { .. }, 0 | 1) if is_quiesced => command.clone(),
            (Command::Barrier { keyspace: Some(keyspace) }, _) if is_quiesced => {
                Command::Alter { keyspace: keyspace.clone(), kind: KeyspaceKind::Lww, is_dry_run: false }
            }
            (Command::Alter { keyspace, kind: KeyspaceKind::Lww, .. }, 0..3) => {
                Command::Alter { keyspace: keyspace.clone(), kind: KeyspaceKind::Mv, is_dry_run: false }
            }
            (Command::Barrier { .. }, _) if is_quiesced => Command::Release(Release::All),
            _ => return None,
        };
        Some(Self::Administer(command))
    }
}

fn is_plain(commit: &Commit) -> bool {
    commit.conditions.is_empty() && commit.expiries.is_empty() && commit.concern.is_none()
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commit = match self {
            Self::Create(name, kind) => return write!(f, "Create {name} as {}", kind.as_str()),
            Self::Administer(command) => return write!(f, "{command:?}"),
            Self::Commit(commit) => commit,
        };
        write!(f, "Commit")?;
        commit.keys().take(1).try_for_each(|(keyspace, key)| write!(f, " {keyspace}/{}", key.escape_ascii()))?;
        commit.edits.iter().try_for_each(|edit| write!(f, ", {:?} over {:?}", edit.action, edit.supersede))?;
        commit.conditions.iter().try_for_each(|condition| write!(f, ", if {:?}", condition.check))?;
        commit.expiries.iter().try_for_each(|expiry| write!(f, ", ttl {:?}", expiry.ttl_ms))?;
        commit.concern.iter().try_for_each(|concern| write!(f, ", concern {concern}"))
    }
}
