//! Snapshots, for a node whose missing write sets are no longer in its peers' logs.
//!
//! A snapshot is *fetched completely, then merged in one local step*. The donor records its frontier V, and scans all
//! its records in key order while it continues to accept writes. It then sends its log from V to W, its frontier at the
//! end of the scan. The receiver stores everything in files and continues to serve its own data. Only then does it
//! merge the records under V with its own, which may include writes that the donor is missing, and apply the log up to
//! W. (Merging range by range while serving would expose values beyond the applied-set. One applied-set per range fails
//! too, because a write set can change keys of several ranges.)
//!
//! ```text
//! receiver                                    donor
//!    │  SnapshotRequest ───────────────────────▶ │  frontier V, pinned: absorb entries and log stay
//!    │ ◀─────────────────────────── Begin { V }  │
//!    │ ◀──────────────── Records … in key order  │  scanned while writes continue
//!    │ ◀───────────────────── Log … from V on    │
//!    │ ◀────────────────── LogEnd { position }   │  the donor's log position at that time
//!    │ ◀───────────────────────────── End { W }  │  all of it durable at the donor
//!  merge
//! ```
//!
//! [`SnapshotSource`] is the donor's side. Like a feed, it runs concurrently with the replica and stores
//! only its position. An interrupted fetch resumes at its position ([`Resume`]) as long as the donor still holds its
//! pin.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Hlc, Origin, Record, seeded_bug};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::{self, CodecError, Kind};
use crate::frontier::Frontier;
use crate::limits::wire::{self, PART_RECORDS_MAX};
use crate::model::chain::ChainHeads;
use crate::model::cluster_id::ClusterId;
use crate::model::keyspace::RecordKey;
use crate::model::write_set::WriteSet;
use crate::scan::{ScanBudget, ScanPage};
use crate::storage::{LogPosition, LogSource};

/// The random id of one snapshot scan on one donor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId(pub u128);

impl std::fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A frontier without its digest. A digest describes the records at one moment, and a scan has no such moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrontierOutline {
    /// Which write sets were applied, and each origin's chain hash.
    pub heads: ChainHeads,
    /// The greatest HLC timestamp among them.
    pub hlc: Hlc,
    /// The newest applied epoch of each server.
    pub epochs: BTreeMap<u32, Origin>,
    /// The greatest applied HLC timestamp of each server.
    pub stamps: BTreeMap<u32, Hlc>,
}

/// The header of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotBegin {
    /// The snapshot scan.
    pub id: SnapshotId,
    /// The cluster whose data it is.
    pub cluster_id: ClusterId,
    /// The donor's server id.
    pub donor: u32,
    /// V: what the donor had applied when the scan began.
    pub start: FrontierOutline,
}

/// One part of a snapshot, in the order `Begin`, `Records`, `Log`, `LogEnd`, `End`. Variants are appended only.
///
/// Frame: kind (1), version (1), then this in postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotPart {
    /// A new scan starts. The receiver discards its data of any other scan.
    Begin(SnapshotBegin),
    /// The scan that the receiver asked to resume continues.
    Resumed(SnapshotId),
    /// Records in key order, after those of the previous part. A key that is not listed has no record.
    ///
    /// A part has 1 to 4,096 records, each encoded as on disk without the version byte, and none with an empty field. A
    /// record that is longer than about 256 KiB is sent in pieces.
    Records {
        /// Records, or pieces of a record, which repeat its key. The record is the union of its pieces.
        #[serde(deserialize_with = "codec::snapshot_records")]
        records: Vec<SnapshotRecord>,
        /// Whether the last record continues in the next part.
        cut: bool,
    },
    /// The donor's write sets after V, in log order. After a resume, some are repeated. The list is never empty.
    Log(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    /// W: the chain heads of the complete snapshot.
    End(ChainHeads),
    /// The donor cannot continue, for this reason. The receiver starts over later.
    GivenUp(String),
    /// The donor's log position after the last write set; everything before it is in the snapshot. It is useful when
    /// the snapshot is kept, and is not needed for the merge.
    LogEnd(LogPosition),
}

/// A record, or a piece of one, with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotRecord {
    /// The key.
    pub key: RecordKey,
    /// The record, or a piece of it.
    pub record: Record,
}

impl Serialize for SnapshotRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (Bytes::copy_from_slice(self.key.as_bytes()), &self.record).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SnapshotRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error;
        let (key, record) = <(Bytes, Record)>::deserialize(deserializer)?;
        record.validate().map_err(D::Error::custom)?;
        let key = RecordKey::from_bytes(key).ok_or_else(|| D::Error::custom("a record's key is too short"))?;
        Ok(Self { key, record })
    }
}

