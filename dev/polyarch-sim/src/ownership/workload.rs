//! The operations of clients and administrators, and the requests that they become.

use std::fmt;

use bytes::Bytes;
use polyarch_model::api::Supersede;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::{Check, Commit, Condition, Idempotency, WriteConcern};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::ranges::IdRequest;
use polyarch_model::model::range::{KeyRange, RoutingPolicy};

use crate::client_history::{DOC, LWW, MV};
use crate::rng::Rng;

/// The keyspace with ranges for unconditional writes.
pub const ORDERS: &str = MV;
/// The keyspace with ranges whose keys are compare-and-set counters.
pub const COUNTERS: &str = LWW;
/// The keyspace that never has an owner.
pub const UNOWNED: &str = DOC;

/// How long a request may wait for other members.
pub const TIMEOUT_MS: u32 = 2_000;
/// The first and last key of each initial range.
const RANGES: [(u64, u64); 3] = [(1, 3), (4, 6), (7, 9)];
/// The keys, with weights. The last is in no range.
const KEYS: [(u64, u64); 5] = [(1, 10), (3, 4), (5, 8), (9, 4), (11, 1)];
/// How long an idempotency key is valid.
pub(super) const RECEIPT_MS: u64 = 600_000;

/// One step of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A put.
    Put,
    /// Puts of two keys in one request.
    Batch,
    /// Reads a counter and writes the next number if it is unchanged, with write concern 2.
    Swap,
    /// A put with a new idempotency key.
    PutOnce,
    /// The same, right after a forced move. It is then retried on every node.
    PutAfterFailover,
    /// Repeats a put with an idempotency key, as if its response had been lost.
    Retry,
    /// Draws sequence or Snowflake ids.
    Ids,
    /// Raises the id marks.
    SkipIds,
    /// Moves a range at its owner.
    Move,
    /// Sets the policy `route` or `refuse`.
    SetPolicy,
    /// Moves a range without its owner.
    ForceMove,
    /// Replaces all ranges.
    SetRanges,
    /// Pins or unpins a keyspace.
    Pin,
    /// Sets the policy `prefer`.
    Prefer,
}

/// The operations that a seed selects from, with weights.
pub(super) const OPERATIONS: [(Operation, u64); 9] = [
    (Operation::Put, 50),
    (Operation::Batch, 10),
    (Operation::Swap, 40),
    (Operation::PutOnce, 20),
    (Operation::Retry, 30),
    (Operation::Ids, 20),
    (Operation::SkipIds, 1),
    (Operation::Move, 12),
    (Operation::SetPolicy, 2),
];

/// The operations after which writes to an owned key may conflict.
pub(super) const REASSIGNMENTS: [(Operation, u64); 4] =
    [(Operation::ForceMove, 4), (Operation::SetRanges, 1), (Operation::Pin, 1), (Operation::Prefer, 2)];

/// A request that the replica handles.
#[derive(Debug, Clone)]
pub enum Request {
    /// An attempt of the write with this index in [`Model::writes`](super::model::Model::writes).
    Write(usize, Box<Commit>),
    /// A request for ids.
    Ids(IdRequest),
    /// An administrator's command.
    Administer(Command),
}

/// The contents of a write's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label {
    /// The write's index.
    pub write: usize,
    /// The number of a counter, or 0.
    pub count: u64,
}

impl Label {
    /// A JSON object, so that it suits every kind of keyspace.
    fn value(self) -> Bytes {
        format!(r##"{{"label":"#{}#{}#"}}"##, self.write, self.count).into()
    }

    /// The label in a stored value or document field.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(value);
        let mut parts = text.rsplit('#').skip(1);
        Some(Self { count: parts.next()?.parse().ok()?, write: parts.next()?.parse().ok()? })
    }
}

/// What a client knows when it takes a step.
#[derive(Debug)]
pub struct Turn<'a> {
    /// The random stream of this step.
    pub rng: &'a mut Rng,
    /// The node that it is connected to.
    pub server_id: u32,
    /// The members that this node knows.
    pub members: Vec<u32>,
    /// This node's wall clock.
    pub clock_ms: u64,
    /// The index of the next new write.
    pub write: usize,
    /// The keyspace of a command.
    pub keyspace: &'static str,
    /// The key.
    pub key: u64,
    /// The value of this key in [`COUNTERS`] on the node.
    pub counter: Option<Bytes>,
}

/// Selects a key.
pub fn draw_key(rng: &mut Rng) -> u64 {
    rng.weighted(&KEYS)
}

/// The first key that clients use in a range.
pub fn key_in(range: &KeyRange) -> Option<u64> {
    KEYS.into_iter().map(|(key, _)| key).find(|key| range.contains(key.to_string().as_bytes()))
}

