//! Requests for `redis` keyspaces.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_redis::{Command, Reply, SourcePage};
use postcard::ser_flavors::Size;
use serde::{Deserialize, Serialize};

use crate::api::{Refusal, Written};
use crate::cluster::catalog::Catalog;
use crate::codec;
use crate::model::keyspace::KeyspaceId;
use crate::scan::ScanPage;

/// The most bytes of stored keys and values that the replies to one request can have. They fit in a frame.
pub const REPLY_BYTES_MAX: usize = 15 << 20;
/// What each key or value counts in addition to its length.
const ITEM_BYTES: usize = 16;

const KEYSPACES: [&str; 16] = [
    "redis-0", "redis-1", "redis-2", "redis-3", "redis-4", "redis-5", "redis-6", "redis-7", "redis-8", "redis-9",
    "redis-10", "redis-11", "redis-12", "redis-13", "redis-14", "redis-15",
];

/// A Redis database, 0 to 15. Database `N` is the keyspace `redis-N`, which its first write creates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct DatabaseId(u8);

impl DatabaseId {
    /// All databases, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..KEYSPACES.len() as u8).map(Self)
    }

    /// The database that a keyspace name stands for.
    pub fn named(keyspace: &str) -> Option<Self> {
        Self::all().find(|database| database.keyspace() == keyspace)
    }

    /// The number that `SELECT` takes.
    pub fn index(self) -> u8 {
        self.0
    }

    /// The name of the keyspace.
    pub fn keyspace(self) -> &'static str {
        KEYSPACES[usize::from(self.0)]
    }

    /// The id of the keyspace, or `None` if it does not exist yet.
    ///
    /// # Errors
    /// If a keyspace of another kind has the name.
    pub fn resolve(self, catalog: &Catalog) -> Result<Option<KeyspaceId>, Refusal> {
        match catalog.keyspace(self.keyspace()) {
            Some((id, definition)) if !id.is_redis() => Err(Refusal::WrongKind {
                keyspace: self.keyspace().to_owned(),
                kind: definition.kind,
                action: "a Redis command".to_owned(),
            }),
            found => Ok(found.map(|(id, _)| id)),
        }
    }
}

impl TryFrom<u8> for DatabaseId {
    type Error = &'static str;

    fn try_from(index: u8) -> Result<Self, Self::Error> {
        if usize::from(index) < KEYSPACES.len() { Ok(Self(index)) } else { Err("a database is a number from 0 to 15") }
    }
}

/// Commands that run in order, at one moment, and become one write set. A command that fails does not affect the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Commands {
    /// How they run.
    pub mode: Mode,
    /// Each with its database.
    #[serde(deserialize_with = "codec::changes")]
    pub commands: Vec<(DatabaseId, Command)>,
}

/// How [`Commands`] run. Watches belong to a connection. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mode {
    /// One command, or only flushes. A delete that does not fit in a write set runs in batches.
    Single,
    /// `MULTI` and `EXEC`. Whatever does not fit in a write set is rejected.
    Transaction,
    /// A transaction that runs only if no watched key has changed. It ends the watch.
    Watched,
    /// Starts a watch of the commands' keys instead of running the commands. Without keys, it only ends the previous watch.
    Watch,
    /// Adds the commands' keys to the watch.
    WatchMore,
}

/// The result of [`Commands`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replies {
    /// One for each command that ran.
    #[serde(deserialize_with = "codec::changes")]
    pub replies: Vec<Reply>,
    /// Whether no command ran because a watched key has changed.
    pub is_aborted: bool,
    /// The write set, if there is one, and the session token.
    pub written: Written,
}

impl Replies {
    /// The result of commands that ran.
    pub fn new(replies: Vec<Reply>, written: Written) -> Self {
        Self { replies, is_aborted: false, written }
    }
}

impl Commands {
    /// A request.
    pub fn new(mode: Mode, commands: Vec<(DatabaseId, Command)>) -> Self {
        Self { mode, commands }
    }

    /// Whether any command can change data.
    pub fn writes(&self) -> bool {
        self.any(Command::writes)
    }

    /// Whether the request starts, extends or checks a watch.
    pub fn uses_watch(&self) -> bool {
        matches!(self.mode, Mode::Watched | Mode::Watch | Mode::WatchMore)
    }

    /// Whether a predicate holds for any command.
    pub fn any(&self, predicate: impl Fn(&Command) -> bool) -> bool {
        self.commands.iter().any(|(_, command)| predicate(command))
    }

    /// The keys that the commands name.
    pub fn keys(&self) -> impl Iterator<Item = (DatabaseId, &Bytes)> {
        self.commands.iter().flat_map(|(database, command)| command.keys().map(|key| (*database, key)))
    }

    /// The most stored values that the replies can contain.
    pub fn returned_values_max(&self) -> usize {
        self.commands.iter().map(|(_, command)| command.returned_values_max()).fold(0, usize::saturating_add)
    }

    /// The size on the wire.
    pub fn encoded_bytes(&self) -> usize {
        postcard::serialize_with_flavor(self, Size::default()).unwrap_or(usize::MAX)
    }
}

/// Counts the replies to one request against [`REPLY_BYTES_MAX`].
#[derive(Debug, Default)]
pub struct ReplyBytes(usize);

impl ReplyBytes {
    /// Adds one key or value.
    ///
    /// # Errors
    /// If the limit is exceeded.
    pub fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.0 += ITEM_BYTES + bytes;
        if self.0 > REPLY_BYTES_MAX { Err(Refusal::ReplyTooLong { max: REPLY_BYTES_MAX as u64 }) } else { Ok(()) }
    }
}

impl From<ScanPage<Arc<Record>>> for SourcePage {
    fn from(page: ScanPage<Arc<Record>>) -> Self {
        let has_more = page.is_full();
        let records = page.records.into_iter().map(|(key, record)| (key.key_bytes(), Arc::unwrap_or_clone(record)));
        Self { records: records.collect(), has_more }
    }
}
