//! Measures checkpoints, reads and opening in each backend of the state store.
//!
//! `cargo run --release -p polyarch-store -F benchmarks --example state_bench [RECORDS [DIRECTORY]]`: 1,000,000 records by default,
//! with values of 100 B. The directory must be on the disk to measure. The default is the system's temporary directory.
//! The backends run one after the other, each in its own process, and each is a column of the table.

use std::error::Error;
use std::fs;
use std::hint::black_box;
use std::io::{self, BufWriter, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldChange, FieldPath, Hlc, Origin, Record};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_store::state::{
    BatchEntry, Checkpoint, ScanBudget, ScanRange, StateBackend, StateConfig, StateDirectory, StateError, StateOpener,
    StateStore,
};

const BACKENDS: [StateBackend; 2] = [StateBackend::Sled, StateBackend::Fjall];
/// Records in a batch of the initial load: about a default checkpoint of records of this size.
const BATCH: u64 = 100_000;
const VALUE_BYTES: usize = 100;
const GETS: u64 = 200_000;
const RANGES: u64 = 2_000;
const RANGE_RECORDS: usize = 100;
const CHECKPOINTS: u64 = 20;
const CHANGED: u64 = 10_000;
/// Values in the file that measures the minimum cost of a read, regardless of the number of records.
const FILE_VALUES: u64 = 10_000_000;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let records = arguments.first().map_or(Ok(1_000_000), |records| records.parse())?;
    if let [_, directory, name] = &arguments[..] {
        let backend = BACKENDS.into_iter().find(|backend| backend.to_string() == *name);
        return measure(records, directory.as_ref(), backend.ok_or("no such backend")?);
    }
    let directory = arguments.get(1).map_or_else(tempfile::tempdir, tempfile::tempdir_in)?;
    let [sled, fjall] = BACKENDS.map(|backend| figures(records, directory.path(), backend));
    println!("| {records} records: each, and the CPU time of all | sled | fjall |");
    println!("|---|---:|---:|");
    for ((what, sled), (_, fjall)) in sled?.iter().zip(&fjall?) {
        println!("| {what} | {sled} | {fjall} |");
    }
    let micros = least_read_micros(directory.path())?;
    println!("\nThe least that a read of one of {FILE_VALUES} values in a file costs: {micros:.1} µs");
    Ok(())
}

/// The time of one call that reads a value from a known offset of a file that is in the page cache and holds only
/// values.
fn least_read_micros(directory: &Path) -> io::Result<f64> {
    let mut file = tempfile::tempfile_in(directory)?;
    io::copy(
        &mut io::repeat(1).take(FILE_VALUES * VALUE_BYTES as u64),
        &mut BufWriter::with_capacity(1 << 20, &mut file),
    )?;
    file.sync_data()?;
    let (start, mut value) = (Instant::now(), [0; VALUE_BYTES]);
    for number in 0..GETS {
        file.read_exact_at(&mut value, scattered(number, FILE_VALUES) * VALUE_BYTES as u64)?;
    }
    Ok(start.elapsed().as_secs_f64() * 1e6 / GETS as f64)
}

/// The output of the process that measures one backend, as pairs of name and result.
fn figures(records: u64, directory: &Path, backend: StateBackend) -> Outcome<Vec<(String, String)>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(records.to_string()).arg(directory).arg(backend.to_string());
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{backend} failed: {}", output.status).into());
    }
    let lines = String::from_utf8(output.stdout)?;
    let parted = lines.lines().filter_map(|line| line.split_once('\t'));
    Ok(parted.map(|(what, figure)| (what.to_owned(), figure.to_owned())).collect())
}

