//! The first documents of a view with a limit, and a reserve of those that follow.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::query::QueryFault;
use polyarch_query::Position;

/// The size of all keys and sort values.
const BYTES_MAX: usize = 8 << 20;
/// The documents beyond the limit that are kept, so that few departures need a query.
pub(super) const RESERVE: usize = 32;

/// How far all matching documents are known.
#[derive(Debug, PartialEq)]
pub(super) enum Extent {
    Nothing,
    UpTo(Position),
    All,
}

#[derive(Debug)]
pub(super) struct Leaders {
    limit: usize,
    is_reverse: bool,
    pub(super) extent: Extent,
    positions: BTreeSet<Position>,
    /// The same documents, with their sort values.
    values: BTreeMap<Bytes, Vec<u8>>,
    bytes: usize,
}

impl Leaders {
    pub(super) fn new(limit: usize, is_reverse: bool) -> Self {
        Self {
            limit,
            is_reverse,
            extent: Extent::Nothing,
            positions: BTreeSet::new(),
            values: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// How many more documents a query must look for.
    pub(super) fn missing(&self) -> usize {
        if self.extent == Extent::All { 0 } else { self.limit.saturating_sub(self.positions.len()) }
    }

    pub(super) fn value(&self, key: &Bytes) -> Option<&Vec<u8>> {
        self.values.get(key)
    }

    /// Records the sort value of a document, or that it does not match.
    pub(super) fn place(&mut self, key: &Bytes, value: Option<Vec<u8>>) -> Result<(), Refusal> {
        self.remove(key);
        let is_known = |position: &Position| match &self.extent {
            Extent::Nothing => false,
            Extent::UpTo(last) => !position.follows(last, self.is_reverse),
            Extent::All => true,
        };
        let Some(position) = value.map(|value| Position::new(value, key.clone())).filter(is_known) else {
            return Ok(());
        };
        self.bytes += position.bytes();
        self.values.insert(key.clone(), position.value.clone());
        self.positions.insert(position);
        while self.positions.len() > self.limit + RESERVE || self.bytes > BYTES_MAX {
            if self.positions.len() <= self.limit {
                let cause = format!("the keys and sort values of a view can have {BYTES_MAX} bytes; lower its limit");
                return Err(QueryFault::Limit.refusal(cause));
            }
            self.remove(&self.last().key.clone());
            self.extent = Extent::UpTo(self.last().clone());
        }
        Ok(())
    }

    /// The keys within the limit, in order.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        let keys = self.positions.iter().map(|position| position.key.clone());
        if self.is_reverse { keys.rev().take(self.limit).collect() } else { keys.take(self.limit).collect() }
    }

    fn remove(&mut self, key: &Bytes) {
        if let Some((key, value)) = self.values.remove_entry(key) {
            let position = Position::new(value, key);
            self.bytes -= position.bytes();
            self.positions.remove(&position);
        }
    }

    fn last(&self) -> &Position {
        (if self.is_reverse { self.positions.first() } else { self.positions.last() }).expect("the limit is at least 1")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_behind_forgotten_ones_does_not_fill_a_gap() {
        let key = |number: u8| Bytes::from(vec![number]);
        let mut leaders = Leaders { extent: Extent::All, ..Leaders::new(2, true) };
        (1..=100).for_each(|number| leaders.place(&key(number), Some(vec![number])).unwrap());
        leaders.place(&key(100), Some(vec![0])).unwrap();
        assert_eq!((leaders.keys(), leaders.missing()), (vec![key(99), key(98)], 0));
        (50..99).for_each(|number| leaders.place(&key(number), None).unwrap());
        assert_eq!((leaders.keys(), leaders.missing()), (vec![key(99)], 1));
    }
}
