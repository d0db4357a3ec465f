//! A consumer group as a command finds it.

use std::collections::BTreeMap;
use std::ops::Range;

use polyarch_crdt::Origin;

use super::stream::{Ids, Stream};
use crate::database::{Database, Outcome};
use crate::index::{By, Order};
use crate::records::stream::{Consumer, Cursor, Delivery, Kind, ORIGIN_PREFIX_BYTES, Progress, Start};
use crate::records::stream_id::Id;
use crate::{Aborted, ErrorReply, echoed};

/// A consumer that receives nothing is recorded as seen at most this often. Each write wakes the blocked readers, which
/// would otherwise wake each other forever.
const SEEN_INTERVAL_MS: u64 = 10_000;

pub(super) struct Group<'a> {
    pub(super) stream: &'a mut Stream,
    pub(super) name: &'a [u8],
    pub(super) progress: Progress,
}

impl<'a> Group<'a> {
    pub(super) fn find(db: &mut Database<'_>, stream: &'a mut Stream, name: &'a [u8]) -> Result<Option<Self>, Aborted> {
        let starts: Vec<Start> = stream.state(db, &Kind::Group.key(&[], name))?.collect();
        let Some(start) = starts.iter().min().copied() else { return Ok(None) };
        let all = stream.state::<Progress>(db, &Kind::Progress.key(&[name], b""))?;
        let valid = all.filter(|one| one.start.floor == start.floor && starts.contains(&one.start));
        Ok(Some(Self { progress: valid.fold(Progress::new(start, None), Progress::merge), stream, name }))
    }

    /// A group that must exist. `context` ends the error message.
    pub(super) fn open(db: &mut Database<'_>, stream: &'a mut Stream, name: &'a [u8], context: &str) -> Outcome<Self> {
        let key = stream.head.key();
        Self::find(db, stream, name)?.ok_or_else(|| {
            let message = format!("No such key '{}' or consumer group '{}'{context}", echoed(&key), echoed(name));
            ErrorReply::with_code("NOGROUP", message).into()
        })
    }

    /// Creates a group, or makes an existing one deliver the entries after `floor`.
    pub(super) fn start(
        db: &mut Database<'_>,
        stream: &mut Stream,
        name: &[u8],
        floor: Id,
        read: Option<i64>,
    ) -> Result<(), Aborted> {
        let start = Start { floor, dot: db.dot() };
        stream.set_state(db, &Kind::Group.key(&[], name), &start)?;
        stream.set_state(db, &Kind::Progress.key(&[name], b""), &Progress::new(start, read))
    }

    /// Up to `count` undelivered entries, in the order of their ids.
    pub(super) fn next_entries(
        &mut self,
        db: &mut Database<'_>,
        count: usize,
    ) -> Result<Vec<(Origin, Cursor)>, Aborted> {
        let order = db.order(&self.stream.head, By::SortKey)?;
        let undelivered = self.undelivered(order);
        self.progress.cursors.retain(|origin, _| undelivered.contains_key(origin));
        let first_of = |mut ranks: Range<usize>| {
            let (origin, cursor) = Cursor::of_sort_key(&order.get(ranks.next()?)?)?;
            Some((cursor.id, (origin, cursor, ranks)))
        };
        let mut firsts: BTreeMap<Id, _> = undelivered.into_values().filter_map(first_of).collect();
        let mut next = Vec::new();
        while next.len() < count
            && let Some((_, (origin, cursor, rest))) = firsts.pop_first()
        {
            next.push((origin, cursor));
            firsts.extend(first_of(rest));
        }
        Ok(next)
    }

    /// Records the delivery of the first of the [next entries](Group::next_entries).
    pub(super) fn advance(&mut self, db: &mut Database<'_>, delivered: &[(Origin, Cursor)]) -> Result<(), Aborted> {
        let counters = self.stream.counters(db)?;
        for &(origin, cursor) in delivered {
            self.progress.cursors.insert(origin, cursor);
            let previous = self.progress.last;
            self.progress.last = previous.max(cursor.id);
            self.progress.read = match self.progress.read {
                Some(read) if Some(previous) >= counters.first && !counters.has_gap_from(previous) => {
                    Some(read.saturating_add(1))
                }
                _ => counters.added_until(self.progress.last),
            };
        }
        self.stream.set_state(db, &Kind::Progress.key(&[self.name], b""), &self.progress)
    }