fn measure(records: u64, directory: &Path, backend: StateBackend) -> Outcome<()> {
    let directory = directory.join(backend.to_string());
    fs::create_dir(&directory)?;
    let config = StateConfig { backend: Some(backend), ..StateConfig::default() };
    let mut opener = StateDirectory::on_disk(&directory, config);
    let state = opener.open()?;
    timed("load, a record", records, || load(&state, records))?;
    println!("on disk after the load\t{} MB", disk_bytes(&directory)? / 1_000_000);
    timed("random get", GETS, || {
        (0..GETS)
            .try_for_each(|number| state.get(&key(scattered(number, records))).map(|record| drop(black_box(record))))
    })?;
    timed("range of 100 records", RANGES, || {
        (0..RANGES).try_for_each(|number| {
            let range = ScanRange::everything().from(key(scattered(number, records)));
            state.scan(&range, ScanBudget::records(RANGE_RECORDS)).map(|found| drop(black_box(found)))
        })
    })?;
    timed("checkpoint of 10,000 changed keys", CHECKPOINTS, || {
        (0..CHECKPOINTS).try_for_each(|round| {
            let numbers = (round * CHANGED..(round + 1) * CHANGED).map(|number| scattered(number, records));
            write(&state, numbers, round + 2)
        })
    })?;
    println!("memory\t{} MB", proc_number("/proc/self/status", "VmRSS:")? / 1_000);
    drop(state);
    let state = timed("reopen", 1, || opener.open())?;
    println!("on disk at the end\t{} MB", disk_bytes(&directory)? / 1_000_000);
    println!("written in all\t{} MB", proc_number("/proc/self/io", "write_bytes:")? / 1_000_000);
    println!("CPU in all\t{:.1} s", cpu_seconds()?);
    assert!(state.get(&key(records - 1))?.is_some(), "{backend} has the last record");
    Ok(())
}

/// Runs `count` operations, and prints the time per operation and the total CPU time.
fn timed<T>(what: &str, count: u64, work: impl FnOnce() -> Result<T, StateError>) -> Outcome<T> {
    let (start, cpu) = (Instant::now(), cpu_seconds()?);
    let done = work()?;
    let (micros, cpu) = (start.elapsed().as_secs_f64() * 1e6 / count as f64, cpu_seconds()? - cpu);
    match micros < 1_000.0 {
        true => println!("{what}\t{micros:.1} µs, {cpu:.2} s"),
        false => println!("{what}\t{:.1} ms, {cpu:.2} s", micros / 1_000.0),
    }
    Ok(done)
}

/// Writes all records, each batch spread over all keys.
fn load(state: &impl StateStore, records: u64) -> Result<(), StateError> {
    (0..records).step_by(BATCH as usize).try_for_each(|first| write(state, first..records.min(first + BATCH), 1))
}

/// One checkpoint: a sorted batch, and its flush.
fn write(state: &impl StateStore, numbers: impl Iterator<Item = u64>, round: u64) -> Result<(), StateError> {
    let mut batch: Vec<BatchEntry> = numbers.map(|number| (key(number), Some(record(number, round).into()))).collect();
    batch.sort_by(|one, two| one.0.cmp(&two.0));
    batch.dedup_by(|one, two| one.0 == two.0);
    state.apply_sorted(batch, &Checkpoint::default())?;
    state.flush()
}

/// Record numbers in an order that no cache can exploit.
fn scattered(number: u64, records: u64) -> u64 {
    mixed(number) % records
}

/// Steele et al., *Fast splittable pseudorandom number generators*, 2014.
fn mixed(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// The keys of consecutive numbers are far apart.
fn key(number: u64) -> RecordKey {
    let keyspace = KeyspaceId { dot: Dot::new(Origin::new(1, 1), 1), index: 0 };
    RecordKey::new(keyspace, format!("{:016x}", mixed(number)).as_bytes())
}

fn record(number: u64, round: u64) -> Arc<Record> {
    // Pseudorandom digits, which compress to about half.
    let mut value: String = (0..7).map(|part| format!("{:016x}", mixed((number * 32 + round) * 8 + part))).collect();
    value.truncate(VALUE_BYTES);
    let value = Bytes::from(value);
    let change = FieldChange { path: &FieldPath::opaque(), supersedes: &[], put: Some(&value) };
    let mut record = Record::default();
    let _ = record.apply(Dot::new(Origin::new(1, 1), number + 1), Hlc::new(round, 0), &change, &Default::default());
    Arc::new(record)
}

/// The disk space that a directory uses, excluding holes in files.
fn disk_bytes(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let (path, metadata) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
        bytes += if metadata.is_dir() { disk_bytes(&path)? } else { metadata.blocks() * 512 };
    }
    Ok(bytes)
}

/// The value of a field in one of this process's files in `/proc`.
fn proc_number(file: &str, name: &str) -> Outcome<u64> {
    let text = fs::read_to_string(file)?;
    let line = text.lines().find_map(|line| line.strip_prefix(name)).ok_or("the system does not say")?;
    Ok(line.split_whitespace().next().unwrap_or_default().parse()?)
}

/// User and system time of this process.
fn cpu_seconds() -> Outcome<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(ticks as f64 / 100.0)
}
