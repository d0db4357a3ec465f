//! The progress of a query. The client keeps all of it, so any node can continue, with or without an index.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::totals::Amount as _;
use polyarch_protocol::KeyspaceId;
use polyarch_protocol::client::Refusal;
use polyarch_protocol::codec::encode_unframed;
use polyarch_protocol::query::{GroupTotal, Query};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

const VERSION: u8 = 1;
/// The size of the positions that a ranking keeps. With long values, a page gets shorter.
const RANKED_BYTES_MAX: usize = 256 << 10;
const GROUPS_MAX: usize = 10_000;
/// The size of the values of all groups.
const GROUPS_BYTES_MAX: usize = 512 << 10;
/// More than any cursor has: a few values of the largest size, or all groups with the longest sums.
const CURSOR_BYTES_MAX: usize = 32 << 20;

/// The place of a document in a query's order.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    /// The order key of its sort value; empty without a sort.
    pub(super) value: Vec<u8>,
    pub(super) key: Bytes,
}

impl Position {
    pub(super) fn follows(&self, other: &Self, is_reverse: bool) -> bool {
        if is_reverse { self < other } else { self > other }
    }

    fn bytes(&self) -> usize {
        self.value.len() + self.key.len()
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// All documents up to here were returned or counted.
    pub(super) after: Option<Position>,
    /// The last column of the sort whose documents were all returned.
    pub(super) finished: Option<Vec<u8>>,
    /// How many documents were sorted without an index.
    pub(super) ranked: u32,
    pub(super) ranking: Option<Ranking>,
    pub(super) groups: Groups,
}

impl Cursor {
    pub(super) fn of(query: &Query, keyspace: KeyspaceId, types: &str) -> Result<Self, Refusal> {
        let Some(after) = &query.after else { return Ok(Self::default()) };
        if is_key(query) {
            return Ok(Self { after: Some(Position { value: Vec::new(), key: after.clone() }), ..Self::default() });
        }
        let checked = after
            .split_last_chunk()
            .filter(|(body, sum)| body.len() <= CURSOR_BYTES_MAX && **sum == checksum(query, keyspace, types, body));
        let cursor: Option<Self> = checked.and_then(|(body, _)| postcard::from_bytes(body).ok());
        // Every order key begins with its type.
        let is_typed = |value: &Vec<u8>| value.first().is_some_and(|kind| *kind < u8::MAX);
        let is_valid = |cursor: &Self| {
            let ranked = cursor.ranking.iter().flat_map(|ranking| &ranking.first);
            let mut values = cursor.after.iter().chain(ranked).map(|position| &position.value).chain(&cursor.finished);
            let window = cursor.ranking.as_ref().and_then(|ranking| ranking.window.as_ref());
            query.sort.is_none() || (values.all(is_typed) && window.is_none_or(is_typed))
        };
        cursor.filter(is_valid).ok_or_else(|| {
            Refusal::Malformed(
                "the cursor is not from this query; pass `next` of its previous page, or start again if a type \
                 has changed"
                    .to_owned(),
            )
        })
    }

    pub(super) fn into_bytes(self, query: &Query, keyspace: KeyspaceId, types: &str) -> Bytes {
        if is_key(query) {
            return self.after.unwrap_or_default().key;
        }
        let body = encode_unframed(&self);
        [&body[..], &checksum(query, keyspace, types, &body)].concat().into()
    }
}

/// For fuzzing: reads the body of a cursor as if its checksum were valid, adds a document, and returns the next body.
#[doc(hidden)]
pub fn advance_forged_cursor(body: &[u8]) -> Option<Vec<u8>> {
    let mut query = Query::new("fuzzed");
    query.sort = Some("/a".to_owned());
    query.after = Some([body, &checksum(&query, KeyspaceId::SYSTEM, "", body)].concat().into());
    let mut cursor = Cursor::of(&query, KeyspaceId::SYSTEM, "").ok()?;
    let value = polyarch_crdt::query::order_key(&body.len().into());
    let ranking = cursor.ranking.get_or_insert_default();
    ranking.add(Position { value: value.clone(), key: Bytes::new() }, 2, false);
    cursor.after = ranking.peek(false).cloned();
    cursor.groups.add(value, || None, Some(&Decimal::default())).ok()?;
    Some(encode_unframed(&cursor).to_vec())
}

/// Whether the cursor of a query is the last key that was examined.
fn is_key(query: &Query) -> bool {
    query.sort.is_none() && query.totals.is_none()
}

/// Detects mistakes. A forged cursor only changes its sender's result.
fn checksum(query: &Query, keyspace: KeyspaceId, types: &str, body: &[u8]) -> [u8; 8] {
    let Query { conditions, prefix, start, end, sort, is_reverse, totals, .. } = query;
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&encode_unframed(&(VERSION, keyspace, conditions, prefix, start, end, sort, is_reverse, totals)))
        .update(types.as_bytes())
        .update(body);
    *hasher.finalize().as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes")
}