impl Turn<'_> {
    /// The request for an operation. [`Operation::Retry`] becomes a first attempt; [`retry`] makes the later ones.
    pub fn request(&mut self, operation: Operation) -> Request {
        let keyspace = self.keyspace.to_owned();
        Request::Administer(match operation {
            Operation::Put | Operation::Batch | Operation::PutOnce | Operation::PutAfterFailover | Operation::Retry => {
                return self.put(operation);
            }
            Operation::Swap => return self.swap(),
            Operation::Ids => return Request::Ids(self.ids()),
            Operation::SkipIds => Command::SkipIds { keyspace, count: self.rng.between((1, 200_000)) },
            Operation::Move | Operation::ForceMove => {
                let force = operation == Operation::ForceMove;
                let to = if force && self.rng.chance(600) { self.server_id } else { self.member() };
                Command::MoveRange { keyspace, range: self.range(), to, force }
            }
            Operation::SetPolicy => {
                let policy = self.rng.weighted(&[(RoutingPolicy::Route, 4), (RoutingPolicy::Refuse, 1)]);
                Command::SetPolicy { keyspace, policy }
            }
            Operation::Prefer => Command::SetPolicy { keyspace, policy: RoutingPolicy::Prefer },
            Operation::SetRanges => {
                Command::SetRanges { keyspace, ranges: RANGES.map(|bounds| (range(bounds), self.member())).into() }
            }
            Operation::Pin => Command::Pin { keyspace, to: self.rng.chance(700).then(|| self.member()) },
        })
    }

    fn member(&mut self) -> u32 {
        self.rng.pick(&self.members).copied().unwrap_or(self.server_id)
    }

    /// An initial range, or one that splits or spans them.
    fn range(&mut self) -> KeyRange {
        let first = self.rng.between((1, 9));
        let (initial, other) = (RANGES[self.rng.index(RANGES.len())], (first, self.rng.between((first, 9))));
        range(self.rng.weighted(&[(initial, 9), (other, 1)]))
    }

    fn put(&mut self, operation: Operation) -> Request {
        let keyspace = self.rng.weighted(&[(ORDERS, 3), (UNOWNED, 1)]);
        let other = (operation == Operation::Batch).then(|| draw_key(self.rng)).filter(|other| *other != self.key);
        let mut commit = self.commit(keyspace, [self.key].into_iter().chain(other), 0);
        commit.concern = self.rng.chance(100).then_some(WriteConcern::Members(2));
        if !matches!(operation, Operation::Put | Operation::Batch) {
            commit.idempotency = Some(self.idempotency());
        }
        Request::Write(self.write, commit)
    }

    /// Some keys are at the end of their validity. Some are the application's own, which have no
    /// home and count as a retry from the start.
    fn idempotency(&mut self) -> Idempotency {
        let key_ms = self.clock_ms - if self.rng.chance(300) { RECEIPT_MS } else { 0 };
        let (key, is_explicit) = (u128::from(key_ms) << 80 | self.write as u128, self.rng.chance(250));
        Idempotency { key, home: (!is_explicit).then_some(self.server_id), is_retry: is_explicit }
    }

    fn swap(&mut self) -> Request {
        let count = self.counter.as_deref().and_then(Label::parse).map_or(0, |label| label.count);
        let mut commit = self.commit(COUNTERS, [self.key], count + 1);
        let (key, check) = (self.key.to_string().into(), self.counter.clone().map_or(Check::Absent, Check::Value));
        commit.conditions.push(Condition { keyspace: COUNTERS.to_owned(), key, check });
        commit.concern = Some(WriteConcern::Members(2));
        Request::Write(self.write, commit)
    }

    fn commit(&self, keyspace: &str, keys: impl IntoIterator<Item = u64>, count: u64) -> Box<Commit> {
        let put = |key: u64| Edit {
            keyspace: keyspace.to_owned(),
            key: key.to_string().into(),
            action: Action::Put(Label { write: self.write, count }.value()),
            // The plain put of a document is rejected while it has a conflict.
            supersede: if keyspace == UNOWNED { Supersede::all() } else { Supersede::Held },
        };
        let mut commit = Commit::from(keys.into_iter().map(put).collect::<Vec<_>>());
        commit.timeout_ms = TIMEOUT_MS;
        commit.into()
    }

    fn ids(&mut self) -> IdRequest {
        let mut request = IdRequest::new(self.keyspace.to_owned(), self.rng.weighted(&[(1, 5), (20, 5)]));
        request.is_snowflake = self.rng.chance(400);
        request.concern = self.rng.chance(500).then_some(WriteConcern::Members(2));
        request.timeout_ms = TIMEOUT_MS;
        request
    }
}

fn range((first, last): (u64, u64)) -> KeyRange {
    KeyRange::integers(first, last).expect("the bounds are in order")
}

/// Another attempt of a write with an idempotency key.
pub fn retry(write: usize, first: &Commit) -> Request {
    let mut commit = first.clone();
    commit.idempotency.iter_mut().for_each(|key| key.is_retry = true);
    Request::Write(write, commit.into())
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (write, commit) = match self {
            Self::Write(write, commit) => (write, commit),
            Self::Ids(request) => return write!(f, "{request:?}"),
            Self::Administer(Command::MoveRange { keyspace, range, to, force }) => {
                return write!(f, "Move {keyspace}/{range} to {to}, force: {force}");
            }
            Self::Administer(command) => return write!(f, "{command:?}"),
        };
        write!(f, "Write {write}")?;
        commit.edits.iter().try_for_each(|edit| write!(f, " {}/{}", edit.keyspace, edit.key.escape_ascii()))?;
        commit.conditions.iter().try_for_each(|condition| write!(f, ", if {:?}", condition.check))?;
        commit.idempotency.iter().try_for_each(|key| write!(f, ", home {:?}, retry: {}", key.home, key.is_retry))?;
        commit.concern.iter().try_for_each(|concern| write!(f, ", concern {concern}"))
    }
}
