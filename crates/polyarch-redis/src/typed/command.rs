//! Typed Redis commands.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ExpireIf, Expiry, Flag, SetOperator};

/// A command on one database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operation on one key.
    Key(Bytes, Operation),
    /// `MGET`.
    GetMany(Vec<Bytes>),
    /// `MSET`.
    SetMany(Vec<(Bytes, Bytes)>),
    /// `MSETNX` and `SETNX`.
    SetManyIfAbsent(Vec<(Bytes, Bytes)>),
    /// `DEL` and `UNLINK`.
    Delete(Vec<Bytes>),
    /// `EXISTS` and `TOUCH`.
    Exists(Vec<Bytes>),
    /// `RENAME` and `RENAMENX`.
    Rename {
        /// The old and the new key.
        keys: [Bytes; 2],
        /// Whether the new key must be absent.
        if_absent: bool,
    },
    /// `SINTER`, `SUNION`, `SDIFF` and `SMEMBERS`.
    Combine(SetOperator, Vec<Bytes>),
    /// `KEYS`.
    Keys(KeyFilter),
    /// `DBSIZE`.
    Count(KeyFilter),
    /// `SCAN`.
    Scan(Box<KeyFilter>, Page),
    /// `FLUSHDB`.
    Flush {
        /// The last key that an earlier batch deleted. Clients send `None`.
        after: Option<Bytes>,
    },
}

/// An operation on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// `TYPE`.
    Type,
    /// `PTTL`.
    TimeToLive,
    /// `PEXPIRETIME`.
    Deadline,
    /// `EXPIRE` and its variants, and `PERSIST`.
    Expire(Expiry, ExpireIf),
    /// `GET`.
    Get,
    /// `GETDEL`.
    GetAndDelete,
    /// `GETEX`.
    GetAndExpire(Expiry),
    /// `GETRANGE`, with the first and the last index.
    GetRange(i64, i64),
    /// `STRLEN`.
    Length,
    /// `SET` and its variants.
    Set {
        /// The new string.
        value: Bytes,
        /// `None` keeps the key's deadline.
        expiry: Option<Expiry>,
        /// `NX` is `Some(false)`, and `XX` is `Some(true)`.
        if_exists: Option<bool>,
        /// Whether to return the old string.
        returns_old: bool,
    },
    /// `APPEND`.
    Append(Bytes),
    /// `INCRBY` and its variants.
    Increment(i64),
    /// `HGET`.
    GetField(Bytes),
    /// `HMGET`.
    GetFields(Vec<Bytes>),
    /// `HSTRLEN`.
    FieldLength(Bytes),
    /// `HGETALL`, `HKEYS` and `HVALS`.
    GetHash {
        /// Whether to return the fields.
        fields: bool,
        /// Whether to return the values.
        values: bool,
    },
    /// `HSET`.
    SetFields(Vec<(Bytes, Bytes)>),
    /// `HSETNX`.
    SetFieldIfAbsent(Bytes, Bytes),
    /// `HINCRBY`.
    IncrementField(Bytes, i64),
    /// `HDEL`.
    RemoveFields(Vec<Bytes>),
    /// `HEXISTS`.
    HasField(Bytes),
    /// `HLEN`.
    CountFields,
    /// `HSCAN`, with its pattern.
    ScanFields(Option<Bytes>, Page),
    /// `SADD`.
    AddMembers(Vec<Bytes>),
    /// `SREM`.
    RemoveMembers(Vec<Bytes>),
    /// `SISMEMBER`.
    HasMember(Bytes),
    /// `SMISMEMBER`.
    HasMembers(Vec<Bytes>),
    /// `SCARD`.
    CountMembers,
    /// `SSCAN`, with its pattern.
    ScanMembers(Option<Bytes>, Page),
}

/// The type of a key's value. A counter is a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Type {
    /// Bytes, or an integer.
    String,
    /// Fields with string values.
    Hash,
    /// Distinct members.
    Set,
}

impl Type {
    /// The name that `TYPE` returns.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
        }
    }
}

/// The keys that a listing returns. The default is all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    /// A glob pattern.
    pub pattern: Option<Bytes>,
    /// The type.
    pub of: Option<Type>,
    /// The key prefixes that the client may read. The node sets them.
    pub prefixes: Option<Vec<Bytes>>,
}

/// The position and size of a page of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The last key or element that the previous page examined.
    pub after: Option<Bytes>,
    /// About how many to examine.
    pub count: u32,
}

impl Command {
    /// The keys that the command names. A listing and a flush name none.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, pairs): (&[Bytes], &[(Bytes, Bytes)]) = match self {
            Self::Key(key, _) => (std::slice::from_ref(key), &[]),
            Self::GetMany(keys) | Self::Delete(keys) | Self::Exists(keys) | Self::Combine(_, keys) => (keys, &[]),
            Self::Rename { keys, .. } => (keys, &[]),
            Self::SetMany(pairs) | Self::SetManyIfAbsent(pairs) => (&[], pairs),
            Self::Keys(_) | Self::Count(_) | Self::Scan(..) | Self::Flush { .. } => (&[], &[]),
        };
        keys.iter().chain(pairs.iter().map(|(key, _)| key))
    }

    /// The filter of a listing.
    pub fn filter_mut(&mut self) -> Option<&mut KeyFilter> {
        match self {
            Self::Keys(filter) | Self::Count(filter) => Some(filter),
            Self::Scan(filter, _) => Some(filter),
            _ => None,
        }
    }

    /// Whether the command can change data.
    pub fn writes(&self) -> bool {
        self.to_invocation().writes()
    }

    /// Whether the command is a read whose cost grows with the size of a collection or of the database.
    pub fn reads_range(&self) -> bool {
        self.to_invocation().has(Flag::Range)
    }

    /// Whether the command is a write that at most one of several competing clients should win.
    pub fn is_conditional(&self) -> bool {
        self.to_invocation().has(Flag::Conditional)
    }

    /// The most stored values that the reply can contain.
    pub fn returned_values_max(&self) -> usize {
        self.to_invocation().returned_values_max()
    }
}