/// A request for a snapshot, sent on its own stream.
///
/// Frame: kind (1), version (1), then this in postcard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRequest {
    /// What the receiver has of an earlier fetch.
    pub resume: Option<Resume>,
}

/// The position at which an interrupted snapshot transfer resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// The snapshot scan.
    pub id: SnapshotId,
    /// The records that the receiver already has.
    pub keys: KeysHeld,
}

/// The records of a snapshot scan that a receiver has. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeysHeld {
    /// The records up to this key, the bytes of a [`RecordKey`]; `None` for no records.
    Through(Option<Bytes>),
    /// All. The log is sent from V on, without [`SnapshotFetch::log_held`](crate::replication::snapshot_transfer::SnapshotFetch::log_held).
    All,
}

impl SnapshotRequest {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::SnapshotRequest, self)
    }

    /// Reads a frame.
    ///
    /// # Errors
    /// When the bytes are not a known request.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        codec::decode(Kind::SnapshotRequest, frame)
    }

    /// Whether a frame requests a snapshot, in this form or as a [`SnapshotFetch`](crate::replication::snapshot_transfer::SnapshotFetch).
    pub fn is_kind(frame: &[u8]) -> bool {
        frame.first().is_some_and(|kind| [Kind::SnapshotRequest as u8, Kind::SnapshotFetch as u8].contains(kind))
    }
}

impl SnapshotPart {
    /// The bytes of its frame.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(Kind::SnapshotPart, self)
    }

    /// Reads a frame. The records in the result are valid and in order.
    ///
    /// # Errors
    /// When the bytes are not a known part.
    pub fn decode(frame: &[u8]) -> Result<Self, CodecError> {
        let part: Self = codec::decode(Kind::SnapshotPart, frame)?;
        let in_order = match &part {
            Self::Records { records, .. } => records.is_sorted_by(|one, two| one.key <= two.key) && !records.is_empty(),
            Self::Log(write_sets) => !write_sets.is_empty(),
            Self::Begin(_) | Self::Resumed(_) | Self::LogEnd(_) | Self::End(_) | Self::GivenUp(_) => true,
        };
        in_order.then_some(part).ok_or(CodecError::Malformed)
    }
}

/// An origin with two different histories of equal length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the two nodes have different histories of {0}")]
pub struct ForkedOrigin(pub Origin);

impl Frontier {
    /// This frontier without its digest.
    pub fn outline(&self) -> FrontierOutline {
        let (heads, epochs, stamps) = (self.heads.clone(), self.epochs.clone(), self.stamps.clone());
        FrontierOutline { heads, hlc: self.hlc, epochs, stamps }
    }

    /// The union of both frontiers, with the later head of each origin. `digest` is that of the merged records.
    ///
    /// # Errors
    /// When both have the same seq of an origin but different histories of it.
    pub fn join(&self, other: &FrontierOutline, digest: crate::model::digest::Digest) -> Result<Self, ForkedOrigin> {
        let mut heads: BTreeMap<Origin, crate::model::chain::ChainHead> = self.heads.iter().collect();
        for (origin, theirs) in other.heads.iter() {
            let ours = heads.entry(origin).or_insert(theirs);
            if ours.seq == theirs.seq && ours.hash != theirs.hash {
                return Err(ForkedOrigin(origin));
            }
            if theirs.seq > ours.seq {
                *ours = theirs;
            }
        }
        let mut epochs = self.epochs.clone();
        for (server_id, theirs) in &other.epochs {
            // The other frontier's epoch is the newer one if that frontier has applied any of this one's epoch.
            let ours = epochs.entry(*server_id).or_insert(*theirs);
            if other.heads.applied().seq(*ours) > 0 {
                *ours = *theirs;
            }
        }
        let mut stamps = self.stamps.clone();
        let ahead = |one: &ChainHeads, of: &ChainHeads| -> Vec<u32> {
            one.applied().since(of.applied()).iter().map(|dot| dot.origin.server_id).collect()
        };
        let ahead_here = ahead(&self.heads, &other.heads);
        let ahead_there = ahead(&other.heads, &self.heads);
        for (server_id, theirs) in &other.stamps {
            let ours = stamps.entry(*server_id).or_insert(*theirs);
            // After a reset of timestamps, the longer history has the smaller one.
            match (ahead_here.contains(server_id), ahead_there.contains(server_id)) {
                (true, false) => {}
                (false, true) => *ours = *theirs,
                _ => *ours = (*ours).max(*theirs),
            }
        }
        Ok(Self { heads: heads.into(), digest, hlc: self.hlc.max(other.hlc), epochs, stamps })
    }
}

/// The records and the log of a donor, as a snapshot scan reads them: on any thread, concurrently with writes.
pub trait SnapshotRecords: LogSource {
    /// The first records after `after`, in key order, up to `budget`.
    ///
    /// # Errors
    /// When they cannot be read.
    fn records(&self, after: Option<&RecordKey>, budget: ScanBudget) -> Result<ScanPage<Arc<Record>>, String>;

