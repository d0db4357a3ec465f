//! Replay of the log, and comparison of the result with the state store.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Record};
use polyarch_model::frontier::Frontier;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogPosition, Records, StorageError};

use super::fingerprint::{is_fingerprint_of, with_fingerprints};
use super::{Findings, VerifyError};
use crate::files::Files;
use crate::host::HostFault;
use crate::ledger::read_all_runs;
use crate::log::{Inspected, LogError, LogInspection, check_begins};
use crate::memtable::published::Published;
use crate::memtable::staged::StagedRecords;
use crate::state::{
    Checkpoint, Provenance, ScanBudget, ScanRange, StateOpener, StateStore, count_digest, for_each_record, paged,
};
use crate::store::LOG;

/// A readable state store with its checkpoint, or an empty one if none exists.
pub(super) struct Base<S> {
    state: Arc<S>,
    held: Checkpoint,
    is_empty: bool,
}

impl<S: StateStore> Base<S> {
    pub(super) fn read<O: StateOpener<State = S>>(
        opener: &mut O,
        mark: Option<LogPosition>,
        findings: &mut Findings,
    ) -> Option<Self> {
        let read = Self::try_read(opener, findings);
        let base = read.map_err(|error| findings.add_state_error("state", &error)).ok()?;
        if let Some(mark) = mark.filter(|mark| base.held.position < *mark) {
            let what = format!("it is at {}, but checkpoint.toml records that it was at {mark}", base.held.position);
            findings.add("state", what);
        }
        Some(base)
    }

    fn try_read<O: StateOpener<State = S>>(
        opener: &mut O,
        findings: &mut Findings,
    ) -> Result<Self, crate::state::StateError> {
        let state = Arc::new(opener.open()?);
        let reading = Arc::clone(&state);
        let (held, digest, absorbing, records) = opener.guarded(move || {
            let (mut absorbing, mut records) = (Vec::new(), 0);
            for_each_record(&*reading, |key, record| {
                records += 1;
                if record.absorb_len() > 0 {
                    absorbing.push(key.clone());
                }
            })?;
            Ok((reading.checkpoint()?, count_digest(&*reading)?, absorbing, records))
        })?;
        let reading = Arc::clone(&state);
        if let Err(error) = opener.guarded(move || read_all_runs(&*reading)) {
            findings.add_state_error("conflict ledger", &error);
        }
        let is_empty = held.is_none();
        let held = held.unwrap_or_default();
        if held.provenance == Provenance::Joining {
            findings.add("state", "it contains an incomplete snapshot merge");
        }
        findings.report.state_position = (!is_empty).then_some(held.position);
        findings.report.state_records = records;
        let differing = if state.is_atomic() { held.frontier.digest.differing(&digest) } else { Vec::new() };
        for bucket in differing {
            findings.add("state", format!("the records of digest bucket {bucket} do not match the checkpoint"));
        }
        for key in absorbing.iter().filter(|key| !held.absorbing.contains(key)) {
            findings
                .add(format!("state, {key:?}"), "the record has absorb entries but is not in the checkpoint's index");
        }
        Ok(Self { state, held, is_empty })
    }
}

/// A scan of the log that applies each frame to the replicas below.
pub(super) struct Walk<S> {
    /// The state store, plus the log after its position.
    upon_state: Option<Replica<StagedRecords<S>>>,
    /// The entire log, applied to an empty state. Its records, and therefore its digest, have fingerprints instead of
    /// values.
    upon_nothing: Option<Replica<Memory>>,
    held: Option<Checkpoint>,
    /// The chain heads after the frames so far; unknown before the first segment.
    heads: Option<ChainHeads>,
    /// Whether a frame or segment begins at the state store's position.
    met_state: bool,
    /// Whether the current segment has no frames so far.
    is_segment_empty: bool,
}

struct Replica<R> {
    records: R,
    frontier: Frontier,
}

