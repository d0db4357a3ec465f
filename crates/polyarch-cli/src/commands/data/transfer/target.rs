//! The keyspace that an import writes to, and the rules for keys that already exist.

use polyarch_client::{
    Action, Client, Edit, Error, FieldEdit, FieldPath, KeyspaceKind, Record, Refusal, SealedContext, SiblingView,
    Supersede,
};

use crate::json::{ImportRecord, ImportValue};

/// The most elements of a set in one write.
pub(super) const ELEMENTS_PER_WRITE: usize = 500;

pub(super) struct Target {
    /// A session, so that earlier writes are visible after a failover.
    pub(super) client: Client,
    pub(super) keyspace: String,
    pub(super) kind: KeyspaceKind,
    pub(super) replaces: bool,
    pub(super) is_dry_run: bool,
}

/// The result of importing a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Put,
    /// The record was put, and the key had another value.
    Replaced,
    /// The key already has the record's values.
    Unchanged,
    /// The key was written after the record was exported.
    Newer,
    /// The record has no valid context, and the key has another value.
    Skipped,
}

impl Target {
    /// Returns the outcome, and whether the node rejected the record's context.
    pub(super) async fn import(&self, record: &ImportRecord) -> Result<(Outcome, bool), Error> {
        if self.kind == KeyspaceKind::Set {
            return Ok((self.add(record).await?, false));
        }
        if self.replaces && !self.is_dry_run {
            return Ok((self.put(record, record.values.iter(), Supersede::Held).await?, false));
        }
        let current = self.client.get(&self.keyspace, &record.key).await?;
        let siblings = current.as_ref().map(Record::siblings).unwrap_or_default();
        if self.replaces {
            let is_kept = |sibling: &SiblingView| record.values.iter().any(|value| value.value == sibling.value);
            return Ok((if siblings.iter().all(is_kept) { Outcome::Put } else { Outcome::Replaced }, false));
        }
        let mut is_context_invalid = false;
        if let Some(context) = &record.context {
            match self.merge(record, context, siblings).await {
                Err(Error::Refused(Refusal::Context(_))) => is_context_invalid = true,
                // In a certified keyspace a context is a condition.
                Err(Error::Refused(Refusal::Changed { .. })) => {}
                merged => return Ok((merged?, false)),
            }
        }
        let has_bytes = |value: &ImportValue| siblings.iter().any(|sibling| sibling.value == value.value);
        let outcome = match siblings {
            // A value that is written after the read remains as a sibling, where the kind has siblings.
            [] => match self.put(record, record.values.iter(), Supersede::Nothing).await {
                Err(Error::Refused(Refusal::Changed { .. })) => Outcome::Skipped,
                outcome => outcome?,
            },
            _ if record.values.iter().all(has_bytes) => Outcome::Unchanged,
            _ => Outcome::Skipped,
        };
        Ok((outcome, is_context_invalid))
    }

    async fn add(&self, record: &ImportRecord) -> Result<Outcome, Error> {
        for chunk in record.values.chunks(ELEMENTS_PER_WRITE).filter(|_| !self.is_dry_run) {
            self.client.add(&self.keyspace, &record.key, chunk.iter().map(|element| element.value.clone())).await?;
        }
        Ok(Outcome::Put)
    }

    /// Writes the missing values of an exported record. They replace only the values that the export read.
    async fn merge(
        &self,
        record: &ImportRecord,
        context: &SealedContext,
        siblings: &[SiblingView],
    ) -> Result<Outcome, Error> {
        let missing: Vec<&ImportValue> = record.values.iter().filter(|value| !is_present(value, siblings)).collect();
        let is_newer = |sibling: &SiblingView| missing.iter().all(|value| Some(sibling.hlc) > value.hlc);
        match self.kind {
            _ if missing.is_empty() => Ok(Outcome::Unchanged),
            KeyspaceKind::Doc if siblings.is_empty() => self.recreate(record, context).await,
            // An export does not record which fields are older than the current ones.
            KeyspaceKind::Doc => Ok(Outcome::Newer),
            // Every write to an `lww` key replaces the current value, whatever its context.
            KeyspaceKind::Lww if siblings.iter().any(is_newer) => Ok(Outcome::Newer),
            KeyspaceKind::Lww if !siblings.is_empty() => self
                .put(record, missing.into_iter(), Supersede::Shown(context.clone()))
                .await
                .map(|_| Outcome::Replaced),
            _ if missing.len() == record.values.len() => {
                self.put(record, missing.into_iter(), Supersede::Shown(context.clone())).await
            }
            // The context would also replace the values that are present.
            _ => self.put(record, missing.into_iter(), Supersede::Nothing).await,
        }
    }

    /// Writes all fields of a deleted document. A put with a context would write only the fields that differ from it.
    async fn recreate(&self, record: &ImportRecord, context: &SealedContext) -> Result<Outcome, Error> {
        if !self.is_dry_run {
            let put = record.values.first().map(|document| document.value.clone());
            let (keyspace, key) = (self.keyspace.clone(), record.key.clone());
            let action = Action::SetFields(vec![FieldEdit { path: FieldPath::from(""), put }]);
            let supersede = Supersede::Shown(context.clone());
            self.client.batch().edit(Edit { keyspace, key, action, supersede }).commit().await?;
        }
        Ok(Outcome::Put)
    }

    /// The first value replaces what `supersede` selects, and the others become its siblings.
    async fn put<'a>(
        &self,
        record: &ImportRecord,
        values: impl Iterator<Item = &'a ImportValue>,
        mut supersede: Supersede,
    ) -> Result<Outcome, Error> {
        if self.is_dry_run {
            return Ok(Outcome::Put);
        }
        for value in values {
            self.client.put_with(&self.keyspace, &record.key, value.value.clone(), supersede).await?;
            supersede = Supersede::Nothing;
        }
        Ok(Outcome::Put)
    }
}

/// Whether the key has the exported write itself, or an equal value from another write.
fn is_present(value: &ImportValue, siblings: &[SiblingView]) -> bool {
    siblings.iter().any(|sibling| Some(sibling.dot) == value.gtid || sibling.value == value.value)
}
