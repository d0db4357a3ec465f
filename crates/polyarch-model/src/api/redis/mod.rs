//! Requests for `redis` keyspaces.

pub mod forms;

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_redis::{Command, ErrorReply, Flag, Invocation, KeySpec, Reply, SourcePage, Value};
use serde::{Deserialize, Serialize};

use self::forms::{EncodedCommands, NotFromClients};
use crate::api::{Refusal, Written};
use crate::cluster::catalog::Catalog;
use crate::codec;
use crate::limits::wire::CHANGES_MAX;
use crate::model::keyspace::KeyspaceId;
use crate::scan::ScanPage;

/// The most bytes of stored keys and values that the replies to one request can have. They fit in a frame.
pub const REPLY_BYTES_MAX: usize = 15 << 20;
/// The same for a request that [may be large](Commands::allow_large).
pub const LARGE_REPLY_BYTES_MAX: usize = 256 << 20;
/// The most commands in such a request.
pub const COMMANDS_MAX: usize = 1 << 20;
/// The longest encoding of such a request.
pub const LARGE_REQUEST_BYTES_MAX: usize = 512 << 20;
/// What each key or value counts in addition to its length.
const ITEM_BYTES: usize = 16;
/// The same for a request that may be large, whose memory it bounds.
const LARGE_ITEM_BYTES: usize = size_of::<Value>();

const KEYSPACES: [&str; 16] = [
    "redis-0", "redis-1", "redis-2", "redis-3", "redis-4", "redis-5", "redis-6", "redis-7", "redis-8", "redis-9",
    "redis-10", "redis-11", "redis-12", "redis-13", "redis-14", "redis-15",
];

/// The commands that a node accepts while its disk is full.
const DELETING: &[&str] = &[
    "del",
    "flushall",
    "flushdb",
    "getdel",
    "hdel",
    "lpop",
    "lrem",
    "ltrim",
    "rpop",
    "spop",
    "srem",
    "unlink",
    "xdel",
    "xtrim",
    "zpopmax",
    "zpopmin",
    "zrem",
    "zremrangebylex",
    "zremrangebyrank",
    "zremrangebyscore",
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
    #[inline]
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

    /// Whether the leader runs the database's commands.
    pub fn is_certified(self, catalog: &Catalog) -> bool {
        catalog.keyspace(self.keyspace()).is_some_and(|(id, _)| catalog.certification().certifies_database(id))
    }

    /// Whether every node runs the database's commands itself: it is neither certified nor being converted.
    pub fn is_active_active(self, catalog: &Catalog) -> bool {
        !catalog.certification().is_reserved(self.keyspace()) && !self.is_certified(catalog)
    }
}

impl TryFrom<u8> for DatabaseId {
    type Error = &'static str;

    fn try_from(index: u8) -> Result<Self, Self::Error> {
        if usize::from(index) < KEYSPACES.len() { Ok(Self(index)) } else { Err("a database is a number from 0 to 15") }
    }
}

/// Commands that run in order, at one moment, and become one write set. A command that fails does not affect the others.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "EncodedCommands<NotFromClients>")]
#[non_exhaustive]
pub struct Commands {
    /// How they run.
    pub mode: Mode,
    invocations: Vec<(DatabaseId, Invocation)>,
    /// The same commands as 0.9.0 has sent them, if their sender expects [`Replies::replies`].
    typed: Option<Box<[(DatabaseId, Command)]>>,
    may_be_large: bool,
    /// How often the leader has discarded a run to build an index.
    pub postponements: u8,
    /// Whether the request is [with a fallback](Self::with_fallback).
    pub has_fallback: bool,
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
    /// Starts a watch of the commands' keys instead of running the commands. It ends the previous watch.
    Watch,
    /// Adds the commands' keys to the watch.
    WatchMore,
    /// Ends the watch, and runs no command.
    Unwatch,
}

impl Mode {
    /// The mode of one command, or of several that run as a transaction.
    ///
    /// # Errors
    /// If they are too many for a request.
    pub fn for_count(commands: usize) -> Result<Self, Refusal> {
        match commands {
            1 => Ok(Self::Single),
            0..=CHANGES_MAX => Ok(Self::Transaction),
            len => Err(Refusal::TooManyChanges { len: len as u64, max: CHANGES_MAX as u64 }),
        }
    }
}

