//! The conditions of a commit, checked against the staged state.

use std::borrow::Cow;

use bytes::Bytes;
use polyarch_crdt::register::Register;
use polyarch_crdt::{CausalContext, Dot, FieldPath, Record, counter, document, lww, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::{Check, Condition};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey, elements_prefix};
use polyarch_model::storage::Storage;
use polyarch_redis::Summary;

use super::Editor;

/// The most GTIDs that an error lists.
const DOTS_REPORTED_MAX: usize = 16;

/// The keyspace of a condition.
#[derive(Debug, Clone, Copy)]
pub(in crate::replica::write) struct Subject {
    keyspace: KeyspaceId,
    kind: KeyspaceKind,
}

impl Subject {
    /// The keyspace, if the condition is checked against the summary of a Redis key.
    pub(in crate::replica::write) fn redis_keyspace(self) -> Option<KeyspaceId> {
        (self.kind != KeyspaceKind::Set && self.keyspace.is_redis()).then_some(self.keyspace)
    }
}

impl<S: Storage> Editor<'_, S> {
    /// Checks the key of a condition, and finds its keyspace.
    pub(in crate::replica::write) fn subject(&self, condition: &Condition) -> Result<Subject, Refusal> {
        self.view.check_key(&condition.keyspace, &condition.key)?;
        let (keyspace, definition) = self.view.definition(&condition.keyspace)?;
        Ok(Subject { keyspace, kind: definition.kind })
    }

    /// Returns [`Refusal::Changed`] if the condition does not hold. `summary` is that of its key in a Redis database.
    pub(in crate::replica::write) fn violation(
        &mut self,
        condition: &Condition,
        Subject { keyspace, kind }: Subject,
        summary: Option<Summary>,
    ) -> Result<Option<Refusal>, Refusal> {
        let record_key = RecordKey::new(keyspace, &condition.key);
        let (record, context) = match summary {
            Some(Summary { record, expiry_dots, .. }) => {
                let context = CausalContext::of(&record).with_expiries(&expiry_dots);
                (record, context)
            }
            None if kind == KeyspaceKind::Set => (self.any_element(keyspace, &condition.key)?, CausalContext::empty()),
            None => {
                let stored = self.staged.record(&record_key)?;
                self.as_read(stored, kind, &condition.check)
            }
        };
        if self.holds(condition, kind, &record_key, &record, &context)? || seeded_bug("conditions-ignored") {
            return Ok(None);
        }
        let keyspace = condition.keyspace.clone();
        let key = condition.key.clone();
        Ok(Some(Refusal::Changed { keyspace, key, dots: current_dots(&self.kept(&record_key, &record), kind) }))
    }

    /// The visible part of a record, and its context if a check compares that.
    fn as_read(&self, stored: Record, kind: KeyspaceKind, check: &Check) -> (Record, CausalContext) {
        if !matches!(check, Check::Unchanged(_)) {
            return (self.view.visible_part(stored), CausalContext::empty());
        }
        if kind.of_register().is_some() {
            let context = Register::at(&stored, self.view.state.wall_ms()).context();
            return (self.view.visible_part(stored), context);
        }
        let expiry_dots = stored.expiry_dots();
        let visible = self.view.visible_part(stored);
        let context = CausalContext::of(&visible).with_expiries(&expiry_dots);
        (visible, context)
    }

    /// A record as reads use it: without remnants, and with its sums added up.
    fn kept<'r>(&self, key: &RecordKey, record: &'r Record) -> Cow<'r, Record> {
        self.view.catalog.declarations(key.keyspace()).required.split(record).kept
    }

    fn holds(
        &self,
        condition: &Condition,
        kind: KeyspaceKind,
        record_key: &RecordKey,
        record: &Record,
        current: &CausalContext,
    ) -> Result<bool, Refusal> {
        let siblings = record.siblings(&FieldPath::opaque());
        Ok(match (&condition.check, kind) {
            (Check::Absent, _) => current_dots(&self.kept(record_key, record), kind).is_empty(),
            (Check::Present, _) => !current_dots(&self.kept(record_key, record), kind).is_empty(),
            (Check::Unchanged(context), KeyspaceKind::Lww | KeyspaceKind::Mv | KeyspaceKind::Doc) => {
                let read = self.view.open_context(context, record_key)?;
                read.fields() == current.fields() && read.renewals() == current.renewals()
            }
            (Check::Value(value), KeyspaceKind::Lww) => lww(siblings).is_some_and(|winner| winner.value == *value),
            (Check::Value(value), KeyspaceKind::Mv) => {
                !siblings.is_empty() && siblings.iter().all(|sibling| sibling.value == *value)
            }
            (Check::Value(text), KeyspaceKind::Doc) => {
                // Merge rules run outside the replica, so a document with a conflict has no value here.
                let expected = document::normalized(document::parse(text)?);
                let record = &*self.kept(record_key, record);
                let shown = document::show(record, |_, all| document::latest(all));
                document::conflicting(record).next().is_none()
                    && shown.is_some_and(|shown| document::normalized(shown.value) == expected)
            }
            (Check::Value(text), KeyspaceKind::Counter) => {
                counter::value(record) == Some(super::resolve::number(text)?)
            }
            _ => {
                let keyspace = condition.keyspace.clone();
                let action = "this condition".to_owned();
                return Err(Refusal::WrongKind { keyspace, kind, action });
            }
        })
    }

    /// The record of one element of a set, or an empty record if the set is empty.
    fn any_element(&mut self, keyspace: KeyspaceId, set: &Bytes) -> Result<Record, Refusal> {
        let prefix = elements_prefix(set);
        let mut limit = 1;
        loop {
            let records = self.staged.stored_with_prefix(keyspace, &prefix, limit)?;
            let is_complete = records.len() < limit;
            // Recently removed elements can still have records.
            match records.into_iter().find(|(_, record)| !record.is_deleted()) {
                Some((_, record)) => return Ok(record),
                None if is_complete => return Ok(Record::default()),
                None => limit *= 8,
            }
        }
    }
}

/// The GTIDs of the values that a client would read.
pub(super) fn current_dots(record: &Record, kind: KeyspaceKind) -> Vec<Dot> {
    let mut dots: Vec<Dot> = match kind {
        KeyspaceKind::Counter => counter::shown(record).map(|shown| shown.dot).into_iter().collect(),
        _ => CausalContext::of(record).iter().collect(),
    };
    dots.sort_unstable();
    dots.dedup();
    dots.truncate(DOTS_REPORTED_MAX);
    dots
}
