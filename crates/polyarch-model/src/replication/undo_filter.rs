//! The part of a node's log and records that an undo asks for.
//!
//! A write set lists only the dependencies that are new since its origin's previous one. A run of omitted write sets is
//! therefore replaced with a *stub*: the last of them, with the dependencies of all and a change that has no effect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin};
use serde::{Deserialize, Serialize};

use crate::codec::{CodecError, Kind, encode_unframed};
use crate::model::keyspace::KeyspaceId;
use crate::model::write_set::{Change, Dependencies, Effect, WriteSet, WriteSetError};
use crate::replication::snapshot::SnapshotPart;

const HEADER: [u8; 2] = [Kind::UndoRead as u8, 2];
/// Stubs are sent after this many parts of the log, so that the client sees progress.
const SILENT_PARTS_MAX: usize = 64;
/// An idempotency key begins with a time of this length.
const MARK_START: usize = 6;

/// A write set is sent, with all its changes, if any of these selects it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UndoFilter {
    /// Single write sets.
    pub gtids: BTreeSet<Dot>,
    /// The first and the last Unix millisecond of each period.
    pub periods: Vec<(u64, u64)>,
    /// What follows the time in the idempotency key of a write.
    pub marks: Vec<Bytes>,
    /// The keys of each keyspace, which also select the records of a snapshot. An empty set stands for all keys.
    pub keys: BTreeMap<KeyspaceId, BTreeSet<Bytes>>,
    /// If it is set, no other write set is sent.
    pub until: Option<AppliedSet>,
}

impl UndoFilter {
    /// What precedes the request for a snapshot or an increment in its frame.
    pub fn encode(&self) -> Vec<u8> {
        [&HEADER[..], &encode_unframed(self)].concat()
    }

    /// Whether a frame begins with a filter.
    pub fn is_kind(frame: &[u8]) -> bool {
        frame.starts_with(&HEADER)
    }

    /// Reads the filter of a frame, and returns the request that follows.
    ///
    /// # Errors
    /// If the frame begins with no filter.
    pub fn decode(frame: &[u8]) -> Result<(Self, &[u8]), CodecError> {
        frame.strip_prefix(&HEADER).and_then(|body| postcard::take_from_bytes(body).ok()).ok_or(CodecError::Malformed)
    }

    fn has_key(&self, keyspace: KeyspaceId, key: &[u8]) -> bool {
        let is_marked = |rest: &[u8]| self.marks.iter().any(|mark| rest.starts_with(mark));
        self.keys.get(&keyspace).is_some_and(|keys| keys.is_empty() || keys.contains(key))
            || (keyspace == KeyspaceId::RECEIPTS && key.get(MARK_START..).is_some_and(is_marked))
    }
}

/// Applies an [`UndoFilter`] to the parts of an increment.
#[derive(Debug)]
pub struct FilteredLog {
    filter: UndoFilter,
    /// The last omitted write set of each origin since one was sent, and the dependencies of all those.
    omitted: BTreeMap<Origin, (Dot, Hlc, AppliedSet)>,
    has_begun: bool,
    silent_parts: usize,
}

impl FilteredLog {
    /// A log of which nothing was read yet.
    pub fn new(filter: UndoFilter) -> Self {
        Self { filter, omitted: BTreeMap::new(), has_begun: false, silent_parts: 0 }
    }

    /// The parts to send instead of this one.
    ///
    /// # Errors
    /// If a write set is malformed.
    pub fn apply(&mut self, part: SnapshotPart) -> Result<Vec<SnapshotPart>, WriteSetError> {
        let mut sent = Vec::new();
        let mut other = None;
        match part {
            SnapshotPart::Log(write_sets) => write_sets.into_iter().try_for_each(|one| self.add(one, &mut sent))?,
            part => other = Some(part),
        }
        self.silent_parts += 1;
        if other.is_some() || self.silent_parts >= SILENT_PARTS_MAX {
            sent.extend(std::mem::take(&mut self.omitted).into_values().map(stub));
            self.silent_parts = 0;
        }
        Ok((!sent.is_empty()).then_some(SnapshotPart::Log(sent)).into_iter().chain(other).collect())
    }

    fn add(&mut self, bytes: Bytes, sent: &mut Vec<Bytes>) -> Result<(), WriteSetError> {
        let filter = &self.filter;
        let has_keys = !filter.keys.is_empty() || !filter.marks.is_empty();
        let is_wanted = |keyspace, key: &[u8]| filter.has_key(keyspace, key);
        let (dot, hlc, dependencies, has_key) = WriteSet::peek(&bytes, has_keys.then_some(&is_wanted))?;
        if filter.until.as_ref().is_some_and(|until| !until.includes(dot)) {
            return Ok(());
        }
        // The first write set shows how far the log reaches, and that of an epoch cannot be a stub.
        let is_first = !std::mem::replace(&mut self.has_begun, true) || dot.seq == 1;
        let is_in_period = filter.periods.iter().any(|(first, last)| (*first..=*last).contains(&hlc.millis()));
        if is_first || has_key || is_in_period || filter.gtids.contains(&dot) {
            sent.extend(self.omitted.remove(&dot.origin).map(stub));
            sent.push(bytes);
            return Ok(());
        }
        let omitted = self.omitted.entry(dot.origin).or_insert_with(|| (dot, hlc, AppliedSet::new()));
        omitted.0 = dot;
        omitted.1 = hlc;
        omitted.2.join(dependencies.applied());
        Ok(())
    }
}

