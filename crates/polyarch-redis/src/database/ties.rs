//! The order of long members.
//!
//! An index has the [abbreviations](crate::records::name) of long members. A *tie* is a run of its keys that differ only in
//! their digests, and are therefore not in the order of their members. A command that enters a tie compares the records,
//! and the index remembers the result. Only the *index ranks* within a tie differ from the ranks that clients see.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::database::Database;
use crate::index::{By, Key};
use crate::records::head::Head;
use crate::records::name::DIGEST_BYTES;
use crate::{Aborted, SORTED_SET};

/// A tie of a sorted set. The default is empty.
#[derive(Default)]
pub(crate) struct Tie {
    ranks: Range<usize>,
    /// The index rank of each of these ranks.
    index_ranks: Vec<usize>,
}

impl Tie {
    fn index_rank(&self, rank: usize) -> Option<usize> {
        self.index_ranks.get(rank.checked_sub(self.ranks.start)?).copied()
    }
}

impl Database<'_> {
    /// The key of the member that has a rank. `tie` is the last tie of an earlier call, unless the set has changed since.
    pub(crate) fn member_at_rank(
        &mut self,
        head: &Head,
        by: By,
        rank: usize,
        tie: &mut Tie,
    ) -> Result<Option<Bytes>, Aborted> {
        if !tie.ranks.contains(&rank) {
            let Some(key) = self.at_rank(head, by, rank)? else { return Ok(None) };
            let Some(ranks) = self.ranks_of_tie(head, by, &key)? else { return Ok(Some(key)) };
            *tie = self.sort_tie(head, by, ranks)?;
        }
        self.at_rank(head, by, tie.index_rank(rank).unwrap_or(rank))
    }

    /// The number of members before a member, which need not exist. `key` is its key in the index.
    pub(crate) fn rank_of_member(&mut self, head: &Head, by: By, key: &Bytes, member: &[u8]) -> Result<usize, Aborted> {
        let Some(ranks) = self.ranks_of_tie(head, by, key)? else { return Ok(self.order(head, by)?.rank(key)) };
        let tie = self.sort_tie(head, by, ranks)?;
        let before = self.count_before(head, member, tie.ranks.len(), |this, at| {
            Ok(element_of(by, this.at_rank(head, by, tie.index_ranks[at])?.unwrap_or_default()))
        })?;
        Ok(tie.ranks.start + before)
    }

    /// The index ranks of the members that have these ranks.
    pub(crate) fn index_ranks(
        &mut self,
        head: &Head,
        by: By,
        ranks: Range<usize>,
    ) -> Result<Vec<Range<usize>>, Aborted> {
        let mut ranges = Vec::new();
        let mut rest = ranks;
        for is_first in [true, false] {
            let edge = if is_first { rest.clone().next() } else { rest.clone().next_back() };
            if let Some(edge) = edge
                && let Some(key) = self.at_rank(head, by, edge)?
                && let Some(tied) = self.ranks_of_tie(head, by, &key)?
                && (tied.start < rest.start || tied.end > rest.end)
            {
                let overlap = tied.start.max(rest.start)..tied.end.min(rest.end);
                rest = if is_first { overlap.end..rest.end } else { rest.start..overlap.start };
                let tie = self.sort_tie(head, by, tied)?;
                ranges.extend(overlap.filter_map(|rank| tie.index_rank(rank)).map(|rank| rank..rank + 1));
            }
        }
        ranges.push(rest);
        Ok(ranges)
    }

    /// The ranks of the keys that differ from `key` at most in their digests. `None` if it has no digest.
    fn ranks_of_tie(&mut self, head: &Head, by: By, key: &Bytes) -> Result<Option<Range<usize>>, Aborted> {
        if !head.elements(SORTED_SET).is_long(&element_of(by, key.clone())) {
            return Ok(None);
        }
        Ok(Some(self.order(head, by)?.with_prefix(&key[..key.len() - DIGEST_BYTES])))
    }

    fn sort_tie(&mut self, head: &Head, by: By, ranks: Range<usize>) -> Result<Tie, Aborted> {
        if ranks.len() < 2 {
            return Ok(Tie { index_ranks: ranks.clone().collect(), ranks });
        }
        self.count_work(ranks.len() * DIGEST_BYTES)?;
        let order = self.order(head, by)?;
        let by_digest: BTreeMap<Vec<u8>, usize> =
            ranks.clone().filter_map(|rank| Some((digest(order.key(rank)?).to_vec(), rank))).collect();
        let mut unknown = by_digest.clone();
        self.by_long_name(head).iter().for_each(|known| _ = unknown.remove(digest(known)));
        for rank in unknown.into_values() {
            let element = element_of(by, self.at_rank(head, by, rank)?.unwrap_or_default());
            self.remember_order(head, &element)?;
        }
        let index_ranks = self.by_long_name(head).iter().filter_map(|known| by_digest.get(digest(known)).copied());
        Ok(Tie { ranks, index_ranks: index_ranks.collect() })
    }

    fn remember_order(&mut self, head: &Head, element: &Bytes) -> Result<(), Aborted> {
        let elements = head.elements(SORTED_SET);
        let member = self.whole_name(elements, element.clone())?;
        let len = self.by_long_name(head).len();
        let at =
            self.count_before(head, &member, len, |this, at| Ok(Bytes::copy_from_slice(&this.by_long_name(head)[at])))?;
        let index = self.indexes().opened(&elements.prefix());
        let key = index.element(element).expect("both orders have every member").clone();
        index.by_long_name.insert(at, key);
        Ok(())
    }

    /// How many of `len` sorted members are before `member`. `stored_name_at` returns one of them.
    fn count_before(
        &mut self,
        head: &Head,
        member: &[u8],
        len: usize,
        mut stored_name_at: impl FnMut(&mut Self, usize) -> Result<Bytes, Aborted>,
    ) -> Result<usize, Aborted> {
        let mut rest = 0..len;
        while !rest.is_empty() {
            let middle = rest.start.midpoint(rest.end);
            let other = stored_name_at(self, middle)?;
            if self.whole_name(head.elements(SORTED_SET), other)?[..] < *member {
                rest.start = middle + 1;
            } else {
                rest.end = middle;
            }
        }
        Ok(rest.start)
    }

    fn by_long_name(&mut self, head: &Head) -> &[Key] {
        &self.indexes().opened(&head.elements(SORTED_SET).prefix()).by_long_name
    }
}

fn element_of(by: By, key: Bytes) -> Bytes {
    if by == By::SortKey { SORTED_SET.element_of_sort_key(key) } else { key }
}

fn digest(key: &[u8]) -> &[u8] {
    &key[key.len() - DIGEST_BYTES..]
}
