//! The clients' requests and responses.
//!
//! The [history checkers](crate::checkers) see only this: what a client library returns, and no internal state of the
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use polyarch_crdt::{Dot, Hlc};

/// The keyspace of kind `lww`.
pub const LWW: &str = "settings";
/// The keyspace of kind `mv`.
pub const MV: &str = "carts";

/// The keyspace of kind `doc`.
pub const DOC: &str = "profiles";
/// The keyspace of kind `counter`.
pub const COUNTER: &str = "visits";

/// A key in its keyspace, or a field of a document, which is a separate register.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// [`LWW`], [`MV`], [`DOC`] or [`COUNTER`].
    pub keyspace: &'static str,
    /// The key.
    pub name: String,
    /// The field as a JSON Pointer. Empty outside of documents.
    pub field: String,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// Reads a key.
    Get(Key),
    /// Changes several distinct keys atomically.
    Write(Vec<Change>),
    /// Adds 1 to a counter.
    Increment(Key),
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Key,
    /// The value, which no other change has; `None` deletes.
    pub put: Option<String>,
    /// What it replaces.
    pub over: Over,
}

/// What a change replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Over {
    /// All values that the node has, of any writer.
    Held,
    /// Nothing. The value becomes a sibling.
    Nothing,
    /// The values of the earlier read with this number, whose context is passed on.
    Shown(usize),
}

/// A request and its outcome.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The client.
    pub client: usize,
    /// The time of the request.
    pub at_us: u64,
    /// The server id of the node.
    pub node: u32,
    /// Whether the request carried the session token.
    pub has_token: bool,
    /// The request.
    pub asked: Asked,
    /// The node's response.
    pub answer: Answer,
}

/// What a client knows of the outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Answer {
    /// There was no response, or an inconclusive one. The request may still take effect.
    #[default]
    Unknown,
    /// The request had no effect.
    Refused,
    /// The write's GTID and timestamp, or `None` if there was nothing to delete. A blind delete in `lww` still leaves its
    /// marker then.
    Written(Option<(Dot, Hlc)>),
    /// The values of the key.
    Shown(Vec<Value>),
    /// The value of a counter.
    Counted(i128),
}

/// A value as a client reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// The GTID of the write that put it.
    pub dot: Dot,
    /// That write's HLC timestamp.
    pub hlc: Hlc,
    /// The value.
    pub text: String,
}

/// An event of a client. The history lists them in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// It sent this request.
    Sends(usize),
    /// It received the response.
    Receives(usize),
    /// It abandoned its session and began another.
    BeginsSession(usize),
}

/// The requests and responses of all clients.
#[derive(Debug, Default)]
pub struct ClientHistory {
    operations: Vec<Operation>,
    moments: Vec<Moment>,
    keys: BTreeSet<Key>,
    with_context: BTreeMap<Key, Vec<usize>>,
}

impl ClientHistory {
    /// Records a request, and returns its number.
    pub fn record_request(&mut self, operation: Operation) -> usize {
        let number = self.operations.len();
        match &operation.asked {
            Asked::Get(key) | Asked::Increment(key) => _ = self.keys.insert(key.clone()),
            Asked::Write(changes) => self.keys.extend(changes.iter().map(|change| change.key.clone())),
        }
        self.operations.push(operation);
        self.moments.push(Moment::Sends(number));
        number
    }

    /// Records a response. If it has a context, a later write can use that to replace the values.
    pub fn record_response(&mut self, number: usize, answer: Answer, has_context: bool) {
        let operation = &mut self.operations[number];
        operation.answer = answer;
        if let (Asked::Get(key), true) = (&operation.asked, has_context) {
            self.with_context.entry(key.clone()).or_default().push(number);
        }
        self.moments.push(Moment::Receives(number));
    }

    /// Records that a client begins a new session.
    pub fn begins_session(&mut self, client: usize) {
        self.moments.push(Moment::BeginsSession(client));
    }

    /// All requests, each at its number.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// All events of clients.
    pub fn moments(&self) -> &[Moment] {
        &self.moments
    }

    /// Every key that a client requested.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// The reads of a key that returned a context, in order.
    pub fn with_context(&self, key: &Key) -> &[usize] {
        self.with_context.get(key).map_or(&[], Vec::as_slice)
    }
}

impl Key {
    /// A key that returns the last write.
    pub fn lww(name: impl Into<String>) -> Self {
        Self { keyspace: LWW, name: name.into(), field: String::new() }
    }

    /// A key that returns every write that was not superseded.
    pub fn mv(name: impl Into<String>) -> Self {
        Self { keyspace: MV, name: name.into(), field: String::new() }
    }

    /// A field of a document, which returns every write that was not superseded.
    pub fn field(document: impl Into<String>, field: &str) -> Self {
        Self { keyspace: DOC, name: document.into(), field: field.to_owned() }
    }

    /// A counter.
    pub fn counter(name: impl Into<String>) -> Self {
        Self { keyspace: COUNTER, name: name.into(), field: String::new() }
    }

    /// Whether it is a counter.
    pub fn is_counter(&self) -> bool {
        self.keyspace == COUNTER
    }

    /// Whether the key returns only the last write.
    pub fn is_lww(&self) -> bool {
        self.keyspace == LWW
    }
}

impl Asked {
    /// A write of one key.
    pub fn write(key: Key, put: Option<String>, over: Over) -> Self {
        Self::Write(vec![Change { key, put, over }])
    }

    /// The changes of the request. A read has none.
    pub fn changes(&self) -> &[Change] {
        match self {
            Self::Get(_) | Self::Increment(_) => &[],
            Self::Write(changes) => changes,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.keyspace, self.name, self.field)
    }
}