fn stub((dot, hlc, applied): (Dot, Hlc, AppliedSet)) -> Bytes {
    let change = Change {
        keyspace: KeyspaceId::RECEIPTS,
        key: Bytes::new(),
        field: FieldPath::opaque(),
        supersedes: Vec::new(),
        effect: Effect::Delete,
    };
    WriteSet { dot, hlc, dependencies: Dependencies::Changed(applied), changes: vec![change] }.encode()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::model::chain::ChainHeads;
    use crate::model::write_set::by_record;

    /// Each write set with all that its origin had applied.
    fn replayed(log: &[Bytes]) -> Vec<(WriteSet, AppliedSet)> {
        let mut seen = BTreeMap::<Origin, AppliedSet>::new();
        let replay = |bytes: &Bytes| {
            let write_set = WriteSet::decode(bytes).unwrap();
            let own = seen.entry(write_set.dot.origin).or_default();
            own.join(write_set.dependencies.applied());
            own.reach(write_set.dot);
            (write_set, own.clone())
        };
        log.iter().map(replay).collect()
    }

    proptest! {
        #[test]
        fn the_wanted_write_sets_arrive_with_all_that_their_origins_had_applied(
            writes in vec((1..4_u32, 1..4_u32, vec(0..9_u8, 1..3), 1..3_usize), 1..40),
        ) {
            let mut applied = AppliedSet::new();
            let mut log = Vec::new();
            for (server_id, other, keys, fields) in writes {
                let [origin, other] = [server_id, other].map(|id| Origin::new(id, 1));
                let dot = Dot::new(origin, applied.seq(origin) + 1);
                let mut new = AppliedSet::new();
                applied.iter().filter(|dot| dot.origin == other && other != origin).for_each(|dot| new.reach(dot));
                let dependencies = match dot.seq {
                    1 => Dependencies::Whole { predecessor: None, applied: new },
                    _ => Dependencies::Changed(new),
                };
                let change = |key: u8, field: &&str| Change {
                    keyspace: KeyspaceId::IDS,
                    key: vec![key].into(),
                    field: (*field).into(),
                    supersedes: Vec::from_iter(applied.iter()),
                    effect: if key.is_multiple_of(2) { Effect::Delete } else { Effect::Put("1".into()) },
                };
                let keys = BTreeSet::from_iter(keys).into_iter();
                let changes = keys.flat_map(|key| ["/a", "/b"][..fields].iter().map(move |field| change(key, field)));
                let write_set = WriteSet { dot, hlc: Hlc::new(1, 0), dependencies, changes: changes.collect() };
                log.push(by_record::encode(&write_set).unwrap_or_else(|| write_set.encode()));
                applied.reach(dot);
            }
            let keys = [(KeyspaceId::IDS, [vec![3].into()].into())].into();
            let frame = UndoFilter { keys, ..UndoFilter::default() }.encode();
            let mut filtered = FilteredLog::new(UndoFilter::decode(&frame).unwrap().0);
            let parts = log.chunks(3).map(|part| SnapshotPart::Log(part.to_vec()));
            let mut sent = Vec::new();
            for part in parts.chain([SnapshotPart::End(ChainHeads::default())]).flat_map(|part| filtered.apply(part).unwrap()) {
                if let SnapshotPart::Log(write_sets) = part {
                    sent.extend(write_sets);
                }
            }
            let [all, some] = [&log, &sent].map(|log| replayed(log));
            let is_wanted = |(one, _): &&(WriteSet, _)| one.changes.iter().any(|change| *change.key == [3]);
            prop_assert!(all.iter().filter(is_wanted).eq(some.iter().filter(is_wanted)));
            let is_stub = |one: &WriteSet| one.changes[0].keyspace == KeyspaceId::RECEIPTS;
            prop_assert!(some.iter().all(|one| is_wanted(&one) || one.0.dot.seq == 1 || is_stub(&one.0)));
            let last = |log: Vec<(WriteSet, AppliedSet)>| -> BTreeMap<_, _> {
                log.into_iter().map(|(one, seen)| (one.dot.origin, seen)).collect()
            };
            prop_assert_eq!(last(all), last(some));
        }
    }
}
