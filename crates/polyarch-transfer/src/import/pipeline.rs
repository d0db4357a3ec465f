//! The flow of an import: a thread that reads the file, and the writes in flight.

use std::collections::HashSet;
use std::io::BufRead;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use polyarch_client::KeyspaceKind;
use polyarch_client::redis::DatabaseId;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::Progress;
use super::edited::EditedRow;
use super::repeats::{EarlierRecords, KEYS_REMEMBERED_MAX, Repeated};
use super::shape::{Shaped, exceeds_default_limits, shape};
use super::summary::Summary;
use super::target::{ELEMENTS_PER_WRITE, Outcome, Target};
use crate::database::Deadline;
use crate::database::lines::{JoinedKey, Joiner};
use crate::deadlines;
use crate::error::{InputError, TransferError};
use crate::formats::mongodb::Unwrapper;
use crate::formats::source::{Cells, Sink};
use crate::formats::{self, ReadOptions};
use crate::json::input::{Entry, InputRecord};
use crate::json::redis::RedisPage;
use crate::sheet::base::{Base, Origin};
use crate::text::{self, Charset, quoted};

const IN_FLIGHT_MAX: usize = 512;
const READ_AHEAD_RECORDS: usize = 256;
/// The memory for records that are queued or in flight.
const BUFFER_BYTES: usize = 32 << 20;
/// The memory that a value takes in addition to its bytes.
const VALUE_OVERHEAD_BYTES: usize = 128;

/// The output of the reading thread.
pub(super) enum Message {
    /// A record, and the number of its siblings that the keyspace cannot store.
    Record {
        job: Job,
        dropped: u64,
    },
    /// The number of values of a record whose deadline has passed.
    Expired {
        values: u64,
        line: u64,
        key: Bytes,
    },
    Note(String),
    Failed(TransferError),
    End,
}

/// A record on its way to the node. Consecutive elements of a set share one job.
pub(super) struct Job {
    record: InputRecord,
    /// The content of a Redis key, whose record has no values.
    redis: Option<Box<JoinedKey>>,
    row: Row,
    first_line: u64,
    last_line: u64,
    memory: OwnedSemaphorePermit,
}

/// The relation of a record to an export of the keyspace.
enum Row {
    Other,
    /// The user has added it to an exported table, or has separated it from its cell `~base`.
    Added,
    Exported(Box<EditedRow>),
}

/// Reads the file on its own thread, so that a slow input does not delay the writes in flight.
pub(super) fn read_ahead(
    input: impl BufRead + Send + 'static,
    name: String,
    mut options: ReadOptions,
    target: &Target,
) -> mpsc::Receiver<Message> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_RECORDS);
    options.typing.declarations = (target.kind == KeyspaceKind::Doc).then(|| target.declarations.clone());
    let mut queue = Queue {
        documents: Unwrapper::new(options.typing.clone()),
        sender,
        kind: target.kind,
        origin: target.origin,
        writes_edits: !target.replaces && !target.merges,
        has_exported_rows: false,
        needs_all_keys: target.present.is_some(),
        database: target.database,
        joiner: Joiner::default(),
        memory: Arc::new(Semaphore::new(BUFFER_BYTES)),
        runtime: Handle::current(),
    };
    // Not `spawn_blocking`: at its shutdown the runtime would wait for a read that may never return.
    std::thread::spawn(move || {
        let notes = queue.sender.clone();
        let report = Box::new(move |note| drop(notes.blocking_send(Message::Note(note))));
        let charset = options.encoding.map_or(Charset::UnicodeOrWestern(report), Charset::Named);
        let read = match text::open(input, charset) {
            Ok(text) => formats::read(text, &options, &mut queue)
                .and_then(|()| queue.joiner.check_is_finished())
                .map_err(|error| error.in_file(&name)),
            Err(error) => Err(TransferError::Local(format!("{name}: {error}"))),
        };
        // Sending fails if the import has already stopped.
        let _ = queue.sender.blocking_send(read.map_or_else(Message::Failed, |()| Message::End));
    });
    receiver
}

struct Queue {
    documents: Unwrapper,
    sender: mpsc::Sender<Message>,
    kind: KeyspaceKind,
    origin: Option<Origin>,
    writes_edits: bool,
    has_exported_rows: bool,
    needs_all_keys: bool,
    database: Option<DatabaseId>,
    joiner: Joiner,
    memory: Arc<Semaphore>,
    runtime: Handle,
}

