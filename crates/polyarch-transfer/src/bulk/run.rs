//! Reads the selected keys page by page, and writes each on the condition that it is as it was read.
//!
//! Bulk changes need no support in the nodes. Each write has up to 100 documents, each with a local condition on its
//! read. It has no context, so that numbers are overwritten. Its idempotency key has the id of the run, which an undo
//! finds in the receipt.
//!
//! The idempotency key of a write that moves a sum or an array names no home, so one member checks all those
//! conditions. Removing the old path resets exactly the totals that were moved, and later changes remain there without
//! a base.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all, try_join_all};
use polyarch_client::{
    Action, Edit, Error, Filter, Find, Record, Refusal, RefusalKind, SealedContext, Session, Supersede,
};
use polyarch_crdt::document;
use polyarch_crdt::query::{self, Evaluation};

use super::omitted::Omitted;
use super::places::overlap;
use super::preview::{Preview, described};
use super::rename::{Obstacle, only_additions};
use super::run_id::{RunId, RunMarks};
use super::update::{Update, conflict_cause};
use crate::error::TransferError;
use crate::text::quoted;

const KEYS_PER_WRITE: usize = 100;
const ATTEMPTS_MAX: u32 = 12;
/// It grows with each attempt, because the deciding member can have a write that has not reached the node.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// What a run does to its keys.
#[derive(Debug)]
#[non_exhaustive]
pub enum Task {
    /// Changes the matching documents.
    Update(Box<Update>),
    /// Deletes the matching documents.
    Delete,
    /// Deletes these keys.
    Prune(Omitted),
}

/// What has happened to a key, or would in a dry run.
#[derive(Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// It was written.
    Changed,
    /// It needs no write, or no longer matches.
    Unchanged,
    /// It was left alone, for this reason.
    Skipped(String),
}

/// Receives the outcome of each key. Its error ends the run.
type Report<'a> = &'a dyn Fn(&[u8], Outcome) -> Result<(), TransferError>;

/// One change of many keys.
#[non_exhaustive]
pub struct Run {
    /// It reads and writes.
    pub session: Session,
    /// The keyspace's name or id.
    pub keyspace: String,
    /// The change.
    pub task: Task,
    /// The mark of its writes.
    pub id: RunId,
    /// The conditions on documents.
    pub filter: Filter,
    /// The paths that the conditions read. An update skips a document with a conflict there.
    pub condition_paths: Vec<String>,
    /// The prefix of the documents' keys.
    pub prefix: Bytes,
    /// Whether each key needs its own write, because an undo reverts a certified write completely or not at all.
    pub is_certified: bool,
    /// The conditions as the node reads them. A document that they select by comparing unlike values is skipped, unless
    /// that is allowed.
    pub checked: query::Filter,
    /// Whether such a document changes too.
    pub allows_unlike: Cell<bool>,
    /// The idempotency keys of its writes.
    pub marks: RunMarks,
    findings: RefCell<Findings>,
}

/// What the passes of a run have seen, for the person who confirms it.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Findings {
    /// The number of documents that were selected by comparing unlike values.
    pub unlike: u64,
    /// The first of them, with its value.
    pub first_unlike: String,
    preview: Preview,
}

impl Findings {
    /// Some old and new values, one line for each.
    pub fn preview(&self) -> &[String] {
        self.preview.lines()
    }
}

struct Write {
    key: Bytes,
    action: Action,
    read: SealedContext,
}

impl Run {
    /// A run over all keys.
    pub fn new(session: Session, keyspace: &str, task: Task, id: RunId) -> Self {
        let keyspace = keyspace.to_owned();
        Self {
            session,
            keyspace,
            task,
            id,
            filter: Filter::new(),
            condition_paths: Vec::new(),
            prefix: Bytes::new(),
            is_certified: false,
            checked: query::Filter::default(),
            allows_unlike: Cell::new(false),
            marks: RunMarks::new(id),
            findings: RefCell::default(),
        }
    }

    /// The query of its documents.
    pub fn query(&self) -> Find {
        self.session.find(&self.keyspace, self.filter.clone()).prefix(&self.prefix)
    }

    /// The most keys in one of its writes.
    pub fn keys_per_write(&self) -> usize {
        if self.is_certified { 1 } else { KEYS_PER_WRITE }
    }

    /// Returns what the passes have seen since the last call.
    pub fn take_findings(&self) -> Findings {
        self.findings.take()
    }

    /// The documents of a page that a pass would change, for a caller that writes itself. It reports the others.
    pub async fn select(
        &self,
        records: Vec<(Bytes, Record)>,
        report: Report<'_>,
    ) -> Result<Vec<(Bytes, Record)>, TransferError> {
        let mut selected = Vec::new();
        for (key, record) in records {
            if self.plan(&key, &record, report).await?.is_some() {
                selected.push((key, record));
            }
        }
        Ok(selected)
    }