    /// The number of undelivered entries.
    pub(super) fn lag(&self, db: &mut Database<'_>) -> Result<usize, Aborted> {
        Ok(self.undelivered(db.order(&self.stream.head, By::SortKey)?).values().map(Range::len).sum())
    }

    pub(super) fn first_undelivered(&self, db: &mut Database<'_>) -> Result<Option<Id>, Aborted> {
        let order = db.order(&self.stream.head, By::SortKey)?;
        let firsts = self.undelivered(order).into_values().filter_map(|mut ranks| order.get(ranks.next()?));
        Ok(firsts.map(|key| Id::at_end_of(&key)).min())
    }

    /// For each origin that has entries, the ranks of the sort keys of the undelivered ones.
    fn undelivered(&self, order: &Order) -> BTreeMap<Origin, Range<usize>> {
        let mut undelivered = BTreeMap::new();
        let mut rank = 0;
        while let Some(key) = order.get(rank)
            && let Some((origin, _)) = Cursor::of_sort_key(&key)
        {
            let end = order.with_prefix(&key[..ORIGIN_PREFIX_BYTES]).end;
            let start = self.progress.cursors.get(&origin).map_or(rank, |one| order.rank_after(&one.sort_key(origin)));
            undelivered.insert(origin, first_above(order, start..end, self.progress.start.floor)..end);
            rank = end;
        }
        undelivered
    }

    /// The pending entries of the group, or of one consumer.
    pub(super) fn pending(&self, consumer: Option<&[u8]>) -> Ids {
        match consumer {
            None => Ids { by: By::Element, prefix: Kind::Pending.key(&[self.name], b"") },
            Some(consumer) => Ids { by: By::SortKey, prefix: Kind::Pending.key(&[self.name, consumer], b"") },
        }
    }

    pub(super) fn delivery(&self, db: &mut Database<'_>, id: Id) -> Result<Option<Delivery>, Aborted> {
        Ok(self.stream.state(db, &self.pending_element(id))?.max())
    }

    pub(super) fn set_delivery(&mut self, db: &mut Database<'_>, id: Id, delivery: &Delivery) -> Result<(), Aborted> {
        self.stream.set_state(db, &self.pending_element(id), delivery)
    }

    /// Returns whether the entry was pending.
    pub(super) fn remove_delivery(&self, db: &mut Database<'_>, id: Id) -> Result<bool, Aborted> {
        Ok(db.remove_element(&self.stream.head, &self.pending_element(id))?.is_some())
    }

    fn pending_element(&self, id: Id) -> Vec<u8> {
        Kind::Pending.key(&[self.name], &id.to_bytes())
    }

    pub(super) fn consumer_element(&self, consumer: &[u8]) -> Vec<u8> {
        Kind::Consumer.key(&[self.name], consumer)
    }

    pub(super) fn consumer(&self, db: &mut Database<'_>, name: &[u8]) -> Result<Option<Consumer>, Aborted> {
        Ok(self.stream.state(db, &self.consumer_element(name))?.reduce(Consumer::merge))
    }

    /// Creates a consumer, or updates its times.
    pub(super) fn note_seen(&mut self, db: &mut Database<'_>, name: &[u8], is_active: bool) -> Result<(), Aborted> {
        let now_ms = db.now_ms();
        let old = self.consumer(db, name)?;
        if !is_active && old.is_some_and(|old| now_ms.saturating_sub(old.seen_ms) < SEEN_INTERVAL_MS) {
            return Ok(());
        }
        let active_ms = if is_active { Some(now_ms) } else { old.and_then(|old| old.active_ms) };
        self.stream.set_state(db, &self.consumer_element(name), &Consumer { seen_ms: now_ms, active_ms })
    }
}

/// A binary search among the entries of one origin. Their ids ascend, because `XADD` exceeds the ids of all live entries.
fn first_above(order: &Order, mut ranks: Range<usize>, floor: Id) -> usize {
    // Once a group has read from an origin, the first rank is the result.
    let mut probe = ranks.start;
    while !ranks.is_empty() {
        if order.get(probe).is_some_and(|key| Id::at_end_of(&key) <= floor) {
            ranks.start = probe + 1;
        } else {
            ranks.end = probe;
        }
        probe = ranks.start.midpoint(ranks.end);
    }
    ranks.start
}
