//! Issuing sequence and Snowflake ids.
//!
//! A server's *mark* is a replicated record of how far it has reserved ids. A process reserves a block above the mark and
//! issues ids from it, and the rest of the block is lost with the process. A confirmed process has the greatest mark that
//! any member has, so it repeats no id after its disk was restored.
//!
//! A process that is not confirmed cannot trust its mark. If the request allows it, the process counts from a random
//! point far above all sequences instead.
//!
//! In a keyspace with integer ranges, sequence ids [follow the ranges](ranged).
//!
//! Rejected: a local file of reservations, which would be restored with the image.
//!
//! The marks are records of the keyspace `KeyspaceId::IDS`. Numbers are big-endian, and of siblings the greatest
//! applies.
//!
//! ```text
//!            key                                                value
//! sequence   keyspace id (18) | server id (4)                   the first index that is not reserved (8)
//! Snowflake  18 zeros | server id (4)                           the same
//! range      keyspace id (18) | first id of the boundary (8)    how many ids from there on are reserved (8)
//! ```
//!
//! The index of a Snowflake id is the milliseconds since 2020, times 4,096, plus the counter. Marks of ranges are
//! written from upgrade level 9.

mod ranged;

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::api::ranges::{IDS_MAX, IdRequest};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::sequence::{snowflake_id, snowflake_index};
use polyarch_model::model::write_set::{Change, Effect};
use polyarch_model::storage::Storage;

use super::staged::Staged;
use super::view::WriteView;
use crate::replica::Now;

/// The most sequence ids that a process reserves in advance.
const BLOCK_IDS_MAX: u64 = 100_000;
/// A block is at most this fraction of a server's ids, so that restarts do not exhaust a small span.
const BLOCKS_MIN: u64 = 1_000;
/// How far ahead of the clock a block of Snowflake ids reaches.
const SNOWFLAKE_BLOCK_MS: u64 = 10_000;
/// The least random id. All fit a signed 64-bit integer.
const RANDOM_MIN: u64 = 1 << 62;
/// A process starts among this many ids, which leaves more above them than it can issue.
const RANDOM_STARTS: u64 = RANDOM_MIN - (1 << 52);
/// Stands in for a keyspace in the key of a Snowflake mark, which all keyspaces share.
const SNOWFLAKE: KeyspaceId = KeyspaceId::SYSTEM;

/// The blocks of this process, by keyspace.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    reserved: BTreeMap<KeyspaceId, Block>,
    /// The next random id, which all keyspaces share.
    next_random: Option<u64>,
}

/// Reserved indexes of ids.
#[derive(Debug, Clone, Copy)]
struct Block {
    /// The start of the range, if the block has ids from one instead.
    range: Option<u64>,
    next: u64,
    end: u64,
    /// The write set that raised the mark to `end`.
    mark: Dot,
}

/// Ids that may be returned once their mark is written.
#[derive(Debug)]
pub(super) struct Issue {
    pub(super) ids: Vec<u64>,
    pub(super) mark: Mark,
    pub(super) rest: Rest,
}

/// The mark that covers issued ids.
#[derive(Debug)]
pub(super) enum Mark {
    /// This write set has raised it far enough.
    Raised(Dot),
    /// This change must be written first.
    Raise(Change),
}

/// The indexes of a block that are left after an issue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rest {
    keyspace: KeyspaceId,
    range: Option<u64>,
    next: u64,
    end: u64,
}

impl Blocks {
    /// Keeps the rest of a block, which the write set `mark` has reserved.
    pub(super) fn keep(&mut self, Rest { keyspace, range, next, end }: Rest, mark: Dot) {
        self.reserved.insert(keyspace, Block { range, next, end, mark });
    }