    /// Makes one pass over the keys.
    pub fn pass<'a>(&'a self, is_dry_run: bool, report: Report<'a>) -> LocalBoxFuture<'a, Result<(), TransferError>> {
        Box::pin(async move {
            let mut query = self.query();
            let mut scan = self.session.scan(&self.keyspace, "");
            loop {
                let page = match self.task {
                    Task::Prune(_) => scan.next_page().await?,
                    _ => query.next_page().await?,
                };
                let Some(page) = page else { return Ok(()) };
                let plans =
                    try_join_all(page.records.iter().map(|(key, record)| self.plan(key, record, report))).await?;
                let writes: Vec<Write> = plans.into_iter().flatten().collect();
                if is_dry_run {
                    writes.iter().try_for_each(|write| report(&write.key, Outcome::Changed))?;
                    continue;
                }
                let chunks = writes.chunks(self.keys_per_write());
                // All writes in flight end before an error is returned, so that they are counted.
                join_all(chunks.map(|chunk| self.write_together(chunk, report)))
                    .await
                    .into_iter()
                    .collect::<Result<(), _>>()?;
            }
        })
    }

    /// Returns the write of a key, or reports why it has none.
    async fn plan(&self, key: &Bytes, record: &Record, report: Report<'_>) -> Result<Option<Write>, TransferError> {
        let action = match &self.task {
            Task::Delete => match record.conflicts().first() {
                Some(conflict) => Err(Outcome::Skipped(conflict_cause(conflict.path.as_str()))),
                None => Ok(Action::Delete),
            },
            Task::Update(update) => self.plan_update(update, key, record).await?,
            Task::Prune(omitted) => match omitted.is_unchanged(key, record) {
                None => return Ok(None),
                Some(true) => Ok(Action::Delete),
                Some(false) => Err(Outcome::Skipped("it was written during the import".to_owned())),
            },
        };
        let read = record.context().cloned().ok_or(Error::Refused(Refusal::NotJoined))?;
        match action.and_then(|action| self.check_comparisons(key, record).map(|()| action)) {
            Ok(action) => {
                self.add_to_preview(key, record);
                Ok(Some(Write { key: key.clone(), action, read }))
            }
            Err(outcome) => report(key, outcome).map(|()| None),
        }
    }

    fn check_comparisons(&self, key: &[u8], record: &Record) -> Result<(), Outcome> {
        let Some(text) = record.values().next().filter(|_| !self.checked.is_empty()) else { return Ok(()) };
        let document = Evaluation::of_value(document::read(text));
        if !self.checked.matches_observed(&document, &mut |_, _, _, _| {}) {
            // Release 0.8 has text that is no time in ranges of times.
            return Err(Outcome::Skipped("the node has selected it, but it does not meet the conditions".to_owned()));
        }
        let Some((path, value)) = self.checked.unlike_match(&document) else { return Ok(()) };
        let found = format!("{} at {}", described(Some(&value)), quoted(path));
        let mut findings = self.findings.borrow_mut();
        findings.unlike += 1;
        if findings.unlike == 1 {
            findings.first_unlike = format!("{}, which has {found}", quoted(key));
        }
        if self.allows_unlike.get() {
            return Ok(());
        }
        Err(Outcome::Skipped(format!("it has {found}, which is unlike the condition's value")))
    }

    fn add_to_preview(&self, key: &[u8], record: &Record) {
        let preview = &mut self.findings.borrow_mut().preview;
        let Some(text) = record.values().next().filter(|_| !preview.is_full()) else { return };
        let old = document::parse(text).unwrap_or_else(|_| String::from_utf8_lossy(text).into());
        match &self.task {
            Task::Update(update) => {
                // A rename that joins sums needs another request, and is not shown.
                if let Ok(new) = update.applied(&old, None) {
                    preview.add(key, Some(&old), Some(&new));
                }
            }
            Task::Delete | Task::Prune(_) => preview.add(key, Some(&old), None),
        }
    }

