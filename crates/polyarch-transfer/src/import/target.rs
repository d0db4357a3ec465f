//! The keyspace that an import writes to, and the rules for keys that already exist.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use polyarch_client::redis::DatabaseId;
use polyarch_client::{
    Action, Batch, Client, Edit, Error, FieldEdit, FieldPath, KeyspaceKind, Lifetime, Record, Refusal, SealedContext,
    Session, SiblingView, Supersede,
};
use polyarch_crdt::document::{self, Declarations};
use serde_json::Value;

use super::repeats::Repeated;
use crate::bulk::RunMarks;
use crate::bulk::omitted::Omitted;
use crate::bulk::preview::Preview;
use crate::database::lines::JoinedKey;
use crate::error::TransferError;
use crate::json::input::{InputRecord, InputValue};
use crate::sheet::Origin;
use crate::{database, deadlines};

/// The most elements of a set in one write.
pub(super) const ELEMENTS_PER_WRITE: usize = 500;

/// The keyspace that an import writes to.
#[non_exhaustive]
pub struct Target {
    /// A session, so that earlier writes are visible after a failover.
    pub(super) client: Client,
    pub(super) keyspace: String,
    pub(super) kind: KeyspaceKind,
    /// The declarations of a document keyspace.
    pub declarations: Declarations,
    /// The Redis database that the keyspace stores, if any.
    pub database: Option<DatabaseId>,
    /// Whether to overwrite keys that have another value.
    pub replaces: bool,
    /// Whether to add missing fields and members to existing keys. It excludes `replaces`.
    pub merges: bool,
    /// Whether to count the outcomes without writing.
    pub is_dry_run: bool,
    /// The record that counts if the file repeats a key with another value. By default, that is an error.
    pub repeated: Option<Repeated>,
    /// The keys before the import, if the summary is to have those that the file omits.
    pub present: Option<Omitted>,
    /// The keyspace as its exported tables name it. Without `replaces` and `merges`, only their edited cells are written.
    pub origin: Option<Origin>,
    /// The marks of the writes that overwrite values, by which an undo finds them.
    pub marks: Option<RunMarks>,
    /// Whether the file is an edited export, whose added rows get marks too.
    pub(super) has_exported_rows: AtomicBool,
    findings: Mutex<Findings>,
}

/// What the writes have seen in addition to their outcomes.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) preview: Preview,
    /// The rows with a number that a spreadsheet seems to have rounded.
    pub(super) rounded: u64,
    pub(super) first_rounded: Option<String>,
    /// The writes with and without a mark.
    pub(super) marked: u64,
    pub(super) unmarked: u64,
}

/// The result of importing a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Put,
    /// The record was put, and the key had another value.
    Replaced,
    /// The key already has the record's values.
    Unchanged,
    /// The key was written after the record was exported.
    Newer,
    /// The record has no valid context, and the key has another value. Or the key expires before the record.
    Skipped,
    /// The document is missing a required field.
    Rejected,
    /// The exported document contradicts a declaration, and the client cannot restore it.
    Misfit,
    /// An edited row was not written, for this reason.
    Conflict(String),
}