/// Records that are in memory only.
#[derive(Default)]
struct Memory(BTreeMap<RecordKey, Record>);

impl Records for Memory {
    fn record_mut(&mut self, key: &RecordKey) -> Result<&mut Record, StorageError> {
        Ok(self.0.entry(key.clone()).or_default())
    }
}

/// Checks whether leading segments of the log are missing. That is unknown if `log.toml` is unusable.
fn check_first(first: u64, begins: Option<u64>, findings: &mut Findings) {
    let checked = begins.map_or(Ok(()), |begins| check_begins(first, begins));
    if let Err(error) = checked {
        findings.add("log", error);
    }
}

impl<S: StateStore> Walk<S> {
    pub(super) fn new(base: Option<Base<S>>) -> Self {
        let held = base.as_ref().map(|base| base.held.clone());
        let met_state = base.as_ref().is_none_or(|base| base.is_empty);
        let upon_state = base.map(|base| Replica {
            records: StagedRecords::new(Arc::new(Published::new(base.state))),
            frontier: base.held.frontier,
        });
        Self { upon_state, upon_nothing: None, held, heads: None, met_state, is_segment_empty: true }
    }

    pub(super) fn log<F: Files>(
        &mut self,
        files: F,
        mark: Option<LogPosition>,
        begins: Option<u64>,
        findings: &mut Findings,
    ) -> Result<(), VerifyError> {
        let inspection = match LogInspection::new(files, mark) {
            Ok(inspection) => inspection,
            Err(error) => return self.stop(findings, error),
        };
        for inspected in inspection {
            match inspected {
                Ok(Inspected::Segment { start, previous, heads }) => {
                    let is_first = self.heads.is_none();
                    if is_first {
                        check_first(start.segment, begins, findings);
                    }
                    self.segment(start, heads, findings);
                    if is_first {
                        // The segment that ended there may have been removed.
                        self.meet_state(previous, findings);
                    }
                }
                Ok(Inspected::Frame { end, write_set, .. }) => self.frame(end, &write_set, findings),
                Ok(Inspected::End { at, unsynced_bytes, unborn_segment, .. }) => {
                    findings.report.log_end = at;
                    findings.report.unsynced_bytes = unsynced_bytes;
                    findings.report.unborn_segment = unborn_segment;
                }
                Err(error) => return self.stop(findings, error),
            }
        }
        match &self.held {
            Some(held) if held.position > findings.report.log_end => {
                let lost = LogError::Lost { end: findings.report.log_end, synced: held.position };
                self.stop(findings, lost)
            }
            _ => Ok(()),
        }
    }

    /// Handles a log that cannot be read further. Nothing after this point can be compared.
    fn stop(&mut self, findings: &mut Findings, error: LogError) -> Result<(), VerifyError> {
        if let LogError::Io { file, source, .. } = error {
            return Err(VerifyError::Unreadable { path: Path::new(LOG).join(file), source });
        }
        findings.add("log", error);
        self.upon_nothing = None;
        self.upon_state = None;
        self.met_state = true;
        Ok(())
    }

    fn segment(&mut self, start: LogPosition, heads: ChainHeads, findings: &mut Findings) {
        findings.report.segments += 1;
        match &self.heads {
            None if heads.applied().is_empty() => {
                findings.report.from_the_beginning = true;
                self.upon_nothing = Some(Replica { records: Memory::default(), frontier: Frontier::default() });
            }
            None => self.check_start(start, &heads, findings),
            Some(counted) if *counted != heads && self.is_boundary(counted, &heads) => {
                self.boundary(start, &heads, findings);
            }
            Some(counted) if *counted != heads => {
                let what = difference(counted, &heads);
                findings.add(start, format!("the segment header does not match the preceding frames: {what}"));
                self.cannot_compare();
            }
            Some(_) => {}
        }
        self.heads = Some(heads);
        self.is_segment_empty = true;
        self.meet_state(start, findings);
    }