    /// The end of the log whose write sets are visible in [`SnapshotRecords::records`].
    fn published_end(&self) -> LogPosition;

    /// The end of the durable log.
    fn durable_end(&self) -> LogPosition;
}

/// The next step of a donor's scan.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum SnapshotStep {
    /// Send this.
    Part(Vec<u8>),
    /// The data that was read is not durable yet: poll again when more is durable.
    AwaitDurable,
    /// The snapshot is complete.
    Done,
    /// The scan cannot be completed, for this reason. The receiver starts over.
    Failed(String),
}

/// The position of a scan.
#[derive(Debug)]
enum Phase {
    Beginning,
    /// After this record.
    Records(Option<RecordKey>),
    /// Pieces of a record, the first of which was sent.
    Pieces(RecordKey, std::vec::IntoIter<Record>),
    /// All records are read, and the log must become durable up to this position.
    RecordsRead(LogPosition),
    /// In the log, which is sent up to `end`.
    Log {
        next: LogPosition,
        end: LogPosition,
        heads: ChainHeads,
    },
    /// Everything is sent, and these are the resulting chain heads.
    End(ChainHeads),
    Done,
}

/// One snapshot: a donor's scan of its records and its log.
#[derive(Debug)]
pub struct SnapshotSource {
    begin: SnapshotBegin,
    /// The position of V in the donor's log.
    position: LogPosition,
    resumes: bool,
    phase: Phase,
    /// Where the scan continues after the first part.
    from: KeysHeld,
    /// Write sets of the log that the receiver has already.
    log_held: AppliedSet,
    part_bytes: usize,
    records: u64,
}

/// The approximate size of a part, in bytes.
pub(super) const PART_BYTES: usize = wire::FEED_GROUP_BYTES_MAX / 2;

impl SnapshotSource {
    /// A scan that starts from the state that was durable and published at `position` of the donor's log. Until the
    /// scan ends, the donor must keep its log from that position, and the absorb entries that the scan's frontier does
    /// not cover.
    pub fn new(begin: SnapshotBegin, position: LogPosition) -> Self {
        let from = KeysHeld::Through(None);
        let log_held = AppliedSet::new();
        Self {
            begin,
            position,
            resumes: false,
            phase: Phase::Beginning,
            from,
            log_held,
            part_bytes: PART_BYTES,
            records: 0,
        }
    }

    /// Sets the approximate size of a part. The default and maximum is 256 KiB.
    #[must_use]
    pub fn with_part_bytes(self, bytes: usize) -> Self {
        Self { part_bytes: bytes.clamp(1, PART_BYTES), ..self }
    }

    /// Resumes a scan at the receiver's position. An invalid key cannot be resumed from.
    pub fn resumed(begin: SnapshotBegin, position: LogPosition, keys: KeysHeld) -> Self {
        Self { resumes: true, from: keys, ..Self::new(begin, position) }
    }

    /// Omits these write sets of the log, which an earlier transfer delivered.
    #[must_use]
    pub fn without_log(self, log_held: AppliedSet) -> Self {
        Self { log_held, ..self }
    }