impl Target {
    /// A target without declarations, whose existing keys keep their values. `keyspace` is a name or an id.
    pub fn new(session: &Session, keyspace: &str, kind: KeyspaceKind) -> Self {
        Self {
            client: Client::clone(session),
            keyspace: keyspace.to_owned(),
            kind,
            declarations: Declarations::NONE,
            database: None,
            replaces: false,
            merges: false,
            is_dry_run: false,
            repeated: None,
            present: None,
            origin: None,
            marks: None,
            has_exported_rows: AtomicBool::new(false),
            findings: Mutex::default(),
        }
    }

    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().expect("no holder panics")
    }

    /// A value as an exported table has it.
    pub(super) fn value_of(&self, stored: &[u8]) -> Value {
        if self.kind == KeyspaceKind::Doc { document::read(stored) } else { String::from_utf8_lossy(stored).into() }
    }

    /// A mark is an idempotency key, which a node can reject. The import then goes ahead without it.
    pub(super) async fn commit_marked(&self, fill: &impl Fn(Batch) -> Batch) -> Result<(), Error> {
        if let Some(marks) = &self.marks {
            match fill(self.client.batch()).first_attempt(marks.issue()).commit().await {
                Err(Error::Refused(Refusal::IdempotencyUnavailable(_))) => {}
                written => {
                    // An unknown outcome can be a write too.
                    self.findings().marked += u64::from(!matches!(written, Err(Error::Refused(_))));
                    return written.map(drop);
                }
            }
        }
        fill(self.client.batch()).commit().await?;
        self.findings().unmarked += u64::from(self.marks.is_some());
        Ok(())
    }

    /// Returns the outcome, and whether the node rejected the record's context.
    pub(super) async fn import(&self, record: &InputRecord) -> Result<(Outcome, bool), Error> {
        match self.import_values(record).await? {
            (Outcome::Unchanged, is_context_invalid) if !self.merges && self.expires_before(record).await? => {
                Ok((Outcome::Skipped, is_context_invalid))
            }
            imported => Ok(imported),
        }
    }

    /// Whether the key in the cluster has an earlier deadline than the record states.
    async fn expires_before(&self, record: &InputRecord) -> Result<bool, Error> {
        // Only an export states that a value without a deadline has none.
        let stated = |value: &InputValue| value.deadline_ms.or(value.gtid.map(|_| u64::MAX));
        let Some(stated_ms) = record.values.iter().filter_map(stated).max() else {
            return Ok(false);
        };
        match self.client.ttl(&self.keyspace, &record.key).await {
            Ok(Lifetime::Limited { deadline_ms, .. }) => {
                Ok(deadline_ms.saturating_add(deadlines::TOLERANCE_MS) < stated_ms)
            }
            // Counters and certified keyspaces have no deadlines.
            Ok(_) | Err(Error::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn import_values(&self, record: &InputRecord) -> Result<(Outcome, bool), Error> {
        if self.kind == KeyspaceKind::Set {
            return Ok((self.add(record).await?, false));
        }
        if self.merges {
            return Ok((self.add_missing(record).await?, false));
        }
        if self.missing_member(record).is_some() {
            return Ok((Outcome::Rejected, false));
        }
        if self.replaces && !self.is_dry_run {
            return Ok((self.put(record, record.values.iter(), Supersede::all()).await?, false));
        }
        let current = self.client.get(&self.keyspace, &record.key).await?;
        let siblings = current.as_ref().map(Record::siblings).unwrap_or_default();
        if self.replaces {
            let is_kept = |sibling: &SiblingView| record.values.iter().any(|value| self.is_equal(value, sibling));
            let Some(old) = siblings.iter().find(|sibling| !is_kept(sibling)) else { return Ok((Outcome::Put, false)) };
            let [old, new] = [&old.value, &record.values[0].value].map(|value| self.value_of(value));
            self.findings().preview.add(&record.key, Some(&old), Some(&new));
            return Ok((Outcome::Replaced, false));
        }
        let mut is_context_invalid = false;
        if let Some(context) = &record.context {
            match self.merge(record, context, current.as_ref()).await {
                Err(Error::Refused(Refusal::Context(_))) => is_context_invalid = true,
                // In a certified keyspace a context is a condition.
                Err(Error::Refused(Refusal::Changed { .. } | Refusal::Outdated { .. })) => {}
                merged => return Ok((merged?, false)),
            }
        }
        let has_bytes = |value: &InputValue| siblings.iter().any(|sibling| self.is_equal(value, sibling));
        let outcome = match siblings {
            // A value that is written after the read is concurrent with the record's.
            [] => match self.put(record, record.values.iter(), Supersede::Nothing).await {
                Err(Error::Refused(Refusal::Changed { .. } | Refusal::Outdated { .. })) => Outcome::Skipped,
                outcome => outcome?,
            },
            _ if record.values.iter().all(has_bytes) => Outcome::Unchanged,
            _ => Outcome::Skipped,
        };
        Ok((outcome, is_context_invalid))
    }

    /// A required field that the record's document does not have.
    pub(super) fn missing_member(&self, record: &InputRecord) -> Option<FieldPath> {
        let required = &self.declarations.required;
        if required.is_empty() {
            return None;
        }
        record.values.iter().find_map(|value| {
            let document = document::read(&value.value);
            // An export can have a value that is no object, from before the declaration.
            if value.gtid.is_some() { required.missing("", &document) } else { required.missing_in_document(&document) }
        })
    }

    /// A read returns a declared set in its own order.
    fn is_equal(&self, value: &InputValue, sibling: &SiblingView) -> bool {
        if self.declarations.forms.is_empty() {
            return value.value == sibling.value;
        }
        self.declarations.is_same("", &document::read(&value.value), &document::read(&sibling.value))
    }

    /// Whether the key has an equal value. A document with the exported GTID counts too, because a merge can have changed it.
    fn is_present(&self, value: &InputValue, siblings: &[SiblingView]) -> bool {
        let merged = value.gtid.filter(|_| self.kind == KeyspaceKind::Doc);
        siblings.iter().any(|sibling| Some(sibling.dot) == merged || self.is_equal(value, sibling))
    }

    /// Imports a key from the export of a Redis database.
    pub(super) async fn import_redis(&self, joined: JoinedKey) -> Result<Outcome, TransferError> {
        use database::target::Outcome as Redis;
        let JoinedKey { key, of, elements, .. } = joined;
        let Self { replaces, merges, is_dry_run, .. } = *self;
        let target = database::target::Target { client: self.client.clone(), replaces, merges, is_dry_run };
        match target.import(&key, of, elements).await? {
            Redis::Put if replaces && is_dry_run && target.exists(&key).await? => Ok(Outcome::Replaced),
            Redis::Put => Ok(Outcome::Put),
            Redis::Unchanged => Ok(Outcome::Unchanged),
            Redis::Skipped => Ok(Outcome::Skipped),
            Redis::TooLarge => Err(TransferError::refused("its name, its value or an element is over the size limits")
                .hint("remove the key from the file, or raise the node's limits if they are lowered")),
        }
    }

    async fn add(&self, record: &InputRecord) -> Result<Outcome, Error> {
        for chunk in record.values.chunks(ELEMENTS_PER_WRITE).filter(|_| !self.is_dry_run) {
            self.client.add(&self.keyspace, &record.key, chunk.iter().map(|element| element.value.clone())).await?;
        }
        Ok(Outcome::Put)
    }

    /// Writes the missing values of an exported record. They replace only the values that the export read.
    async fn merge(
        &self,
        record: &InputRecord,
        context: &SealedContext,
        current: Option<&Record>,
    ) -> Result<Outcome, Error> {
        let siblings = current.map(Record::siblings).unwrap_or_default();
        let missing: Vec<&InputValue> =
            record.values.iter().filter(|value| !self.is_present(value, siblings)).collect();
        let is_newer = |sibling: &SiblingView| missing.iter().all(|value| Some(sibling.hlc) > value.hlc);
        let is_edited = |value: &&InputValue| siblings.iter().any(|sibling| Some(sibling.dot) == value.gtid);
        match self.kind {
            _ if missing.is_empty() => Ok(Outcome::Unchanged),
            KeyspaceKind::Doc if siblings.is_empty() => self.recreate(record, context).await,
            // An export does not record which fields are older than the current ones.
            KeyspaceKind::Doc => Ok(Outcome::Newer),
            // The import's write would have the latest timestamp, and win.
            KeyspaceKind::Lww if siblings.iter().any(is_newer) => Ok(Outcome::Newer),
            // The export's context does not name the older value, so each key would get a conflict.
            KeyspaceKind::Lww if let Some(current) = current => {
                self.check_context(record, context).await?;
                self.put(record, missing.into_iter(), current.shown()).await.map(|_| Outcome::Replaced)
            }
            _ if missing.len() == record.values.len() || missing.iter().any(is_edited) => {
                self.put(record, record.values.iter(), Supersede::Shown(context.clone())).await
            }
            // The context would also replace the values that are present.
            _ => self.put(record, missing.into_iter(), Supersede::Nothing).await,
        }
    }

    /// Fails if a context is from another keyspace or cluster. Only a node can open it.
    async fn check_context(&self, record: &InputRecord, context: &SealedContext) -> Result<(), Error> {
        if self.is_dry_run {
            return Ok(());
        }
        match self.client.batch().if_unchanged(&self.keyspace, &record.key, context.clone()).local().commit().await {
            Ok(_) | Err(Error::Refused(Refusal::Changed { .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes all fields of a deleted document, as a rewrite. A put with a context would write only the fields that differ
    /// from it, and add to sums.
    async fn recreate(&self, record: &InputRecord, context: &SealedContext) -> Result<Outcome, Error> {
        if !self.is_dry_run {
            let document = &record.values[0];
            let put = Some(document.value.clone());
            let action = Action::SetFields(vec![FieldEdit { path: FieldPath::from(""), put }]);
            let supersede = Supersede::Shown(context.clone());
            let edit = Edit { keyspace: self.keyspace.clone(), key: record.key.clone(), action, supersede };
            return self.commit(document, |batch| self.with_deadline(batch.edit(edit.clone()), record, document)).await;
        }
        Ok(Outcome::Put)
    }

    /// The first value replaces what `supersede` selects, and the others become its siblings.
    pub(super) async fn put<'a>(
        &self,
        record: &InputRecord,
        values: impl Iterator<Item = &'a InputValue>,
        mut supersede: Supersede,
    ) -> Result<Outcome, Error> {
        if self.is_dry_run {
            return Ok(Outcome::Put);
        }
        for value in values {
            let put =
                |batch: Batch| batch.put_with(&self.keyspace, &record.key, value.value.clone(), supersede.clone());
            if self.commit(value, |batch| self.with_deadline(put(batch), record, value)).await? == Outcome::Misfit {
                return Ok(Outcome::Misfit);
            }
            supersede = Supersede::Nothing;
        }
        Ok(Outcome::Put)
    }

    /// Writes a value. An exported document can be older than a declaration, and concurrent values can exceed the limits of
    /// their key. They are then restored as they were.
    pub(super) async fn commit(&self, value: &InputValue, fill: impl Fn(Batch) -> Batch) -> Result<Outcome, Error> {
        let is_added = self.has_exported_rows.load(Ordering::Relaxed);
        let has_declarations = !self.declarations.types.is_empty() || !self.declarations.is_empty();
        let written = if self.replaces || is_added {
            self.commit_marked(&fill).await
        } else {
            fill(self.client.batch()).commit().await.map(drop)
        };
        let unrestored = match written {
            written if value.gtid.is_none() => return written.map(|()| Outcome::Put),
            Err(Error::Refused(Refusal::Document(_))) if has_declarations => Ok(Outcome::Misfit),
            Err(full @ Error::Refused(Refusal::RecordTooLong { .. } | Refusal::TooManySiblings { .. })) => Err(full),
            written => return written.map(|()| Outcome::Put),
        };
        // The mark of a restore takes the place of the run's.
        self.findings().unmarked += u64::from(self.replaces && self.marks.is_some());
        match fill(self.client.batch()).restoring().commit().await {
            Err(Error::Refused(Refusal::Forbidden { .. })) => unrestored,
            written => written.map(|_| Outcome::Put),
        }
    }

    /// A deadline that has passed since the record was read becomes a time to live of zero.
    pub(super) fn with_deadline(&self, batch: Batch, record: &InputRecord, value: &InputValue) -> Batch {
        let Some(deadline_ms) = value.deadline_ms else { return batch };
        batch.expire(&self.keyspace, &record.key, deadlines::remaining(deadline_ms).unwrap_or_default())
    }
}
