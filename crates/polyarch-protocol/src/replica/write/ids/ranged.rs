//! The sequence ids of a keyspace with integer ranges, which each owner takes from its own ranges.
//!
//! A boundary has a mark too: how many ids from its start are reserved. Only its confirmed owner raises it, so the next owner
//! continues behind it. After a split, a mark can reach beyond the next boundary. The ids that servers have reserved by
//! [arithmetic](Sequence) are skipped, and arithmetic skips the ids of these marks.
//!
//! This scheme applies from upgrade level 9. An owner raises a mark only under a confirmed tenure. A barrier separates
//! the scheme from the ids by arithmetic.

use std::ops::Range;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::range::Owner;
use polyarch_model::model::sequence::Sequence;
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::{BLOCK_IDS_MAX, BLOCKS_MIN, IdIssuer, Issue, Mark, Rest, number_change};

/// The ids from one boundary to the next.
struct Segment {
    ids: Range<u64>,
    owner: Owner,
    /// The first id that no mark of this or an earlier boundary has reserved.
    unreserved: u64,
    /// The values of its own mark.
    held: Vec<Dot>,
}

impl Segment {
    fn raise(&self, keyspace: KeyspaceId, end: u64) -> Change {
        number_change(KeyspaceId::IDS, mark_key(keyspace, self.ids.start), self.held.clone(), end - self.ids.start)
    }
}

impl<S: Storage> IdIssuer<'_, S> {
    /// The ids from the first own range that has `count` left.
    pub(super) fn issue_from_ranges(&mut self, keyspace: KeyspaceId, count: u32) -> Result<Option<Issue>, Refusal> {
        let own = Owner::Server(self.view.config.server_id);
        let kept = self.view.state.id_blocks.reserved.get(&keyspace).copied();
        for segment in self.segments(keyspace)?.into_iter().filter(|segment| segment.owner == own) {
            let range = Some(segment.ids.start);
            let block = kept.filter(|block| block.range == range && block.end == segment.unreserved);
            let mut next = block.map_or(segment.unreserved, |block| block.next);
            let mut ids = Vec::new();
            while ids.len() < count as usize {
                let id = self.skip_arithmetic(keyspace, next)?;
                if id >= segment.ids.end {
                    break;
                }
                ids.push(id);
                next = id + 1;
            }
            let Some(first) = ids.first().filter(|_| ids.len() == count as usize) else { continue };
            let (mark, end) = if let Some(block) = block.filter(|block| block.end >= next) {
                (Mark::Raised(block.mark), block.end)
            } else {
                let len = ((segment.ids.end - segment.ids.start) / BLOCKS_MIN).min(BLOCK_IDS_MAX);
                let end = first.saturating_add(len).clamp(next, segment.ids.end);
                (Mark::Raise(segment.raise(keyspace, end)), end)
            };
            return Ok(Some(Issue { ids, mark, rest: Rest { keyspace, range, next, end } }));
        }
        Ok(None)
    }

    /// The changes that skip `count` ids in each owned range, or its rest. That must not use up all of them.
    pub(super) fn skip_in_ranges(&mut self, name: &str, id: KeyspaceId, count: u64) -> Result<Vec<Change>, Refusal> {
        let mut changes = Vec::new();
        let mut leaves_ids = false;
        for segment in self.segments(id)?.into_iter().filter(|segment| matches!(segment.owner, Owner::Server(_))) {
            let first = self.skip_arithmetic(id, segment.unreserved)?;
            let end = first.saturating_add(count).min(segment.ids.end);
            leaves_ids |= end < segment.ids.end;
            changes.extend((first < end).then(|| segment.raise(id, end)));
        }
        if !leaves_ids {
            let server_id = self.view.config.server_id;
            return Err(Refusal::IdsExhausted { keyspace: name.to_owned(), server_id, is_snowflake: false });
        }
        Ok(changes)
    }

    /// The first index from `index` on at which this server has `count` ids by arithmetic that no range has reserved.
    pub(super) fn skip_ranges(&mut self, keyspace: KeyspaceId, mut index: u64, count: u64) -> Result<u64, Refusal> {
        let sequence = self.view.catalog.sequence(keyspace);
        let id = |index| sequence.id(self.view.config.server_id, index);
        let Some(least) = id(0) else { return Ok(index) };
        for Segment { ids, unreserved, .. } in self.segments(keyspace)? {
            let last = sequence.id(self.view.config.server_id, index.saturating_add(count - 1));
            if unreserved > ids.start && last.is_some_and(|last| last >= ids.start) {
                index = index.max(unreserved.saturating_sub(least).div_ceil(sequence.increment));
            }
        }
        Ok(index)
    }

    /// The first id from `id` on that no server has reserved by arithmetic.
    fn skip_arithmetic(&mut self, keyspace: KeyspaceId, mut id: u64) -> Result<u64, Refusal> {
        let sequence: Sequence = self.view.catalog.sequence(keyspace);
        while id < u64::MAX {
            // That many ids have one of each server in a group.
            let end = id.saturating_add(sequence.increment);
            let mut unreserved = u64::MAX;
            for candidate in id..end {
                let Some((server_id, index)) = sequence.position(candidate) else { return Ok(candidate) };
                let reserved = self.mark(keyspace, server_id)?.0.min(sequence.capacity());
                if index >= reserved {
                    return Ok(candidate);
                }
                let last = sequence.id(server_id, reserved - 1).unwrap_or(u64::MAX);
                unreserved = unreserved.min(last.saturating_add(1));
            }
            id = unreserved.max(end);
        }
        Ok(id)
    }

    fn segments(&mut self, keyspace: KeyspaceId) -> Result<Vec<Segment>, Refusal> {
        let ranges = self.view.catalog.ownership(keyspace).map(|held| held.integer_segments()).unwrap_or_default();
        let mut segments = Vec::new();
        let mut unreserved = 0;
        for (ids, owner) in ranges {
            let key = RecordKey::new(KeyspaceId::IDS, &mark_key(keyspace, ids.start));
            let (reserved, held) = self.staged.high_water_mark(&key)?;
            unreserved = ids.start.saturating_add(reserved).max(unreserved);
            segments.push(Segment { ids, owner, unreserved, held });
        }
        Ok(segments)
    }
}

fn mark_key(keyspace: KeyspaceId, start: u64) -> Bytes {
    [&keyspace.to_bytes()[..], &start.to_be_bytes()].concat().into()
}