    /// How many records were sent.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// The next step. It reads about as much as one part holds.
    pub fn poll(&mut self, donor: &impl SnapshotRecords) -> SnapshotStep {
        let (step, phase) = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Beginning => self.begin(donor),
            Phase::Records(after) => self.page(donor, after),
            Phase::Pieces(key, pieces) => self.piece(key, pieces),
            Phase::RecordsRead(end) if donor.durable_end() < end => {
                (SnapshotStep::AwaitDurable, Phase::RecordsRead(end))
            }
            Phase::RecordsRead(end) => {
                let heads = self.begin.start.heads.clone();
                self.log(donor, self.position, end, heads)
            }
            Phase::Log { next, end, heads } => self.log(donor, next, end, heads),
            Phase::End(heads) => (SnapshotStep::Part(SnapshotPart::End(heads).encode()), Phase::Done),
            Phase::Done => (SnapshotStep::Done, Phase::Done),
        };
        self.phase = phase;
        step
    }

    fn begin(&mut self, donor: &impl SnapshotRecords) -> (SnapshotStep, Phase) {
        let phase = match std::mem::replace(&mut self.from, KeysHeld::All) {
            KeysHeld::Through(None) => Phase::Records(None),
            KeysHeld::Through(Some(key)) => match RecordKey::from_bytes(key) {
                Some(key) => Phase::Records(Some(key)),
                None => return (SnapshotStep::Failed("invalid resume key".to_owned()), Phase::Done),
            },
            KeysHeld::All => Phase::RecordsRead(self.log_end(donor)),
        };
        let part = match self.resumes {
            true => SnapshotPart::Resumed(self.begin.id),
            false => SnapshotPart::Begin(self.begin.clone()),
        };
        (SnapshotStep::Part(part.encode()), phase)
    }

    /// The position up to which the log is sent once all records are read. The records may include everything that was
    /// published.
    fn log_end(&self, donor: &impl SnapshotRecords) -> LogPosition {
        match seeded_bug("snapshot-ends-where-it-began") {
            true => self.position,
            false => donor.published_end(),
        }
    }

    fn page(&mut self, donor: &impl SnapshotRecords, after: Option<RecordKey>) -> (SnapshotStep, Phase) {
        let read = match donor.records(after.as_ref(), ScanBudget::new(PART_RECORDS_MAX, self.part_bytes)) {
            Ok(read) => read,
            Err(reason) => return (SnapshotStep::Failed(reason), Phase::Done),
        };
        let (mut records, mut bytes, mut taken) = (Vec::new(), 0, 0);
        for (key, record) in &read.records {
            let record_bytes = key.as_bytes().len() + record.encoded_bytes();
            if bytes > 0 && bytes + record_bytes > self.part_bytes {
                break;
            }
            if record_bytes > self.part_bytes {
                self.records += 1;
                return self.piece(key.clone(), record.pieces(self.part_bytes).into_iter());
            }
            bytes += record_bytes;
            taken += 1;
            records.push(SnapshotRecord { key: key.clone(), record: Record::clone(record) });
        }
        self.records += taken as u64;
        let phase = match !read.is_full() && taken == read.records.len() {
            true => Phase::RecordsRead(self.log_end(donor)),
            false => Phase::Records(records.last().map(|last| last.key.clone()).or(after)),
        };
        match (records.is_empty(), phase) {
            (false, phase) => (SnapshotStep::Part(SnapshotPart::Records { records, cut: false }.encode()), phase),
            (true, phase) => {
                self.phase = phase;
                let step = self.poll(donor);
                (step, std::mem::replace(&mut self.phase, Phase::Done))
            }
        }
    }

    fn piece(&mut self, key: RecordKey, mut pieces: std::vec::IntoIter<Record>) -> (SnapshotStep, Phase) {
        let Some(piece) = pieces.next() else {
            return (SnapshotStep::Failed("parts of a record are missing".to_owned()), Phase::Done);
        };
        let cut = pieces.len() > 0;
        let phase = match cut {
            true => Phase::Pieces(key.clone(), pieces),
            false => Phase::Records(Some(key.clone())),
        };
        (SnapshotStep::Part(of_record(key, piece, cut).encode()), phase)
    }

    fn log(
        &mut self,
        donor: &impl SnapshotRecords,
        mut next: LogPosition,
        end: LogPosition,
        mut heads: ChainHeads,
    ) -> (SnapshotStep, Phase) {
        while next < end {
            let mut write_sets = Vec::new();
            next = match self.read_log(donor, next, &mut heads, &mut write_sets) {
                Ok(after) if after > next => after,
                Ok(_) => return (SnapshotStep::Failed(format!("the log ends before {end}")), Phase::Done),
                Err(reason) => return (SnapshotStep::Failed(reason), Phase::Done),
            };
            if !write_sets.is_empty() {
                return (SnapshotStep::Part(SnapshotPart::Log(write_sets).encode()), Phase::Log { next, end, heads });
            }
        }
        (SnapshotStep::Part(SnapshotPart::LogEnd(next).encode()), Phase::End(heads))
    }

    /// Reads about one part of the log, adds it to `heads`, and collects the write sets that the receiver is missing.
    /// Returns the next position, which is `from` if the log has no write set there.
    fn read_log(
        &self,
        donor: &impl SnapshotRecords,
        from: LogPosition,
        heads: &mut ChainHeads,
        missing: &mut Vec<Bytes>,
    ) -> Result<LogPosition, String> {
        let batch = donor.read(from, self.part_bytes).map_err(|error| error.to_string())?;
        let next = if batch.write_sets.is_empty() { from } else { batch.next };
        for bytes in batch.write_sets {
            let dot = WriteSet::peek_dot(&bytes).map_err(|_| "the log contains an invalid write set".to_owned())?;
            if heads.applied().seq(dot.origin) + 1 != dot.seq {
                return Err(format!("the log continues with {dot}, which is out of sequence"));
            }
            heads.extend(dot, &bytes);
            if !self.log_held.includes(dot) {
                missing.push(bytes);
            }
        }
        Ok(next)
    }
}

fn of_record(key: RecordKey, record: Record, cut: bool) -> SnapshotPart {
    SnapshotPart::Records { records: vec![SnapshotRecord { key, record }], cut }
}