impl Queue {
    fn send_record(&mut self, line: u64, mut entry: Entry, row: Row) -> Result<(), InputError> {
        self.joiner.check_is_finished()?;
        if let Entry::Siblings(InputRecord { key, values, .. }) = &mut entry {
            let expired = values.extract_if(.., |value| value.deadline_ms.is_some_and(has_passed)).count() as u64;
            if expired > 0 {
                self.send(line, Message::Expired { values: expired, line, key: key.clone() })?;
            }
            if values.is_empty() {
                return Ok(());
            }
        }
        let is_plain = matches!(entry, Entry::Plain { .. });
        let Shaped { mut record, dropped } = shape(entry, self.kind).map_err(|cause| InputError::new(line, cause))?;
        // A value that nobody has edited need not fit its type.
        let typed =
            if matches!(row, Row::Exported(_)) { Ok(None) } else { self.documents.apply(&mut record, is_plain) };
        if let Some(message) =
            typed.map_err(|cause| InputError::new(line, format_args!("key {}: {cause}", quoted(&record.key))))?
        {
            self.note(message);
        }
        let value_bytes: usize = record.values.iter().map(|value| value.value.len() + VALUE_OVERHEAD_BYTES).sum();
        let context_bytes = record.context.as_ref().map_or(0, |context| context.as_bytes().len());
        let row_bytes =
            if let Row::Exported(row) = &row { value_bytes + row.cells.len() * VALUE_OVERHEAD_BYTES } else { 0 };
        let memory = self.reserve(record.key.len() + value_bytes + context_bytes + row_bytes);
        let job = Job { record, redis: None, row, first_line: line, last_line: line, memory };
        self.send(line, Message::Record { job, dropped })
    }

    fn send_redis_key(&mut self, line: u64, database: DatabaseId, page: RedisPage) -> Result<(), InputError> {
        let Some(joined) = self.joiner.push(database, line, page)? else { return Ok(()) };
        let key = joined.key.name.clone();
        let first_line = joined.first_line;
        if matches!(joined.key.deadline, Deadline::At(deadline_ms) if has_passed(deadline_ms)) {
            return self.send(line, Message::Expired { values: 1, line: first_line, key });
        }
        let memory = self.reserve(key.len() + joined.elements.memory_bytes());
        let record = InputRecord { key, values: Vec::new(), context: None };
        let job = Job { record, redis: Some(Box::new(joined)), row: Row::Other, first_line, last_line: line, memory };
        self.send(line, Message::Record { job, dropped: 0 })
    }

    /// Waits until the buffer has space.
    fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.memory).acquire_many_owned(bytes.min(BUFFER_BYTES) as u32);
        self.runtime.block_on(permit).expect("the semaphore is never closed")
    }

    fn send(&self, line: u64, message: Message) -> Result<(), InputError> {
        self.sender.blocking_send(message).map_err(|_| InputError::new(line, "the import has stopped"))
    }
}

fn has_passed(deadline_ms: u64) -> bool {
    deadlines::remaining(deadline_ms).is_none()
}

impl Sink for Queue {
    fn needs_all_keys(&self) -> bool {
        self.needs_all_keys
    }

    fn record(&mut self, line: u64, entry: Entry) -> Result<(), InputError> {
        match (entry, self.database) {
            (Entry::Redis(page), Some(database)) => self.send_redis_key(line, database, page),
            (entry, _) => self.send_record(line, entry, Row::Other),
        }
    }

    fn exported_row(&mut self, line: u64, entry: Entry, base: &str, mut cells: Cells) -> Result<(), InputError> {
        let Some(origin) = self.origin.filter(|origin| base.is_empty() || origin.has_written(base)) else {
            return self.record(line, entry);
        };
        if !self.writes_edits {
            if !base.is_empty() && !std::mem::replace(&mut self.has_exported_rows, true) {
                self.note("without --replace and --merge, only the edited cells of this export are written".to_owned());
            }
            return self.record(line, entry);
        }
        if self.needs_all_keys && !base.is_empty() {
            let error = InputError::new(line, "--prune would also delete the keys that are newer than this export");
            return Err(error.hint("omit --prune, or add --replace to return the keyspace to the file's state"));
        }
        let Some(base) = Base::parse(origin, entry.key(), base) else {
            return self.send_record(line, entry, Row::Added);
        };
        if self.kind != KeyspaceKind::Doc {
            // Such a keyspace stores text.
            for value in cells.iter_mut().filter_map(|(_, value)| value.as_mut()).filter(|value| !value.is_string()) {
                *value = value.to_string().into();
            }
        }
        self.send_record(line, entry, Row::Exported(Box::new(EditedRow { base, cells })))
    }

