//! The progress of a query. The client keeps all of it, so any node can continue, with or without an index.
//!
//! Without a sort or totals, the cursor is the last key that was examined. Other cursors have a checksum that includes
//! the query, which detects mistakes. They need no signature, because the node applies the grants to every key that a
//! cursor names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use polyarch_crdt::decimal::Decimal;
use polyarch_crdt::query::string_of_key;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::{Query, QueryFault};
use polyarch_model::codec::encode_unframed;
use polyarch_model::model::keyspace::KeyspaceId;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::report::table::{TOTALS_GROUPS_MAX as GROUPS_MAX, Table};

/// The forms of a cursor, of which its checksum has one: one that release 0.6 can continue, any other, and one that ends with
/// the number of documents that it has yet to skip.
const RELEASED: u8 = 1;
const CURRENT: u8 = 2;
const SKIPPING: u8 = 3;
/// The form of a report's cursor: its position, and then its rows.
const REPORTING: u8 = 4;
/// It ends the body of a cursor, which can then not be mistaken for a key. Earlier releases ignore it, except in a report.
const MARK: &[u8; 8] = b"\xffcursor\xff";
/// The longest window of release 0.6.
const RELEASED_WINDOW_BYTES_MAX: usize = 63;
/// The size of the positions that a ranking keeps. With long values, a page gets shorter.
const RANKED_BYTES_MAX: usize = 256 << 10;
/// More than any cursor has: a few values of the largest size, or all groups with the longest sums.
const CURSOR_BYTES_MAX: usize = 32 << 20;

/// The place of a document in a query's order.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// Its sort value; empty without a sort.
    pub value: Vec<u8>,
    /// Its key, which orders ties.
    pub key: Bytes,
}

impl Position {
    /// The position of a document with this sort value.
    pub fn new(value: Vec<u8>, key: Bytes) -> Self {
        Self { value, key }
    }

    /// Whether it comes after another position in a direction.
    pub fn follows(&self, other: &Self, is_reverse: bool) -> bool {
        if is_reverse { self < other } else { self > other }
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        self.value.len() + self.key.len()
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// All documents up to here were returned or counted.
    pub(crate) after: Option<Position>,
    /// The last window whose documents were all returned.
    pub(crate) finished: Option<Vec<u8>>,
    /// How many documents were sorted without an index.
    pub(crate) ranked: u32,
    pub(crate) ranking: Option<Ranking>,
    /// Only in its encoding. A request works on `table`.
    pub(crate) groups: Groups,
    /// How many more results are left out.
    #[serde(skip)]
    pub(crate) skip: u32,
    #[serde(skip)]
    pub(crate) table: Option<Table>,
}

impl Cursor {
    pub(crate) fn of(query: &Query, keyspace: KeyspaceId, types: &str) -> Result<Self, Refusal> {
        let Some(after) = &query.after else { return Ok(Self { skip: query.options.skip, ..Self::default() }) };
        let body_of = |form| checked_body(form, query, keyspace, types);
        let cursor = if let Some(body) = body_of(SKIPPING) {
            postcard::from_bytes::<(Self, u32)>(body).ok().map(|(cursor, skip)| Self { skip, ..cursor })
        } else if is_key(query) {
            let is_of_other_query = after.split_last_chunk::<8>().is_some_and(|(body, _)| body.ends_with(MARK));
            let position = Position { value: Vec::new(), key: after.clone() };
            (!is_of_other_query).then(|| Self { after: Some(position), ..Self::default() })
        } else {
            body_of(RELEASED).or_else(|| body_of(CURRENT)).and_then(|body| postcard::from_bytes(body).ok())
        };
        // Every order key begins with its type.
        let is_typed = |value: &Vec<u8>| value.first().is_some_and(|kind| *kind < u8::MAX);
        let is_valid = |cursor: &Self| {
            let ranked = cursor.ranking.iter().flat_map(|ranking| &ranking.first);
            let mut values = cursor.after.iter().chain(ranked).map(|position| &position.value).chain(&cursor.finished);
            let window = cursor.ranking.as_ref().and_then(|ranking| ranking.window.as_ref());
            query.sort.is_none() || (values.all(is_typed) && window.is_none_or(is_typed))
        };
        cursor.filter(is_valid).ok_or_else(invalid_cursor)
    }

    /// Reads the cursor of a report into an empty table.
    pub(crate) fn of_report(query: &Query, keyspace: KeyspaceId, types: &str, table: Table) -> Option<Self> {
        if query.after.is_none() {
            return Some(Self { table: Some(table), ..Self::default() });
        }
        let (after, rows) = postcard::take_from_bytes(checked_body(REPORTING, query, keyspace, types)?).ok()?;
        Some(Self { after, table: Some(table.load(rows)?), ..Self::default() })
    }

    pub(crate) fn into_bytes(mut self, query: &Query, keyspace: KeyspaceId, types: &str) -> Bytes {
        if let Some(table) = self.table.take_if(|table| table.is_of_totals()) {
            self.groups = Groups::of(table);
        }
        let (form, body) = match self.skip {
            _ if let Some(table) = &self.table => (REPORTING, table.save(encode_unframed(&self.after).to_vec()).into()),
            0 if is_key(query) => return self.after.unwrap_or_default().key,
            0 => (if self.suits_released_nodes() { RELEASED } else { CURRENT }, encode_unframed(&self)),
            skip => (SKIPPING, encode_unframed(&(&self, skip))),
        };
        let body = [&body[..], if form == REPORTING { &[] } else { MARK }].concat();
        [&body[..], &checksum(form, query, keyspace, types, &body)].concat().into()
    }