    /// Whether a snapshot was merged between two segments.
    fn is_boundary(&self, before: &ChainHeads, after: &ChainHeads) -> bool {
        self.is_segment_empty && after.applied().includes_all(before.applied())
    }

    /// Handles a snapshot gap, after which the chain heads include write sets that are not in the log.
    fn boundary(&mut self, start: LogPosition, heads: &ChainHeads, findings: &mut Findings) {
        findings.report.boundaries += 1;
        findings.report.from_the_beginning = false;
        self.upon_nothing = None;
        let crosses = |held: &Checkpoint| held.position < start && held.frontier.heads != *heads;
        if let Some(held) = self.held.as_ref().filter(|held| crosses(held)) {
            let (at, remedy) = (held.position, "run `polyarch repair`");
            findings.add(
                "state",
                format!("it is at {at} and is missing the snapshot that was merged at {start}; {remedy}"),
            );
            self.upon_state = None;
        }
    }

    /// A log whose beginning was removed must begin before the state store's position.
    fn check_start(&mut self, start: LogPosition, heads: &ChainHeads, findings: &mut Findings) {
        let reaches = self.held.as_ref().is_none_or(|held| held.frontier.heads.applied().includes_all(heads.applied()));
        if !reaches {
            findings.add(start, "the log starts after the state store's position; the write sets in between are lost");
            self.upon_state = None;
        }
    }

    fn meet_state(&mut self, at: LogPosition, findings: &mut Findings) {
        let (Some(held), Some(heads)) = (&self.held, &self.heads) else {
            return;
        };
        if at != held.position {
            return;
        }
        self.met_state = true;
        let logged = match &held.provenance {
            Provenance::Joined(logged) => {
                // The snapshot gap comes next, or a crash occurred before it was written.
                self.upon_nothing = None;
                findings.report.from_the_beginning = false;
                logged
            }
            Provenance::Log | Provenance::Joining => &held.frontier.heads,
        };
        if logged != heads {
            let what = format!("at {at} it does not match the log: {}", difference(heads, logged));
            findings.add("state", what);
        }
    }

    fn frame(&mut self, end: LogPosition, bytes: &Bytes, findings: &mut Findings) {
        findings.report.write_sets += 1;
        findings.report.log_end = end;
        self.is_segment_empty = false;
        let write_set = match WriteSet::decode(bytes) {
            Ok(write_set) => write_set,
            Err(error) => return self.skip_write_set(end, findings, error),
        };
        let heads = self.heads.get_or_insert_default();
        let applied = heads.applied().seq(write_set.dot.origin);
        if write_set.dot.seq != applied + 1 {
            let what = format!("{} comes after seq {applied} of its origin", write_set.dot);
            return self.skip_write_set(end, findings, what);
        }
        heads.extend(write_set.dot, bytes);
        self.apply(end, &write_set, bytes, findings);
        self.meet_state(end, findings);
    }

    /// Handles a write set that cannot be applied. The scan continues, but records are no longer compared.
    fn skip_write_set(&mut self, end: LogPosition, findings: &mut Findings, what: impl fmt::Display) {
        findings.add(format!("log, before {end}"), what);
        self.cannot_compare();
    }

    fn cannot_compare(&mut self) {
        self.upon_nothing = None;
        self.upon_state = None;
    }

    fn apply(&mut self, end: LogPosition, write_set: &WriteSet, bytes: &Bytes, findings: &mut Findings) {
        if let Some(replica) = &mut self.upon_nothing {
            let write_set = with_fingerprints(write_set);
            let _counted = replica.frontier.apply(&mut replica.records, &write_set, bytes).expect("memory can be read");
        }
        let Some(replica) = &mut self.upon_state else { return };
        if self.held.as_ref().is_some_and(|held| end <= held.position) {
            return;
        }
        let is_next = replica.frontier.heads.applied().seq(write_set.dot.origin) + 1 == write_set.dot.seq;
        let failed = match is_next {
            true => replica.frontier.apply(&mut replica.records, write_set, bytes).err().map(|error| error.to_string()),
            false => Some(format!("{} does not follow the state store's history", write_set.dot)),
        };
        if let Some(what) = failed {
            findings.add_unless(HostFault::in_message(&what), format!("log, before {end}"), what);
            self.upon_state = None;
        }
    }