    /// The next ids after a point that depends on nothing on the disk.
    pub(super) fn random(&mut self, count: u32, boot_id: u128, now: Now) -> Vec<u64> {
        let first = self.next_random.unwrap_or_else(|| {
            let hash =
                blake3::Hasher::new().update(&boot_id.to_le_bytes()).update(&now.wall_ms.to_le_bytes()).finalize();
            let bytes = hash.as_bytes().first_chunk().expect("a BLAKE3 hash has 32 bytes");
            RANDOM_MIN + u64::from_le_bytes(*bytes) % RANDOM_STARTS
        });
        let end = first + u64::from(count);
        self.next_random = Some(end);
        (first..end).collect()
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self, server_id: u32) -> Result<(), &'static str> {
        if self.reserved.values().any(|block| block.next > block.end) {
            return Err("ids were issued beyond their block");
        }
        if self.reserved.values().any(|block| block.mark.origin.server_id != server_id) {
            return Err("a block of ids was reserved by another server");
        }
        Ok(())
    }
}

/// Decides which ids a request gets.
pub(super) struct IdIssuer<'a, S> {
    pub(super) view: WriteView<'a>,
    pub(super) staged: Staged<'a, S>,
}

impl<S: Storage> IdIssuer<'_, S> {
    /// The keyspace of a valid request.
    pub(super) fn check(&self, request: &IdRequest) -> Result<KeyspaceId, Refusal> {
        let keyspace = self.view.keyspace_id(&request.keyspace)?;
        self.view.check_not_quiesced(keyspace)?;
        match request.count {
            1..=IDS_MAX => Ok(keyspace),
            _ => Err(RequestError::IdCount { max: IDS_MAX.into() }.into()),
        }
    }

    /// The next ids for a checked request, whose keyspace is `named`.
    pub(super) fn issue(&mut self, request: &IdRequest, named: KeyspaceId, now: Now) -> Result<Issue, Refusal> {
        let server_id = self.view.config.server_id;
        let exhausted = || Refusal::IdsExhausted {
            keyspace: request.keyspace.clone(),
            server_id,
            is_snowflake: request.is_snowflake,
        };
        if !request.is_snowflake && !self.view.catalog.id_owners(named).is_empty() {
            return self.issue_from_ranges(named, request.count)?.ok_or_else(exhausted);
        }
        let count = u64::from(request.count);
        let keyspace = if request.is_snowflake { SNOWFLAKE } else { named };
        let sequence = self.view.catalog.sequence(named);
        let (mark, held) = self.mark(keyspace, server_id)?;
        // An operator, or an earlier process whose writes have come back, may have raised the mark.
        let block = self
            .view
            .state
            .id_blocks
            .reserved
            .get(&keyspace)
            .copied()
            .filter(|block| block.range.is_none() && block.end >= mark);
        let mut first = block.map_or(if seeded_bug("id-mark-ignored") { 0 } else { mark }, |block| block.next);
        let (ids, block_end): (Option<Vec<u64>>, u64) = if request.is_snowflake {
            let now_ms = self.view.state.time().at(now);
            first = first.max(snowflake_index(now_ms));
            let ahead = snowflake_index(now_ms.saturating_add(SNOWFLAKE_BLOCK_MS));
            let ids = (0..count).map(|offset| snowflake_id(server_id, first.checked_add(offset)?));
            (ids.collect(), ahead.max(first.saturating_add(BLOCK_IDS_MAX)))
        } else {
            first = self.skip_ranges(keyspace, first, count)?;
            let ids = (0..count).map(|offset| sequence.id(server_id, first.checked_add(offset)?));
            (ids.collect(), first.saturating_add((sequence.capacity() / BLOCKS_MIN).min(BLOCK_IDS_MAX)))
        };
        let ids = ids.ok_or_else(exhausted)?;
        let next = first + count;
        let (mark, end) = match block.filter(|block| block.end >= next) {
            Some(block) => (Mark::Raised(block.mark), block.end),
            None => {
                let end = block_end.max(next);
                (Mark::Raise(mark_change(keyspace, server_id, held, end)), end)
            }
        };
        Ok(Issue { ids, mark, rest: Rest { keyspace, range: None, next, end } })
    }

    /// The changes that raise the sequence mark of every member or range by `count`.
    pub(super) fn skip(&mut self, name: &str, count: u64) -> Result<Vec<Change>, Refusal> {
        let keyspace = self.view.keyspace_id(name)?;
        if !self.view.catalog.id_owners(keyspace).is_empty() {
            return self.skip_in_ranges(name, keyspace, count);
        }
        let mut changes = Vec::new();
        let members: Vec<u32> = self.view.catalog.members().map(|member| member.server_id).collect();
        for server_id in members {
            let (mark, held) = self.mark(keyspace, server_id)?;
            // A mark cannot be lowered again.
            let raised =
                mark.checked_add(count).filter(|raised| *raised < self.view.catalog.sequence(keyspace).capacity());
            let exhausted = || Refusal::IdsExhausted { keyspace: name.to_owned(), server_id, is_snowflake: false };
            changes.push(mark_change(keyspace, server_id, held, raised.ok_or_else(exhausted)?));
        }
        self.view.check_length(&changes)?;
        Ok(changes)
    }

    fn mark(&mut self, keyspace: KeyspaceId, server_id: u32) -> Result<(u64, Vec<Dot>), Refusal> {
        self.staged.high_water_mark(&RecordKey::new(KeyspaceId::IDS, &mark_key(keyspace, server_id)))
    }
}

