//! What clients asked and what they were told, in their own words.
//!
//! It is all that [judges](crate::judges) look at: what a client library shows of a cluster, and nothing of the
//! insides of its nodes.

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

/// A key in its keyspace; of a document a field, which is a register of its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// [`LWW`], [`MV`], [`DOC`] or [`COUNTER`].
    pub keyspace: &'static str,
    /// The key.
    pub name: String,
    /// The field, a JSON Pointer; empty for what is no document.
    pub field: String,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asked {
    /// To be shown a key.
    Get(Key),
    /// To change keys at once, each of them at most once.
    Write(Vec<Change>),
    /// To add 1 to a counter.
    Increment(Key),
}

/// What is to become of a key.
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
    /// Whatever the node holds.
    Held,
    /// Nothing: it joins what is there.
    Nothing,
    /// What an earlier read had shown, by that one's number: its context is passed on.
    Shown(usize),
}

/// A request and what became of it.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Who asked.
    pub client: usize,
    /// When.
    pub at_us: u64,
    /// Which node, by its server id.
    pub node: u32,
    /// Whether the session's token went with it.
    pub has_token: bool,
    /// What.
    pub asked: Asked,
    /// What the node said.
    pub answer: Answer,
}

/// What a client knows of the outcome.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Answer {
    /// Nothing: no answer came, or one that leaves it open. It may happen yet.
    #[default]
    Unknown,
    /// That nothing was done.
    Refused,
    /// That it is written, and as what; `None` when there was nothing to delete.
    Written(Option<(Dot, Hlc)>),
    /// The values of the key.
    Shown(Vec<Value>),
    /// The number of a counter.
    Counted(i128),
}

/// A value as a client is shown it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// The GTID of the write that put it.
    pub dot: Dot,
    /// That write's stamp.
    pub hlc: Hlc,
    /// The value.
    pub text: String,
}

/// Something that happened to a client, in the order in which it did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// It sent this request.
    Asks(usize),
    /// It heard the answer.
    Hears(usize),
    /// It gave up its session, and begins another.
    BeginsSession(usize),
}

/// What all clients asked and were told.
#[derive(Debug, Default)]
pub struct ClientHistory {
    operations: Vec<Operation>,
    moments: Vec<Moment>,
    keys: BTreeSet<Key>,
    with_context: BTreeMap<Key, Vec<usize>>,
}

impl ClientHistory {
    /// A client sends a request. Returns its number.
    pub fn asks(&mut self, operation: Operation) -> usize {
        let number = self.operations.len();
        match &operation.asked {
            Asked::Get(key) | Asked::Increment(key) => _ = self.keys.insert(key.clone()),
            Asked::Write(changes) => self.keys.extend(changes.iter().map(|change| change.key.clone())),
        }
        self.operations.push(operation);
        self.moments.push(Moment::Asks(number));
        number
    }

    /// The answer comes. With a context a later write can say what it replaces.
    pub fn hears(&mut self, number: usize, answer: Answer, has_context: bool) {
        let operation = &mut self.operations[number];
        operation.answer = answer;
        if let (Asked::Get(key), true) = (&operation.asked, has_context) {
            self.with_context.entry(key.clone()).or_default().push(number);
        }
        self.moments.push(Moment::Hears(number));
    }

    /// A client goes on without what it has seen.
    pub fn begins_session(&mut self, client: usize) {
        self.moments.push(Moment::BeginsSession(client));
    }

    /// All requests, each at its number.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// All that happened to clients.
    pub fn moments(&self) -> &[Moment] {
        &self.moments
    }

    /// Every key that anybody asked for.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// Reads of a key that brought a context, in order.
    pub fn with_context(&self, key: &Key) -> &[usize] {
        self.with_context.get(key).map_or(&[], Vec::as_slice)
    }
}

impl Key {
    /// A key that shows the last write.
    pub fn lww(name: impl Into<String>) -> Self {
        Self { keyspace: LWW, name: name.into(), field: String::new() }
    }

    /// A key that shows every write that nobody replaced.
    pub fn mv(name: impl Into<String>) -> Self {
        Self { keyspace: MV, name: name.into(), field: String::new() }
    }

    /// A field of a document: it shows every write that nobody replaced.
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

    /// Whether it shows the last write alone.
    pub fn is_lww(&self) -> bool {
        self.keyspace == LWW
    }
}

impl Asked {
    /// A write of one key.
    pub fn write(key: Key, put: Option<String>, over: Over) -> Self {
        Self::Write(vec![Change { key, put, over }])
    }

    /// What it changes; nothing, where it reads.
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