/// The result of [`Commands`].
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Replies {
    /// One for each typed command that ran. A node returns only [`values`](Self::values), which the client converts.
    #[serde(deserialize_with = "codec::many_changes")]
    pub replies: Vec<Reply>,
    /// One for each [`Invocation`] that ran.
    #[serde(skip)]
    pub values: Vec<Value>,
    /// Whether no command ran because a watched key has changed.
    pub is_aborted: bool,
    /// The write set, if there is one, and the session token.
    pub written: Written,
}

impl Replies {
    /// The result of typed commands that ran.
    pub fn new(replies: Vec<Reply>, written: Written) -> Self {
        Self { replies, values: Vec::new(), is_aborted: false, written }
    }

    /// Sets [`Replies::is_aborted`].
    pub fn with_aborted(self, is_aborted: bool) -> Self {
        Self { is_aborted, ..self }
    }

    fn of_values(values: Vec<Value>, written: Written) -> Self {
        Self { values, ..Self::new(Vec::new(), written) }
    }
}

impl Commands {
    /// A request of argument lists.
    pub fn of(mode: Mode, invocations: Vec<(DatabaseId, Invocation)>) -> Self {
        Self { mode, invocations, typed: None, may_be_large: false, postponements: 0, has_fallback: false }
    }

    /// One argument list, or several as a transaction.
    ///
    /// # Errors
    /// If they are too many for a request.
    pub fn in_database(
        database: DatabaseId,
        invocations: impl IntoIterator<Item = Invocation>,
    ) -> Result<Self, Refusal> {
        let invocations: Vec<_> = invocations.into_iter().map(|invocation| (database, invocation)).collect();
        Ok(Self::of(Mode::for_count(invocations.len())?, invocations))
    }

    /// Lets the request and its replies exceed an ordinary frame. The node that receives the request decides this.
    pub fn allow_large(&mut self, is_allowed: bool) {
        self.may_be_large = is_allowed;
    }

    /// The same read, which the replica rejects early if it is long, because the caller can serve it without the replica.
    pub fn with_fallback(&self) -> Self {
        Self { has_fallback: true, ..self.clone() }
    }

    /// Whether the request [may be large](Self::allow_large).
    pub fn may_be_large(&self) -> bool {
        self.may_be_large
    }

    /// An empty count of the replies.
    pub fn reply_bytes(&self) -> ReplyBytes {
        ReplyBytes { bytes: 0, max: if self.may_be_large { LARGE_REPLY_BYTES_MAX } else { REPLY_BYTES_MAX } }
    }

    /// The request that ends a connection's watch.
    pub fn unwatch() -> Self {
        Self::of(Mode::Unwatch, Vec::new())
    }

    /// The commands, each with its database.
    pub fn invocations(&self) -> &[(DatabaseId, Invocation)] {
        &self.invocations
    }

    /// Whether any command has a flag.
    pub fn has(&self, flag: Flag) -> bool {
        self.invocations.iter().any(|(_, invocation)| invocation.has(flag))
    }

    /// Whether any command can change data.
    pub fn writes(&self) -> bool {
        self.has(Flag::Write)
    }

    /// Whether the request writes, and each of its writing commands can only remove data.
    pub fn only_deletes(&self) -> bool {
        let adds_nothing = |invocation: &Invocation| !invocation.writes() || DELETING.contains(&invocation.spec().name);
        self.has(Flag::Write) && self.invocations.iter().all(|(_, invocation)| adds_nothing(invocation))
    }

    /// Whether the reply grows with the size of a collection or of a database.
    pub fn reads_range(&self) -> bool {
        self.has(Flag::Range)
    }

    /// Whether any command is a write that at most one of several competing clients should win.
    #[inline]
    pub fn is_conditional(&self) -> bool {
        self.has(Flag::Conditional)
    }

    /// Whether stored data can change the reply of any command.
    pub fn replies_depend_on_data(&self) -> bool {
        self.invocations.iter().any(|(_, invocation)| !invocation.has_constant_reply())
    }

    /// Whether the request starts, extends, checks or ends a watch.
    pub fn uses_watch(&self) -> bool {
        match self.mode {
            Mode::Single | Mode::Transaction => false,
            Mode::Watched | Mode::Watch | Mode::WatchMore | Mode::Unwatch => true,
        }
    }

    /// Whether every node can run the commands itself: none of their databases is certified or being converted.
    pub fn is_active_active(&self, catalog: &Catalog) -> bool {
        !catalog.routes_writes() || self.invocations.iter().all(|(database, _)| database.is_active_active(catalog))
    }

