//! Issuing sequence and Snowflake ids.
//!
//! A server's *mark* is a replicated record of how far it has reserved ids. A process reserves a block above the mark and
//! issues ids from it, and the rest of the block is lost with the process. A confirmed process has the greatest mark that
//! any member has, so it repeats no id after its disk was restored.
//!
//! Rejected: a local file of reservations, which would be restored with the image.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, seeded_bug};

use crate::api::ranges::{IDS_MAX, IdRequest};
use crate::api::{Refusal, Response, Written};
use crate::cluster::level::Feature;
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::sequence::{snowflake_id, snowflake_index};
use crate::model::write_set::{Change, Effect};
use crate::replica::{Now, Replica, Requester};
use crate::storage::Storage;

/// The most sequence ids that a process reserves in advance.
const BLOCK_IDS_MAX: u64 = 100_000;
/// A block is at most this fraction of a server's ids, so that restarts do not exhaust a small span.
const BLOCKS_MIN: u64 = 1_000;
/// How far ahead of the clock a block of Snowflake ids reaches.
const SNOWFLAKE_BLOCK_MS: u64 = 10_000;
/// Stands in for a keyspace in the key of a Snowflake mark, which all keyspaces share.
const SNOWFLAKE: KeyspaceId = KeyspaceId::SYSTEM;

/// The blocks of this process, by keyspace.
pub(super) type Blocks = BTreeMap<KeyspaceId, Block>;