    /// The values of its positions and groups.
    pub(crate) fn order_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        let ranked = self.ranking.iter().flat_map(|ranking| &ranking.first);
        self.after.iter().chain(ranked).map(|position| &position.value).chain(self.groups.totals.keys())
    }

    /// Release 0.6 has shorter windows, and other order keys for times in UTC.
    fn suits_released_nodes(&self) -> bool {
        let mut windows = self.finished.iter().chain(self.ranking.iter().flat_map(|ranking| &ranking.window));
        let is_time = |text: String| text.ends_with('Z') && text.contains(':');
        windows.all(|window| window.len() <= RELEASED_WINDOW_BYTES_MAX)
            && !self.order_keys().filter_map(|key| string_of_key(key)).any(is_time)
    }
}

pub(crate) fn invalid_cursor() -> Refusal {
    QueryFault::Cursor.refusal(
        "the cursor is not from this query; pass `next` of its previous page, or start again if a type has changed",
    )
}

/// For fuzzing: reads the body of a cursor as if its checksum were valid, adds a document, and returns the next body.
pub fn advance_forged_cursor(body: &[u8]) -> Option<Vec<u8>> {
    let mut query = Query::new("fuzzed");
    query.sort = Some("/a".to_owned());
    query.after = Some([body, &checksum(CURRENT, &query, KeyspaceId::SYSTEM, "", body)].concat().into());
    let mut cursor = Cursor::of(&query, KeyspaceId::SYSTEM, "").ok()?;
    let value = polyarch_crdt::query::order_key(&body.len().into());
    let ranking = cursor.ranking.get_or_insert_default();
    ranking.add(Position { value: value.clone(), key: Bytes::new() }, 2, false);
    cursor.after = ranking.peek(false).cloned();
    let mut table = std::mem::take(&mut cursor.groups).into_table(true).ok()?;
    table.add_total(value, None, 1, Decimal::default()).ok()?;
    cursor.groups = Groups::of(table);
    Some(encode_unframed(&cursor).to_vec())
}

/// Whether the cursor of a query is the last key that was examined.
fn is_key(query: &Query) -> bool {
    query.sort.is_none() && !query.is_aggregate()
}

/// The query's cursor without its checksum, if it has this form.
fn checked_body<'a>(form: u8, query: &'a Query, keyspace: KeyspaceId, types: &str) -> Option<&'a [u8]> {
    let (body, sum) = query.after.as_ref()?.split_last_chunk()?;
    (body.len() <= CURSOR_BYTES_MAX && *sum == checksum(form, query, keyspace, types, body)).then_some(body)
}

/// Detects mistakes. A forged cursor only changes its sender's result.
fn checksum(form: u8, query: &Query, keyspace: KeyspaceId, types: &str, body: &[u8]) -> [u8; 8] {
    let Query { conditions, prefix, start, end, sort, is_reverse, totals, .. } = query;
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&encode_unframed(&(form, keyspace, conditions, prefix, start, end, sort, is_reverse, totals)))
        .update(query.options.then_by.join("\0").as_bytes())
        .update(&query.report.as_ref().map(encode_unframed).unwrap_or_default())
        .update(types.as_bytes())
        .update(body);
    *hasher.finalize().as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes")
}

/// A pass over candidates that are not in the order of the sort, which keeps the first positions.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ranking {
    /// If an index has ordered all but some ties: the window that they share.
    pub(crate) window: Option<Vec<u8>>,
    /// The last key that was examined.
    pub(crate) after: Option<Bytes>,
    pub(crate) is_complete: bool,
    /// The first position that was not kept.
    pub(crate) cutoff: Option<Position>,
    #[serde(deserialize_with = "few::<_, Position, _>")]
    first: BTreeSet<Position>,
    bytes: usize,
}

impl Ranking {
    pub(crate) fn new(window: Option<Vec<u8>>) -> Self {
        Self { window, ..Self::default() }
    }

    pub(crate) fn add(&mut self, position: Position, limit: usize, is_reverse: bool) {
        if self.cutoff.as_ref().is_some_and(|cutoff| !cutoff.follows(&position, is_reverse)) {
            return;
        }
        self.bytes = self.bytes.saturating_add(position.bytes());
        self.first.insert(position);
        while self.first.len() > limit.clamp(1, GROUPS_MAX) || (self.bytes > RANKED_BYTES_MAX && self.first.len() > 1) {
            self.cutoff = self.pop(!is_reverse);
        }
    }

    /// The first position in a direction.
    pub(crate) fn peek(&self, is_reverse: bool) -> Option<&Position> {
        if is_reverse { self.first.last() } else { self.first.first() }
    }

    pub(crate) fn pop(&mut self, is_reverse: bool) -> Option<Position> {
        let position = if is_reverse { self.first.pop_last() } else { self.first.pop_first() };
        position.inspect(|position| self.bytes = self.bytes.saturating_sub(position.bytes()))
    }
}

/// The [`Table`] of totals as a cursor has it, by the order keys of their groups.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Groups {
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
    fn of(table: Table) -> Self {
        let groups = table.into_groups().map(|(key, value, count, sum)| (key, Group { value, count, sum }));
        let totals: BTreeMap<_, _> = groups.collect();
        Self { bytes: totals.keys().map(Vec::len).sum(), totals }
    }

    pub(crate) fn into_table(self, has_sum: bool) -> Result<Table, Refusal> {
        let mut table = Table::of_totals(has_sum);
        for (key, Group { value, count, sum }) in self.totals {
            table.add_total(key, value, count, sum)?;
        }
        Ok(table)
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