/// A pass over candidates that are not in the order of the sort, which keeps the first positions.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ranking {
    /// If an index has ordered all but the ties of a long value: the column that they share.
    pub(super) window: Option<Vec<u8>>,
    /// The last key that was examined.
    pub(super) after: Option<Bytes>,
    pub(super) is_complete: bool,
    /// The first position that was not kept.
    pub(super) cutoff: Option<Position>,
    #[serde(deserialize_with = "few::<_, Position, _>")]
    first: BTreeSet<Position>,
    bytes: usize,
}

impl Ranking {
    pub(super) fn new(window: Option<Vec<u8>>) -> Self {
        Self { window, ..Self::default() }
    }

    pub(super) fn add(&mut self, position: Position, limit: usize, is_reverse: bool) {
        if self.cutoff.as_ref().is_some_and(|cutoff| !cutoff.follows(&position, is_reverse)) {
            return;
        }
        self.bytes = self.bytes.saturating_add(position.bytes());
        self.first.insert(position);
        while self.first.len() > limit.max(1) || (self.bytes > RANKED_BYTES_MAX && self.first.len() > 1) {
            self.cutoff = self.pop(!is_reverse);
        }
    }

    /// The first position in a direction.
    pub(super) fn peek(&self, is_reverse: bool) -> Option<&Position> {
        if is_reverse { self.first.last() } else { self.first.first() }
    }

    pub(super) fn pop(&mut self, is_reverse: bool) -> Option<Position> {
        let position = if is_reverse { self.first.pop_last() } else { self.first.pop_first() };
        position.inspect(|position| self.bytes = self.bytes.saturating_sub(position.bytes()))
    }
}

/// The totals so far, by the order keys of their groups.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Groups {
    #[serde(deserialize_with = "few::<_, (Vec<u8>, Group), _>")]
    totals: BTreeMap<Vec<u8>, Group>,
    bytes: usize,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Group {
    value: Option<Bytes>,
    count: u64,
    sum: Decimal,
}

impl Groups {
    /// Counts a document. `value` returns the JSON text of the group's value.
    pub(super) fn add(
        &mut self,
        key: Vec<u8>,
        value: impl FnOnce() -> Option<Bytes>,
        sum: Option<&Decimal>,
    ) -> Result<(), Refusal> {
        if !self.totals.contains_key(&key) {
            self.bytes = self.bytes.saturating_add(key.len());
            if self.totals.len() >= GROUPS_MAX || self.bytes > GROUPS_BYTES_MAX {
                return Err(Refusal::Malformed(format!(
                    "totals can have at most {GROUPS_MAX} groups, with {GROUPS_BYTES_MAX} bytes of values; add conditions"
                )));
            }
        }
        let group = self.totals.entry(key).or_insert_with(|| Group { value: value(), ..Group::default() });
        group.count = group.count.saturating_add(1);
        if let Some(sum) = sum {
            group.sum = group.sum.plus(sum);
        }
        Ok(())
    }

    pub(super) fn into_totals(self, has_groups: bool, has_sum: bool) -> Vec<GroupTotal> {
        let zero = (self.totals.is_empty() && !has_groups).then(Group::default);
        let total = |Group { value, count, sum }| {
            let mut total = GroupTotal::default();
            total.group = value;
            total.count = count;
            total.sum = has_sum.then(|| sum.into());
            total
        };
        self.totals.into_values().chain(zero).map(total).collect()
    }
}

/// Reads a set or a map of at most [`GROUPS_MAX`] items, which take many times their encoded size in memory.
fn few<'de, D: Deserializer<'de>, T: Deserialize<'de>, C: FromIterator<T>>(deserializer: D) -> Result<C, D::Error> {
    struct Few<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Few<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Vec<T>, A::Error> {
            let items = std::iter::from_fn(|| sequence.next_element().transpose());
            let items = items.take(GROUPS_MAX + 1).collect::<Result<Vec<T>, _>>()?;
            if items.len() > GROUPS_MAX { Err(A::Error::custom("too many items")) } else { Ok(items) }
        }
    }

    deserializer.deserialize_seq(Few(PhantomData)).map(C::from_iter)
}
