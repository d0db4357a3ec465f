//! The general write request: edits with conditions, expiry and a write concern.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use polyarch_crdt::SealedContext;
use serde::{Deserialize, Serialize};

use crate::api::edit::Edit;
use crate::codec;

/// Edits that take effect atomically if all conditions hold.
///
/// A commit with only a write concern writes nothing. It waits until enough members have what the node has applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Commit {
    /// No two of them may change the same field.
    #[serde(deserialize_with = "codec::changes")]
    pub edits: Vec<Edit>,
    /// Checked before the edits. They may name keys that are not written.
    #[serde(deserialize_with = "codec::changes")]
    pub conditions: Vec<Condition>,
    /// Allows conditions on keys without an owner. Such conditions hold only on the node that receives the request.
    pub is_local: bool,
    /// Applied after the edits.
    #[serde(deserialize_with = "codec::changes")]
    pub expiries: Vec<KeyExpiry>,
    /// How many members must have the write on disk before the response. `None`: the node's `durability` applies.
    pub concern: Option<WriteConcern>,
    /// How long the node may wait for other members, in milliseconds.
    pub timeout_ms: u32,
    /// Makes the commit take effect once, however often it is sent.
    pub idempotency: Option<Idempotency>,
    /// Whether an error that some of the edits cause is wrapped in [`Refusal::InBatch`](crate::api::Refusal::InBatch).
    pub names_edits: bool,
    /// Whether a client's function has computed the values from those of a read. An `lww` keyspace rejects that if a concurrent
    /// value could stay hidden from the function. The put of a register keeps the deadline, unless the commit states one, and
    /// is [`Outdated`](crate::api::Refusal::Outdated) if the values of its context are gone.
    pub is_update: bool,
}

/// The idempotency key of a commit.
///
/// One member decides each key: the owner of the commit's keys, or else the key's home. Any node that has the key's
/// receipt responds with the first result, and any other forwards the commit to that member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// A UUIDv7. It is valid for ten minutes after its time, and belongs to the client's name.
    pub key: u128,
    /// The server that received the first attempt, or that the application named. `None` selects the member with the lowest server id.
    pub home: Option<u32>,
    /// Whether an earlier attempt may have taken effect. The deciding member must then be confirmed.
    pub is_retry: bool,
}

impl From<Vec<Edit>> for Commit {
    fn from(edits: Vec<Edit>) -> Self {
        Self { edits, ..Self::default() }
    }
}

impl Commit {
    /// The bytes 6 and 7 of the idempotency keys of `polyarch undo`. They give it version 8, so no UUIDv7 has them.
    pub const UNDO_MARK: [u8; 2] = [0x8e, 0xd0];

    /// The same bytes for `polyarch import`, where an exported value contradicts a declaration.
    pub const IMPORT_MARK: [u8; 2] = [0x8e, 0xd1];

    /// Whether it restores values, which need not fit their declarations. That needs the role `admin`.
    pub fn restores(&self) -> bool {
        self.is_undo() || self.idempotency.is_some_and(|one| one.key.to_be_bytes()[6..8] == Self::IMPORT_MARK)
    }

    /// Whether an undo writes it.
    pub fn is_undo(&self) -> bool {
        self.idempotency.is_some_and(|idempotency| idempotency.key.to_be_bytes()[6..8] == Self::UNDO_MARK)
    }

    /// Whether the commit can only remove data.
    #[inline]
    pub fn only_deletes(&self) -> bool {
        self.expiries.is_empty() && self.edits.iter().all(Edit::only_deletes)
    }

    /// Whether it has a condition that release 0.9.0 cannot read.
    pub fn has_new_check(&self) -> bool {
        self.conditions.iter().any(|condition| condition.check == Check::Present)
    }

    /// All keys that the commit reads or writes, each with its keyspace.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        let edits = self.edits.iter().map(|edit| (&*edit.keyspace, &edit.key));
        let conditions = self.conditions.iter().map(|condition| (&*condition.keyspace, &condition.key));
        edits.chain(conditions).chain(self.expiries.iter().map(|expiry| (&*expiry.keyspace, &expiry.key)))
    }
}

/// A requirement on the current state of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// What must hold.
    pub check: Check,
}

/// What a [`Condition`] requires. Expired values count as absent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Check {
    /// The key has no value.
    Absent,
    /// The key has exactly the values of the read that returned this context, and its lifetime was not set since. Not
    /// for sets and counters.
    Unchanged(SealedContext),
    /// The key has this value and no conflicting one. Documents are compared as JSON and counters as numbers. Not for
    /// sets.
    Value(Bytes),
    /// The key has a value. It needs a finished upgrade.
    Present,
}

impl Check {
    /// Whether the writer knows the key's values if the check holds.
    pub fn compares_values(&self) -> bool {
        matches!(self, Self::Unchanged(_) | Self::Value(_))
    }
}

/// A new time to live for one key of an `lww`, `mv` or `doc` keyspace. It has no effect on an absent key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyExpiry {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key. If the commit puts a value into it in an `lww` or `mv` keyspace, the siblings keep their own deadlines.
    pub key: Bytes,
    /// Milliseconds from now, by the node's clock. `None` removes the deadline.
    pub ttl_ms: Option<u64>,
}

/// The remaining lifetime of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// The key has no value.
    Absent,
    /// The key has a value that does not expire.
    Unlimited,
    /// The key's last value expires.
    Limited {
        /// The deadline, in Unix milliseconds.
        deadline_ms: u64,
        /// The time until then, by the node's clock.
        ttl_ms: u64,
    },
}

/// How many members must have a write on disk before it is acknowledged.
///
/// The members that count are those that are active, joining or draining, including the node that accepts the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WriteConcern {
    /// This many.
    Members(u32),
    /// More than half.
    Majority,
    /// Every member.
    All,
}

impl WriteConcern {
    /// The number of copies that it requires in a cluster of `members`.
    pub fn copies(self, members: usize) -> usize {
        match self {
            Self::Members(count) => (count as usize).max(1),
            Self::Majority => members / 2 + 1,
            Self::All => members,
        }
    }
}

impl fmt::Display for WriteConcern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Members(count) => write!(f, "{count}"),
            Self::Majority => f.write_str("majority"),
            Self::All => f.write_str("all"),
        }
    }
}

/// The text is not a write concern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a write concern is a number of members (at least 1), `majority` or `all`")]
#[non_exhaustive]
pub struct ParseWriteConcernError;

impl FromStr for WriteConcern {
    type Err = ParseWriteConcernError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "majority" => Ok(Self::Majority),
            "all" => Ok(Self::All),
            _ => text.parse().ok().filter(|count| *count > 0).map(Self::Members).ok_or(ParseWriteConcernError),
        }
    }
}
