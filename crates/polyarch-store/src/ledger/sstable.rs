//! The SSTable format (Chang et al. 2006): sorted runs of one checkpoint, packed into blocks and indexed by the state
//! store.
//!
//! ```text
//! key of a block   00 00 | SSTable | its last run's key, up to the newest timestamp | its number (8)
//!                  | its newest timestamp (8)
//! SSTable          its newest timestamp (8) | XXH3 of the XXH3s of its runs (8)
//! block            run, run, ..                                       all in postcard
//! run              the record's key | newest timestamp | oldest timestamp | bytes
//! ```
//!
//! Individually stored runs of many records interleave with all existing runs, so the state store would rewrite the
//! entire ledger at every checkpoint. The blocks of an SSTable are adjacent instead. The cost is that a reader looks
//! into each SSTable, so there are no small ones. SSTables are never merged, because the oldest are pruned anyway.
//!
//! A checkpoint or a spill writes an SSTable if it has 2 MiB of runs that are each shorter than 8 KiB, and whose newest
//! timestamps fall in the same hour. The runs are sorted by record, and newest first within a record. A block has 8 KiB
//! plus at most one run, and blocks are numbered from 0. A block is stored like a run, in the same keyspace, and is
//! pruned when its newest run expires.
//!
//! Readers skip a key of that keyspace that belongs to neither a run nor a block, and such a key is pruned first.

use std::ops::Range;

use bytes::Bytes;
use polyarch_crdt::{Hlc, append_encoded};
use polyarch_model::ledger::Settled;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use xxhash_rust::xxh3::xxh3_64;

use super::run::{Run, RunKey, Span, append_bytes};
use crate::state::{ScanRange, StateError};

/// The size at which a block is full.
pub(super) const BLOCK_BYTES: usize = 8 << 10;
/// The minimum total size of the runs that form an SSTable.
pub(super) const SSTABLE_BYTES_MIN: usize = 2 << 20;
/// The key prefix of blocks, and the smallest key prefix of runs: a 0 in a record's key is followed by FF.
const BLOCKS: [u8; 2] = [0, 0];
const LOOSE_RUNS: [u8; 2] = [0, 1];
const SSTABLE_ID_BYTES: usize = 16;

/// Runs of different hours are in different SSTables. A block is pruned when its newest run is, so the other runs stay
/// at most an hour longer. That is less than the sixteenth by which an age limit of one day may be exceeded.
pub(super) fn hour_of(hlc: Hlc) -> u64 {
    hlc.millis() / 3_600_000
}

/// A run in a buffer of consecutive runs, encoded as in a block.
#[derive(Debug)]
pub(super) struct Framed {
    /// The run's location in the buffer.
    pub(super) range: Range<usize>,
    pub(super) newest: Hlc,
    hash: u64,
}

impl Framed {
    pub(super) fn append(Run { of, span, bytes }: Run<'_>, frames: &mut Vec<u8>) -> Self {
        let start = frames.len();
        append_bytes(of, frames);
        append_encoded(&(span.newest, span.oldest), frames);
        append_bytes(bytes, frames);
        Self { range: start..frames.len(), newest: span.newest, hash: xxh3_64(bytes) }
    }

    pub(super) fn run<'a>(&self, frames: &'a [u8]) -> Run<'a> {
        first_run(&frames[self.range.clone()]).expect("it was encoded here").0
    }
}