/// Reserved indexes of ids.
#[derive(Debug, Clone, Copy)]
pub(super) struct Block {
    next: u64,
    end: u64,
    /// The write set that raised the mark to `end`.
    mark: Dot,
}

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn check_id_request(&self, request: &IdRequest) -> Result<KeyspaceId, Refusal> {
        self.check_feature(Feature::Ids)?;
        self.check_writable()?;
        request.concern.map_or(Ok(()), |concern| self.check_concern(concern))?;
        let keyspace = self.keyspace_id(&request.keyspace)?;
        self.check_not_quiesced(keyspace)?;
        match request.count {
            1..=IDS_MAX => Ok(keyspace),
            _ => Err(Refusal::Malformed(format!("a request is for 1 to {IDS_MAX} ids"))),
        }
    }

    pub(in crate::replica) fn answer_ids(&mut self, tag: Requester, request: &IdRequest, deadline_ms: u64, now: Now) {
        let (ids, mark) = match self.issue_ids(request, now) {
            Ok(issued) => issued,
            Err(refusal) => return self.answer(tag, Err(refusal)),
        };
        // The token includes the mark, so whoever has a record that this session writes has the mark too.
        let response = Response::Ids { ids, token: self.nothing_written().token };
        match request.concern {
            Some(concern) => self.await_concern(tag, response, Some(mark), concern, deadline_ms),
            None if self.durable.applied.includes(mark) => self.answer(tag, Ok(response)),
            None => self.answer_when_durable(tag, Ok(response)),
        }
    }

    /// Returns the ids, and the write set that reserved them.
    fn issue_ids(&mut self, request: &IdRequest, now: Now) -> Result<(Vec<u64>, Dot), Refusal> {
        let named = self.check_id_request(request)?;
        let server_id = self.config.server_id;
        let count = u64::from(request.count);
        let keyspace = if request.is_snowflake { SNOWFLAKE } else { named };
        let sequence = self.catalog.sequence(named);
        let (mark, held) = self.mark(keyspace, server_id)?;
        // An operator, or an earlier process whose writes have come back, may have raised the mark.
        let block = self.writes.id_blocks.get(&keyspace).copied().filter(|block| block.end >= mark);
        let mut first = block.map_or(if seeded_bug("id-mark-ignored") { 0 } else { mark }, |block| block.next);
        let (ids, block_end): (Option<Vec<u64>>, u64) = if request.is_snowflake {
            first = first.max(snowflake_index(now.wall_ms));
            let ahead = snowflake_index(now.wall_ms.saturating_add(SNOWFLAKE_BLOCK_MS));
            let ids = (0..count).map(|offset| snowflake_id(server_id, first.checked_add(offset)?));
            (ids.collect(), ahead.max(first.saturating_add(BLOCK_IDS_MAX)))
        } else {
            let ids = (0..count).map(|offset| sequence.id(server_id, first.checked_add(offset)?));
            (ids.collect(), first.saturating_add((sequence.capacity() / BLOCKS_MIN).min(BLOCK_IDS_MAX)))
        };
        let exhausted = || Refusal::IdsExhausted {
            keyspace: request.keyspace.clone(),
            server_id,
            is_snowflake: request.is_snowflake,
        };
        let ids = ids.ok_or_else(exhausted)?;
        let next = first + count;
        let block = match block.filter(|block| block.end >= next) {
            Some(block) => Block { next, ..block },
            None => {
                let end = block_end.max(next);
                let written = self.write_changes(now, |_, _| vec![mark_change(keyspace, server_id, held, end)])?;
                Block { next, end, mark: written.dot.expect("a write set was committed") }
            }
        };
        self.writes.id_blocks.insert(keyspace, block);
        Ok((ids, block.mark))
    }

    /// Raises the sequence mark of every member by `count`.
    pub(in crate::replica) fn skip_ids(&mut self, name: &str, count: u64, now: Now) -> Result<Written, Refusal> {
        self.check_feature(Feature::Ids)?;
        self.check_writable()?;
        let keyspace = self.keyspace_id(name)?;
        let mut changes = Vec::new();
        let members: Vec<u32> = self.catalog.members().map(|member| member.server_id).collect();
        for server_id in members {
            let (mark, held) = self.mark(keyspace, server_id)?;
            // A mark cannot be lowered again.
            let raised = mark.checked_add(count).filter(|raised| *raised < self.catalog.sequence(keyspace).capacity());
            let exhausted = || Refusal::IdsExhausted { keyspace: name.to_owned(), server_id, is_snowflake: false };
            changes.push(mark_change(keyspace, server_id, held, raised.ok_or_else(exhausted)?));
        }
        self.check_length(&changes)?;
        if changes.is_empty() { Ok(self.nothing_written()) } else { self.write_changes(now, |_, _| changes) }
    }

    fn mark(&mut self, keyspace: KeyspaceId, server_id: u32) -> Result<(u64, Vec<Dot>), Refusal> {
        self.high_water_mark(&RecordKey::new(KeyspaceId::IDS, &mark_key(keyspace, server_id)))
    }

    /// The greatest number among a record's siblings, or 0, and the siblings' dots.
    pub(super) fn high_water_mark(&mut self, key: &RecordKey) -> Result<(u64, Vec<Dot>), Refusal> {
        let record = self.storage.record(key).map_err(|error| Refusal::Unreadable(error.into_reason()))?;
        let siblings = record.siblings(&FieldPath::opaque());
        let numbers =
            siblings.iter().filter_map(|sibling| Some(u64::from_be_bytes(sibling.value[..].try_into().ok()?)));
        Ok((numbers.max().unwrap_or(0), siblings.iter().map(|sibling| sibling.dot).collect()))
    }
}

fn mark_key(keyspace: KeyspaceId, server_id: u32) -> Bytes {
    [&keyspace.to_bytes()[..], &server_id.to_be_bytes()].concat().into()
}

fn mark_change(keyspace: KeyspaceId, server_id: u32, held: Vec<Dot>, mark: u64) -> Change {
    number_change(KeyspaceId::IDS, mark_key(keyspace, server_id), held, mark)
}

/// The write of a record that [`Replica::high_water_mark`] reads.
pub(super) fn number_change(keyspace: KeyspaceId, key: Bytes, supersedes: Vec<Dot>, number: u64) -> Change {
    let effect = Effect::Put(Bytes::copy_from_slice(&number.to_be_bytes()));
    Change { keyspace, key, field: FieldPath::opaque(), supersedes, effect }
}
