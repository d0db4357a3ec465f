//! A process is killed while it writes to a state store. It must leave one complete batch, no older than the last that
//! it flushed.

use std::env;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Record};
use polyarch_model::storage::LogPosition;
use polyarch_store::state::{
    BatchRecord, Checkpoint, DiskState, StateBackend, StateConfig, StateDirectory, StateOpener, StateStore,
    for_each_record,
};

use crate::state_damage::BACKENDS;
use crate::support::{key, origin};

const KILLS: u64 = 6;
/// More than any backend writes in one part.
const RECORDS: u32 = 1_000;
/// The environment variables that pass the directory and the backend to the writer process.
const DIRECTORY: &str = "POLYARCH_KILLED_STATE";
const BACKEND: &str = "POLYARCH_KILLED_BACKEND";
const FLUSHED: &str = "flushed ";

#[test]
fn a_killed_writer_leaves_one_complete_batch() {
    for backend in BACKENDS {
        let dir = tempfile::tempdir().unwrap();
        let mut last = 0;
        for kill in 0..KILLS {
            let flushed = write_and_kill(dir.path(), backend, 1 + kill % 3);
            let found = whole_batch(&open(dir.path(), backend));
            assert!(found >= flushed && flushed > last, "{backend}: {found} is there, {flushed} was flushed");
            last = found;
        }
    }
}

/// Kills a running writer after this many batches, and returns the last batch that it had flushed.
fn write_and_kill(dir: &Path, backend: StateBackend, batches: u64) -> u64 {
    let mut writer = Command::new(env::current_exe().unwrap())
        .args(["state_kills::writes_until_it_is_killed", "--exact", "--ignored", "--nocapture"])
        .env(DIRECTORY, dir)
        .env(BACKEND, backend.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(writer.stdout.take().unwrap()).lines();
    // Each line is one write to the pipe, so none is truncated. The test's name can precede the first line.
    let mut flushed = lines.map_while(Result::ok).filter_map(|line| line.split_once(FLUSHED)?.1.parse::<u64>().ok());
    let awaited = flushed.by_ref().take(batches as usize).last();
    writer.kill().unwrap();
    writer.wait().unwrap();
    flushed.last().or(awaited).expect("it writes until it is killed")
}

/// The batch of which a state store holds all records and the metadata.
fn whole_batch(state: &DiskState) -> u64 {
    let batch = state.checkpoint().unwrap().expect("one was flushed").position.offset;
    let expected = record(batch);
    let mut records = 0;
    for_each_record(state, |key, record| {
        records += 1;
        assert_eq!(*record, expected, "{key:?} is of another batch than the metadata");
    })
    .unwrap();
    assert_eq!(records, RECORDS);
    batch
}

/// Not a test by itself: the process that the test above kills.
#[test]
#[ignore = "is run, and killed, by a_killed_writer_leaves_one_complete_batch"]
fn writes_until_it_is_killed() {
    let (Ok(dir), Ok(backend)) = (env::var(DIRECTORY), env::var(BACKEND)) else { return };
    let backend = BACKENDS.into_iter().find(|known| known.to_string() == backend).unwrap();
    let state = open(dir.as_ref(), backend);
    let held = state.checkpoint().unwrap().map_or(0, |held| held.position.offset);
    // If the parent stops reading, the failed print ends the process.
    for batch in held + 1..u64::MAX {
        let written = Some(BatchRecord::from(Arc::new(record(batch))));
        let position = LogPosition { segment: 1, offset: batch };
        let entries = (0..RECORDS).map(|number| (key(number), written.clone())).collect();
        state.apply_sorted(entries, &Checkpoint { position, ..Checkpoint::default() }).unwrap();
        state.flush().unwrap();
        println!("{FLUSHED}{batch}");
    }
}

fn open(dir: &Path, backend: StateBackend) -> DiskState {
    let config = StateConfig { backend: Some(backend), ..StateConfig::default() };
    StateDirectory::on_disk(dir, config).open().unwrap()
}

fn record(batch: u64) -> Record {
    let value = Bytes::from(format!("a value of batch {batch}"));
    let change = FieldChange { path: &FieldPath::opaque(), supersedes: &[], put: Some(&value) };
    let mut record = Record::default();
    let _ = record.apply(Dot::new(origin(0), batch), Hlc::new(batch, 0), &change, &Default::default());
    record
}