/// The keys and blocks of an SSTable of these sorted runs. A block shares the memory of `frames` if its runs are
/// adjacent there.
pub(super) fn blocks(runs: &[&Framed], frames: &Bytes) -> Vec<(RecordKey, Bytes)> {
    let hashes: Vec<[u8; 8]> = runs.iter().map(|run| run.hash.to_be_bytes()).collect();
    let sstable = [newest_of(runs), xxh3_64(hashes.as_flattened()).to_be_bytes()];
    let mut filled_bytes = 0;
    let is_last_of_block = |run: &&Framed| {
        filled_bytes += run.range.len();
        let is_full = filled_bytes >= BLOCK_BYTES;
        if is_full {
            filled_bytes = 0;
        }
        is_full
    };
    let block = |(number, runs): (u64, &[&Framed])| {
        let (first, last) = (runs[0], runs[runs.len() - 1]);
        let bytes = match runs.is_sorted_by(|one, next| one.range.end == next.range.start) {
            true => frames.slice(first.range.start..last.range.end),
            false => runs.iter().map(|run| &frames[run.range.clone()]).collect::<Vec<_>>().concat().into(),
        };
        let last = last.run(frames).key_with_rest([number.to_be_bytes(), newest_of(runs)].as_flattened());
        (RecordKey::new(KeyspaceId::SETTLED, &[&BLOCKS, sstable.as_flattened(), last.key()].concat()), bytes)
    };
    (0..).zip(runs.split_inclusive(is_last_of_block)).map(block).collect()
}

/// The runs of a block, in order.
pub(super) fn runs_in(mut block: &[u8]) -> Result<Vec<Run<'_>>, StateError> {
    let mut runs = Vec::new();
    while !block.is_empty() {
        let (run, rest) = first_run(block).ok_or_else(damaged)?;
        runs.push(run);
        block = rest;
    }
    Ok(runs)
}

/// The newest timestamp of the run or block under a key; `None` for any other key.
pub(crate) fn newest_under(key: &RecordKey) -> Option<Hlc> {
    match SsTable::of(key) {
        Some(_) => key.key().last_chunk().copied().map(Settled::read_descending),
        None => RunKey::read(key).map(|run| run.span.newest),
    }
}

/// The key range of all blocks, with the newest SSTable first.
pub(super) fn all_blocks() -> ScanRange {
    ScanRange::prefix(KeyspaceId::SETTLED, &BLOCKS)
}

/// The key range of the runs that are in no block. It follows the blocks.
pub(super) fn loose_runs() -> ScanRange {
    ScanRange::settled().from(RecordKey::new(KeyspaceId::SETTLED, &LOOSE_RUNS))
}

/// The id of an SSTable, which is a prefix of its blocks' keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct SsTable([u8; SSTABLE_ID_BYTES]);

impl SsTable {
    /// The SSTable of a block; `None` for any other key.
    pub(super) fn of(key: &RecordKey) -> Option<Self> {
        key.key().strip_prefix(&BLOCKS)?.first_chunk().copied().map(Self)
    }

    /// The SSTable's blocks, starting at the first that has a run with this key or a greater one.
    pub(super) fn blocks_from(self, run_key: &RecordKey) -> ScanRange {
        let prefix = [&BLOCKS[..], &self.0].concat();
        let first = RecordKey::new(KeyspaceId::SETTLED, &[&prefix, run_key.key()].concat());
        ScanRange::prefix(KeyspaceId::SETTLED, &prefix).from(first)
    }

    /// The blocks of all following SSTables.
    pub(super) fn blocks_after(self) -> Option<ScanRange> {
        let next = u128::from_be_bytes(self.0).checked_add(1)?.to_be_bytes();
        Some(all_blocks().from(RecordKey::new(KeyspaceId::SETTLED, &[&BLOCKS[..], &next].concat())))
    }
}

/// The first run of a block, and the remaining bytes.
fn first_run(block: &[u8]) -> Option<(Run<'_>, &[u8])> {
    let ((of, newest, oldest, bytes), rest): ((&[u8], _, _, _), _) = postcard::take_from_bytes(block).ok()?;
    (of.len() >= KeyspaceId::BYTES).then_some((Run { of, span: Span { newest, oldest }, bytes }, rest))
}

/// The newest timestamp of the runs, encoded as in keys.
fn newest_of(runs: &[&Framed]) -> [u8; 8] {
    Settled::descending(runs.iter().map(|run| run.newest).max().unwrap_or_default())
}

fn damaged() -> StateError {
    StateError::Damaged("cannot decode a block of the conflict ledger".into())
}