    fn note(&mut self, message: String) {
        // If the import has stopped, the next record ends this thread.
        let _ = self.sender.blocking_send(Message::Note(message));
    }
}

/// A job whose requests have completed.
struct Done {
    key: Bytes,
    lines: (u64, u64),
    records: u64,
    is_of_export: bool,
    outcome: Result<(Outcome, bool), TransferError>,
}

/// The writes of a running import.
pub(super) struct Pipeline<'a> {
    target: Arc<Target>,
    file_name: String,
    progress: &'a mut dyn Progress,
    jobs: JoinSet<Done>,
    keys_in_flight: HashSet<Bytes>,
    /// The elements of a set that have not been sent yet.
    gathered: Option<Job>,
    earlier: EarlierRecords,
    summary: Summary,
    /// The failed write that comes first in the file, with its line.
    failed: Option<(u64, TransferError)>,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(mut target: Target, file_name: String, progress: &'a mut dyn Progress) -> Self {
        Self {
            summary: Summary::new(&mut target),
            target: Arc::new(target),
            file_name,
            progress,
            jobs: JoinSet::new(),
            keys_in_flight: HashSet::new(),
            gathered: None,
            earlier: EarlierRecords::default(),
            failed: None,
        }
    }

    /// Starts a write for each record, until the input ends or a write fails.
    pub(super) async fn run(&mut self, messages: &mut mpsc::Receiver<Message>) -> Result<(), TransferError> {
        while self.failed.is_none() {
            if messages.is_empty() {
                self.start_gathered().await;
            }
            let message = tokio::select! {
                message = messages.recv() => message,
                Some(done) = self.jobs.join_next() => {
                    self.complete(done.expect("a job neither panics nor is aborted"));
                    continue;
                }
            };
            match message.expect("the reading thread sends `End` or `Failed` before it exits") {
                Message::Record { job, dropped } => self.accept(job, dropped).await,
                Message::Expired { values, line, key } => {
                    self.note_listed(&key);
                    self.summary.expired.add(values, line, &key);
                }
                Message::Note(message) => self.progress.note(&message),
                Message::Failed(failure) => return Err(failure),
                Message::End => break,
            }
        }
        self.start_gathered().await;
        while self.complete_one().await {}
        Ok(())
    }

    /// Waits for the writes in flight, so that the summary counts them. A failed write takes precedence over `ended`,
    /// because it comes earlier in the file.
    pub(super) async fn finish(mut self, ended: Result<(), TransferError>) -> (Summary, Result<(), TransferError>) {
        self.start_gathered().await;
        while self.complete_one().await {}
        self.summary.add_findings(std::mem::take(&mut self.target.findings()));
        (self.summary, self.failed.map_or(ended, |(_, failure)| Err(failure)))
    }

    fn note_listed(&mut self, key: &[u8]) {
        if let Some(omitted) = &mut self.summary.omitted {
            omitted.remove(key);
        }
    }

    async fn accept(&mut self, job: Job, dropped: u64) {
        let Job { record, first_line: line, .. } = &job;
        self.note_listed(&record.key);
        self.summary.dropped.add(dropped, *line, &record.key);
        if self.target.is_dry_run && job.redis.is_none() && exceeds_default_limits(record, self.target.kind) {
            self.summary.oversized.add(1, *line, &record.key);
        }
        if self.target.kind != KeyspaceKind::Set {
            return self.start(job).await;
        }
        let has_room = |set: &&mut Job| set.record.key == record.key && set.record.values.len() < ELEMENTS_PER_WRITE;
        match self.gathered.as_mut().filter(has_room) {
            Some(set) => {
                set.last_line = job.last_line;
                set.record.values.extend(job.record.values);
                set.memory.merge(job.memory);
            }
            None => {
                self.start_gathered().await;
                self.gathered = Some(job);
            }
        }
    }

    async fn start_gathered(&mut self) {
        if let Some(job) = self.gathered.take() {
            self.start(job).await;
        }
    }

    /// Starts a job once there is capacity and no other job has its key.
    async fn start(&mut self, job: Job) {
        while self.jobs.len() >= IN_FLIGHT_MAX || self.keys_in_flight.contains(&job.record.key) {
            self.complete_one().await;
        }
        if self.failed.is_some() {
            return;
        }
        let ControlFlow::Continue(if_repeated) = self.check_repetition(&job) else { return };
        self.keys_in_flight.insert(job.record.key.clone());
        self.target.has_exported_rows.fetch_or(!matches!(job.row, Row::Other), Ordering::Relaxed);
        let target = Arc::clone(&self.target);
        self.jobs.spawn(async move {
            let Job { record, redis, row, first_line, last_line, memory } = job;
            let outcome = match (redis, &row) {
                (Some(joined), _) => target.import_redis(*joined).await.map(|outcome| (outcome, false)),
                (None, Row::Exported(row)) => {
                    let outcome = target.import_edits(&record.key, row).await;
                    outcome.map(|outcome| (outcome, false)).map_err(TransferError::of_one_key)
                }
                (None, _) => target.import(&record).await.map_err(TransferError::of_one_key),
            };
            let is_of_export = !matches!(row, Row::Other);
            drop(memory);
            let records = if target.kind == KeyspaceKind::Set { record.values.len() as u64 } else { 1 };
            let outcome = outcome.map(|(outcome, is_foreign)| match outcome {
                Outcome::Put | Outcome::Replaced => (if_repeated.unwrap_or(outcome), is_foreign),
                _ => (outcome, is_foreign),
            });
            Done { key: record.key, lines: (first_line, last_line), records, is_of_export, outcome }
        });
    }

    /// Breaks if an earlier record with the same key rules this one out. Otherwise returns the outcome that follows from
    /// the earlier record, which the node does not show to a dry run or to `--replace`.
    fn check_repetition(&mut self, job: &Job) -> ControlFlow<(), Option<Outcome>> {
        let Job { record, redis, first_line: line, .. } = job;
        let Target { kind, replaces, repeated, .. } = *self.target;
        // Exported records merge as concurrent writes.
        let is_merged = record.context.is_some() && !replaces && repeated.is_none();
        let is_rejected = || !matches!(job.row, Row::Exported(_)) && self.target.missing_member(record).is_some();
        if kind == KeyspaceKind::Set || redis.is_some() || is_merged || is_rejected() {
            return ControlFlow::Continue(None);
        }
        if self.earlier.clear_if_full() {
            self.progress
                .note(&format!("line {line}: the check for repeated keys starts again after {KEYS_REMEMBERED_MAX}"));
        }
        match (self.earlier.has_equal(record, repeated == Some(Repeated::Last)), repeated) {
            (None, _) => ControlFlow::Continue(None),
            (Some(true), _) => ControlFlow::Continue(Some(if replaces { Outcome::Put } else { Outcome::Unchanged })),
            (Some(false), Some(choice)) => {
                self.summary.repeated.add(1, *line, &record.key);
                if choice == Repeated::Last {
                    ControlFlow::Continue(Some(Outcome::Put))
                } else {
                    ControlFlow::Break(())
                }
            }
            (Some(false), None) => {
                let error = TransferError::local("an earlier record has the same key and another value")
                    .hint("repeat --key-field for a key of several columns, or choose a record with --repeated");
                self.failed = Some((*line, self.failure(error, &record.key, (*line, *line))));
                ControlFlow::Break(())
            }
        }
    }

    /// Waits for one job; `false` if none is in flight.
    async fn complete_one(&mut self) -> bool {
        let Some(done) = self.jobs.join_next().await else { return false };
        self.complete(done.expect("a job neither panics nor is aborted"));
        true
    }

    fn complete(&mut self, Done { key, lines, records, is_of_export, outcome }: Done) {
        self.keys_in_flight.remove(&key);
        match outcome {
            Ok((outcome, is_foreign)) => {
                let remark = match &outcome {
                    Outcome::Skipped if self.target.merges => Some("keeps another value".to_owned()),
                    Outcome::Skipped if is_of_export => {
                        Some("is skipped: it has another value, and the row's cell ~base is not its own".to_owned())
                    }
                    Outcome::Conflict(cause) => Some(format!("is skipped: {cause}")),
                    _ => None,
                };
                self.summary.has_exported_rows |= is_of_export;
                if let Some(remark) = remark {
                    self.summary.has_skipped_edits |= is_of_export;
                    self.progress.note(&format!("key {} (line {}) {remark}", quoted(&key), lines.0));
                }
                self.summary.count(&outcome, records, lines.0, &key);
                self.summary.invalid_contexts.add(u64::from(is_foreign), lines.0, &key);
            }
            Err(_) if self.failed.as_ref().is_some_and(|(line, _)| *line <= lines.0) => {}
            Err(error) => self.failed = Some((lines.0, self.failure(error, &key, lines))),
        }
        self.progress.set_count(self.summary.records, self.summary.noun());
    }

    fn failure(&self, error: TransferError, key: &[u8], (first, last): (u64, u64)) -> TransferError {
        let lines = if first == last { format!("line {first}") } else { format!("lines {first} to {last}") };
        error.at(format_args!("{}, {lines}: key {}", self.file_name, quoted(key)))
    }
}