    /// Compares the results of the two replays.
    pub(super) fn compare(mut self, findings: &mut Findings) {
        if !self.met_state {
            let position = self.held.map(|held| held.position).unwrap_or_default();
            findings.add("state", format!("it is at {position}, which is not the end of a write set in the log"));
            return;
        }
        let Some(upon_state) = &mut self.upon_state else { return };
        upon_state.records.publish();
        findings.report.frontier = Some(upon_state.frontier.clone());
        if let Some(upon_nothing) = &self.upon_nothing {
            compare_replicas(upon_nothing, upon_state, findings);
        }
    }
}

fn compare_replicas<S: StateStore>(
    whole: &Replica<Memory>,
    upon_state: &Replica<StagedRecords<S>>,
    findings: &mut Findings,
) {
    let applied = whole.frontier.heads.applied();
    if whole.frontier.heads != upon_state.frontier.heads {
        findings.add("state", difference(&whole.frontier.heads, &upon_state.frontier.heads));
    }
    let (problems_before, mut digest) = (findings.count(), Digest::default());
    let published = upon_state.records.published();
    let mut expected =
        whole.records.0.iter().filter(|(_, record)| !without_obsolete_absorb(record, applied).is_empty()).peekable();
    for entry in paged(ScanRange::everything(), |rest| published.scan(rest, ScanBudget::PAGE)) {
        let (key, record) = match entry {
            Ok((key, record)) => (key, without_obsolete_absorb(&record, applied)),
            Err(error) => return findings.add_state_error("state", &error),
        };
        if record.is_empty() {
            continue;
        }
        for field in record.fields() {
            field.siblings().iter().for_each(|sibling| digest.add(&key, field.path(), sibling));
        }
        while let Some((missing, _)) = expected.next_if(|(expected, _)| **expected < key) {
            findings.add(format!("state, {missing:?}"), "the record is missing");
        }
        match expected.next_if(|(expected, _)| **expected == key) {
            None => findings.add(format!("state, {key:?}"), "the record is not in the log"),
            Some((_, other)) if !is_fingerprint_of(&without_obsolete_absorb(other, applied), &record) => {
                findings.add(format!("state, {key:?}"), "the record does not match the log");
            }
            Some(_) => {}
        }
    }
    expected.for_each(|(missing, _)| findings.add(format!("state, {missing:?}"), "the record is missing"));
    // If all records match the log, their digest is that of the whole log.
    if findings.count() == problems_before && digest != upon_state.frontier.digest {
        findings.add("state", "its digest after log replay does not match the digest of the complete log");
    }
}

/// A record without the absorb entries that checkpoints may have removed.
fn without_obsolete_absorb(record: &Record, applied: &AppliedSet) -> Record {
    let mut record = record.clone();
    record.drop_void_absorb(applied);
    record
}

fn difference(expected: &ChainHeads, found: &ChainHeads) -> String {
    let origins = expected.iter().chain(found.iter()).map(|(origin, _)| origin);
    let differing = origins.filter(|origin| expected.head(*origin) != found.head(*origin));
    let mut texts: Vec<String> = differing
        .map(|origin| {
            let (expected, found) = (expected.head(origin), found.head(origin));
            format!(
                "{origin} should be at seq {} ({}) but is at seq {} ({})",
                expected.seq, expected.hash, found.seq, found.hash
            )
        })
        .collect();
    texts.dedup();
    texts.join(", ")
}