    async fn plan_update(
        &self,
        update: &Update,
        key: &[u8],
        record: &Record,
    ) -> Result<Result<Action, Outcome>, Error> {
        let before = document::read(record.single_value()?);
        let mut conflicting = record.conflicts().iter().map(|conflict| conflict.path.as_str());
        let disputed = conflicting.find(|path| self.condition_paths.iter().any(|read| overlap(read, path)));
        let mut additions = None;
        loop {
            match update.edits(&before, record.conflicts(), additions.as_deref()) {
                Ok(edits) if edits.is_empty() => return Ok(Err(Outcome::Unchanged)),
                Ok(_) if let Some(path) = disputed => return Ok(Err(Outcome::Skipped(conflict_cause(path)))),
                Ok(edits) => return Ok(Ok(Action::SetFields(edits))),
                Err(Obstacle::Cause(cause)) => return Ok(Err(Outcome::Skipped(cause))),
                // If the explanation is newer than the read, the write's condition fails.
                Err(Obstacle::NeedsExplanation) => {
                    additions = Some(only_additions(&self.session.explain(&self.keyspace, key).await?.fields));
                }
            }
        }
    }

    async fn write_together(&self, writes: &[Write], report: Report<'_>) -> Result<(), TransferError> {
        match self.commit(writes).await {
            Ok(()) => writes.iter().try_for_each(|write| report(&write.key, Outcome::Changed)),
            Err(error) if concerns_keys(&error) => {
                join_all(writes.iter().map(|write| self.write_alone(write, report))).await.into_iter().collect()
            }
            Err(error) => Err(self.explained(error)),
        }
    }

    async fn write_alone(&self, first: &Write, report: Report<'_>) -> Result<(), TransferError> {
        let key = &first.key;
        let mut replanned = None;
        for attempt in 0..ATTEMPTS_MAX {
            match self.commit(std::slice::from_ref(replanned.as_ref().unwrap_or(first))).await {
                Ok(()) => return report(key, Outcome::Changed),
                Err(Error::Refused(refusal)) if refusal.kind() == RefusalKind::ConditionFailed => {}
                Err(error) if concerns_keys(&error) => {
                    return report(key, Outcome::Skipped(TransferError::of_one_key(error).to_string()));
                }
                Err(error) => return Err(self.explained(error)),
            }
            tokio::time::sleep(RETRY_DELAY * attempt).await;
            let Some(record) = self.read_again(key).await? else { return report(key, Outcome::Unchanged) };
            replanned = self.plan(key, &record, report).await?;
            if replanned.is_none() {
                return Ok(());
            }
        }
        report(key, Outcome::Skipped("it changed before each attempt; repeat the command".to_owned()))
    }

    /// `None` if the key no longer matches.
    async fn read_again(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        if matches!(self.task, Task::Prune(_)) {
            return self.session.get(&self.keyspace, key).await;
        }
        let mut query = self.query().start(key).end([key, b"\0"].concat());
        Ok(query.next().await?.map(|(_, record)| record))
    }

    async fn commit(&self, writes: &[Write]) -> Result<(), Error> {
        let mut batch = self.session.batch().local();
        for Write { key, action, read } in writes {
            // With a context, a number would be added to a sum, and so count once for each site that runs the command.
            let edit = Edit {
                keyspace: self.keyspace.clone(),
                key: key.clone(),
                action: action.clone(),
                supersede: Supersede::Held,
            };
            batch = batch.edit(edit).if_unchanged(&self.keyspace, key, read.clone());
        }
        let key = self.marks.issue();
        batch = if self.needs_deciding_member() { batch.idempotency_key(key) } else { batch.first_attempt(key) };
        batch.commit().await.map(drop)
    }

    fn needs_deciding_member(&self) -> bool {
        matches!(&self.task, Task::Update(update) if update.needs_deciding_member())
    }

    fn explained(&self, error: Error) -> TransferError {
        let is_unavailable = error.refusal().is_some_and(|refusal| refusal.kind() == RefusalKind::Unavailable);
        if is_unavailable && self.needs_deciding_member() {
            return TransferError::from(error)
                .hint("one member runs all renames of sums, sets and lists, so that no change counts twice");
        }
        if matches!(error.refusal(), Some(Refusal::Forbidden { .. })) && !matches!(self.task, Task::Prune(_)) {
            return TransferError::from(error).hint("select only keys that you can write, as with --prefix");
        }
        error.into()
    }
}

/// Whether the writes of other keys can still succeed.
fn concerns_keys(error: &Error) -> bool {
    use RefusalKind::{ConditionFailed, Forbidden, Invalid, Misdirected, TooLarge};
    match error.refusal() {
        None | Some(Refusal::Forbidden { .. } | Refusal::HistoryEntry(_) | Refusal::IdempotencyUnavailable(_)) => false,
        Some(Refusal::SeveralOwners { .. } | Refusal::NoOwner { .. } | Refusal::RecordTooLong { .. }) => true,
        Some(refusal) => matches!(refusal.kind(), ConditionFailed | Forbidden | Invalid | Misdirected | TooLarge),
    }
}