fn mark_key(keyspace: KeyspaceId, server_id: u32) -> Bytes {
    [&keyspace.to_bytes()[..], &server_id.to_be_bytes()].concat().into()
}

fn mark_change(keyspace: KeyspaceId, server_id: u32, held: Vec<Dot>, mark: u64) -> Change {
    number_change(KeyspaceId::IDS, mark_key(keyspace, server_id), held, mark)
}

/// The write of a record that [`Staged::high_water_mark`] reads.
pub(super) fn number_change(keyspace: KeyspaceId, key: Bytes, supersedes: Vec<Dot>, number: u64) -> Change {
    let effect = Effect::Put(Bytes::copy_from_slice(&number.to_be_bytes()));
    Change { keyspace, key, field: FieldPath::opaque(), supersedes, effect }
}

#[cfg(test)]
mod tests {
    use polyarch_model::cluster::catalog::KeyspaceKind;

    use super::*;
    use crate::replica::write::edits::Editor;
    use crate::replica::write::fixture::{Memory, NOW, Node};

    fn issuer(node: &mut Node) -> IdIssuer<'_, Memory> {
        let Editor { view, staged, .. } = node.editor();
        IdIssuer { view, staged }
    }

    /// Two sequence ids, and whether they needed a write.
    fn two_ids(node: &mut Node) -> (Vec<u64>, bool) {
        let request = IdRequest::new("a".to_owned(), 2);
        let keyspace = issuer(node).check(&request).unwrap();
        let Issue { ids, mark, rest } = issuer(node).issue(&request, keyspace, NOW).unwrap();
        let (mark, is_written) = match mark {
            Mark::Raised(dot) => (dot, false),
            Mark::Raise(change) => (node.write(vec![change]), true),
        };
        node.state.id_blocks.keep(rest, mark);
        assert_eq!(node.state.validate(1), Ok(()));
        (ids, is_written)
    }

    #[test]
    fn a_block_is_reserved_once_and_its_rest_is_lost_with_the_process() {
        let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
        assert_eq!(two_ids(&mut node), (vec![1, 17], true));
        assert_eq!(two_ids(&mut node), (vec![33, 49], false));
        node.state.discard_id_blocks();
        let first = 1 + 16 * BLOCK_IDS_MAX;
        assert_eq!(two_ids(&mut node), (vec![first, first + 16], true));
    }

    #[test]
    fn skipping_raises_the_mark_of_every_member_and_ends_the_block() {
        let mut node = Node::new(&[("a", KeyspaceKind::Lww)]);
        two_ids(&mut node);
        let changes = issuer(&mut node).skip("a", 10).unwrap();
        assert_eq!(changes.len(), 3);
        node.write(changes);
        let first = 1 + 16 * (BLOCK_IDS_MAX + 10);
        assert_eq!(two_ids(&mut node), (vec![first, first + 16], true));
        assert!(matches!(issuer(&mut node).skip("a", u64::MAX), Err(Refusal::IdsExhausted { .. })));
    }
}