    /// The keys that the commands name.
    pub fn keys(&self) -> impl Iterator<Item = (DatabaseId, &Bytes)> {
        self.invocations.iter().flat_map(|(database, invocation)| invocation.keys().map(|key| (*database, key)))
    }

    /// The most stored values that the replies can contain.
    pub fn returned_values_max(&self) -> usize {
        self.invocations.iter().map(|(_, invocation)| invocation.returned_values_max()).fold(0, usize::saturating_add)
    }

    /// The size on the wire.
    pub fn encoded_bytes(&self) -> usize {
        postcard::serialized_size(self).unwrap_or(usize::MAX)
    }

    /// Limits the listings to the key prefixes that the client may read in their databases.
    pub fn limit_listings(&mut self, readable: impl Fn(DatabaseId) -> Vec<Bytes>) {
        for (database, invocation) in &mut self.invocations {
            if invocation.spec().keys == KeySpec::Readable {
                invocation.set_prefixes(readable(*database));
            }
        }
        for (database, command) in self.typed.iter_mut().flatten() {
            command.filter_mut().into_iter().for_each(|filter| filter.prefixes = Some(readable(*database)));
        }
    }

    /// The commands that manage or run scripts.
    pub fn scripts_mut(&mut self) -> impl Iterator<Item = &mut (DatabaseId, Invocation)> {
        self.invocations.iter_mut().filter(|(_, invocation)| invocation.has(Flag::Script))
    }

    /// Gives a seed to each command that chooses at random.
    pub fn set_seeds(&mut self, random: impl Fn() -> u64) {
        for (_, invocation) in self.invocations.iter_mut().filter(|(_, invocation)| invocation.has(Flag::Random)) {
            invocation.set_seed(random());
        }
    }

    /// Runs each command with `run`.
    ///
    /// # Errors
    /// The first error of `run`.
    pub fn run_each<E>(
        &mut self,
        mut run: impl FnMut(DatabaseId, &mut Invocation) -> Result<Value, E>,
    ) -> Result<Vec<Value>, E> {
        self.invocations.iter_mut().map(|(database, invocation)| run(*database, invocation)).collect()
    }

    /// The result of the commands, in the form that their sender expects.
    pub fn replies(&self, values: Vec<Value>, written: Written) -> Replies {
        let Some(typed) = &self.typed else { return Replies::of_values(values, written) };
        let replies = typed.iter().zip(values).map(|((_, command), value)| command.typed_reply(value));
        Replies::new(replies.collect(), written)
    }

    /// Like [`Commands::replies`], from the replies of the owner to which the request was forwarded.
    pub fn forwarded_replies(&self, replies: Vec<Reply>, written: Written) -> Replies {
        let replies = Replies::new(replies, written);
        if self.typed.is_some() { replies } else { replies.with_decoded_values() }
    }
}

/// Counts the replies to one request against their limit, by default [`REPLY_BYTES_MAX`].
#[derive(Debug, Clone, Copy)]
pub struct ReplyBytes {
    bytes: usize,
    max: usize,
}

impl Default for ReplyBytes {
    fn default() -> Self {
        Self { bytes: 0, max: REPLY_BYTES_MAX }
    }
}

impl ReplyBytes {
    /// Adds one key or value.
    ///
    /// # Errors
    /// If the limit is exceeded.
    pub fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.bytes += bytes + if self.max > REPLY_BYTES_MAX { LARGE_ITEM_BYTES } else { ITEM_BYTES };
        if self.bytes > self.max { Err(Refusal::ReplyTooLong { max: self.max as u64 }) } else { Ok(()) }
    }

    /// The bytes counted so far.
    pub fn total_mut(&mut self) -> &mut usize {
        &mut self.bytes
    }
}

impl From<ScanPage<Arc<Record>>> for SourcePage {
    fn from(page: ScanPage<Arc<Record>>) -> Self {
        let has_more = page.is_full();
        let records = page.records.into_iter().map(|(key, record)| (key.key_bytes(), Arc::unwrap_or_clone(record)));
        Self { records: records.collect(), has_more }
    }
}

/// Decodes one reply. A malformed reply fails only its own command, and not the other requests of the connection.
fn decode_value(bytes: &[u8]) -> Value {
    Value::decode(bytes).unwrap_or_else(malformed_value)
}

fn malformed_value() -> Value {
    Value::Error(ErrorReply::fixed("ERR the reply is malformed, so the outcome is unknown"))
}
