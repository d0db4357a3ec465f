use std::sync::Arc;

use polyarch_crdt::AppliedSet;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::snapshot::{SnapshotBegin, SnapshotId, SnapshotPart, SnapshotRecord};
use polyarch_model::storage::LogPosition;

/// Why a part is out of sequence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SequenceError {
    /// The first part is not a `Begin`.
    #[error("it is not the start of a snapshot")]
    NoBegin,
    /// There is a second `Begin`.
    #[error("a second start of the snapshot")]
    SecondBegin,
    /// The part resumes a different scan.
    #[error("it continues a different snapshot, {0}")]
    AnotherWalk(SnapshotId),
    /// The keys are not in ascending order.
    #[error("the key {0:?} is out of order")]
    KeyOrder(RecordKey),
    /// A split record is not continued.
    #[error("the continuation of record {0:?} is missing")]
    CutShort(RecordKey),
    /// No longer returned: concurrent writes can grow a record to any size, and its donor has held it in memory.
    #[error("the record {0:?} is too long")]
    RecordTooLong(RecordKey),
    /// Records follow the log.
    #[error("records after the log")]
    RecordsBehindLog,
    /// A part follows the end.
    #[error("it came after the end of the snapshot")]
    BehindEnd,
    /// The end is missing write sets that the beginning had.
    #[error("the final applied-set is behind the initial one")]
    EndsBeforeBeginning,
}

/// Where in the order `Begin`, `Records`, `Log`, `LogEnd`, `End` a snapshot is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Records,
    Log,
    Whole,
}

/// Checks that parts are in sequence, and summarizes the parts so far.
#[derive(Debug, Clone)]
pub(crate) struct Sequence {
    begin: Arc<SnapshotBegin>,
    phase: Phase,
    /// The last key whose record is complete.
    last_key: Option<RecordKey>,
    /// The record that continues in the next part.
    cut: Option<RecordKey>,
    /// The number of records in client keyspaces, excluding system records and the ledger.
    records: u64,
    write_sets: u64,
    /// The newest write set of each origin in the log parts so far.
    log_held: AppliedSet,
    /// The position in the donor's log at which the snapshot ends. Donors before 0.2 do not send it.
    log_end: Option<LogPosition>,
    end: Option<Arc<ChainHeads>>,
}

impl Sequence {
    pub(crate) fn new(begin: SnapshotBegin) -> Self {
        Self {
            begin: Arc::new(begin),
            phase: Phase::Records,
            last_key: None,
            cut: None,
            records: 0,
            write_sets: 0,
            log_held: AppliedSet::new(),
            log_end: None,
            end: None,
        }
    }

    pub(crate) fn begin(&self) -> &SnapshotBegin {
        &self.begin
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase
    }

    pub(super) fn last_key(&self) -> Option<&RecordKey> {
        self.last_key.as_ref()
    }

    pub(crate) fn records(&self) -> u64 {
        self.records
    }

    pub(crate) fn write_sets(&self) -> u64 {
        self.write_sets
    }

    pub(super) fn log_held(&self) -> &AppliedSet {
        &self.log_held
    }

    pub(crate) fn log_end(&self) -> Option<LogPosition> {
        self.log_end
    }

    pub(crate) fn end(&self) -> Option<&Arc<ChainHeads>> {
        self.end.as_ref()
    }

    /// The sequence with one more part.
    pub(crate) fn followed_by(&self, part: &SnapshotPart) -> Result<Self, SequenceError> {
        let mut next = self.clone();
        match part {
            _ if self.phase == Phase::Whole => return Err(SequenceError::BehindEnd),
            SnapshotPart::Begin(_) => return Err(SequenceError::SecondBegin),
            SnapshotPart::Resumed(id) if *id != self.begin.id => return Err(SequenceError::AnotherWalk(*id)),
            // Discard the pieces of an incomplete record. The donor sends the record again.
            SnapshotPart::Resumed(_) => next.cut = None,
            SnapshotPart::Records { .. } if self.phase != Phase::Records => {
                return Err(SequenceError::RecordsBehindLog);
            }
            SnapshotPart::Records { records, cut } => next.take_records(records, *cut)?,
            SnapshotPart::Log(write_sets) => {
                self.check_not_cut()?;
                next.phase = Phase::Log;
                next.write_sets += write_sets.len() as u64;
                // The merge rejects a malformed write set.
                next.log_held.join(&write_sets.iter().filter_map(|bytes| WriteSet::peek_dot(bytes).ok()).collect());
            }
            SnapshotPart::LogEnd(position) => {
                self.check_not_cut()?;
                next.phase = Phase::Log;
                next.log_end = Some(*position);
            }
            SnapshotPart::End(heads) => {
                self.check_not_cut()?;
                if !heads.applied().includes_all(self.begin.start.heads.applied()) {
                    return Err(SequenceError::EndsBeforeBeginning);
                }
                next.phase = Phase::Whole;
                next.end = Some(Arc::new(heads.clone()));
            }
            // This part is never stored.
            SnapshotPart::GivenUp(_) => return Err(SequenceError::BehindEnd),
        }
        Ok(next)
    }

    fn check_not_cut(&self) -> Result<(), SequenceError> {
        match &self.cut {
            Some(key) => Err(SequenceError::CutShort(key.clone())),
            None => Ok(()),
        }
    }

    fn take_records(&mut self, records: &[SnapshotRecord], cut: bool) -> Result<(), SequenceError> {
        let first = records.first().map(|first| &first.key);
        if let Some(open) = &self.cut
            && first != Some(open)
        {
            return Err(SequenceError::CutShort(open.clone()));
        }
        for SnapshotRecord { key, .. } in records {
            if self.cut.as_ref() == Some(key) {
                continue;
            }
            let before = self.cut.as_ref().or(self.last_key.as_ref());
            if before.is_some_and(|before| key <= before) {
                return Err(SequenceError::KeyOrder(key.clone()));
            }
            self.close();
            self.cut = Some(key.clone());
        }
        if !cut {
            self.close();
        }
        Ok(())
    }

    /// Marks the current record as complete.
    fn close(&mut self) {
        if let Some(key) = self.cut.take() {
            self.records += u64::from(key.keyspace().is_of_clients());
            self.last_key = Some(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Record};
    use polyarch_model::model::cluster_id::ClusterId;
    use polyarch_model::model::keyspace::KeyspaceId;

    use super::*;

    #[test]
    fn a_record_can_have_the_longest_values_of_a_hundred_concurrent_writers() {
        let begin = SnapshotBegin { id: SnapshotId(1), cluster_id: ClusterId(2), donor: 3, start: Default::default() };
        let mut sequence = Sequence::new(begin);
        let key = RecordKey::new(KeyspaceId::IDS, b"k");
        let value = Bytes::from(vec![0; 16 << 20]);
        for server_id in 1..=100 {
            let dot = Dot::new(Origin::new(server_id, 1), 1);
            let record = Record::of_values(dot, Hlc::default(), [(&FieldPath::opaque(), &value)].into_iter());
            let records = vec![SnapshotRecord { key: key.clone(), record }];
            sequence = sequence.followed_by(&SnapshotPart::Records { records, cut: server_id < 100 }).unwrap();
        }
        assert_eq!(sequence.last_key(), Some(&key));
    }
}
