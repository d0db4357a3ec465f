//! `import --merge`: adds what a key is missing, and changes no value that it has.
//!
//! Contexts and timestamps are ignored: every value in the cluster counts as a later write. Each write has the condition
//! that the key is unchanged since it was read, because applications keep writing meanwhile.

use polyarch_client::{Action, Batch, Edit, Error, KeyspaceKind, Record, Refusal, Supersede};
use polyarch_crdt::document::{self, Declarations, member_path};
use serde_json::Value;

use super::target::{Outcome, Target};
use crate::json::input::InputRecord;

/// A key that changes during this many attempts is left to the operator.
const ATTEMPTS_MAX: usize = 8;

impl Target {
    /// [`Outcome::Skipped`] means that the key keeps another value, whatever was added to it.
    pub(super) async fn add_missing(&self, record: &InputRecord) -> Result<Outcome, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let current = self.client.get(&self.keyspace, &record.key).await?;
            let outcome = match current.filter(|current| !current.siblings().is_empty()) {
                None if self.missing_member(record).is_some() => Ok(Outcome::Rejected),
                None => self.create(record).await,
                Some(current) if self.kind == KeyspaceKind::Doc => self.add_fields(record, &current).await,
                Some(current) if record.values.iter().all(|old| current.values().any(|value| *value == old.value)) => {
                    Ok(Outcome::Unchanged)
                }
                Some(_) => Ok(Outcome::Skipped),
            };
            if !matches!(outcome, Err(Error::Refused(Refusal::Changed { .. } | Refusal::Outdated { .. }))) {
                return outcome;
            }
        }
        Ok(Outcome::Skipped)
    }

    async fn create(&self, record: &InputRecord) -> Result<Outcome, Error> {
        let Some((first, siblings)) = record.values.split_first().filter(|_| !self.is_dry_run) else {
            return Ok(Outcome::Put);
        };
        let create = |batch: Batch| {
            let batch = batch.put_with(&self.keyspace, &record.key, first.value.clone(), Supersede::Nothing);
            self.with_deadline(batch, record, first).if_absent(&self.keyspace, &record.key).local()
        };
        match self.commit(first, create).await? {
            Outcome::Put => self.put(record, siblings.iter(), Supersede::Nothing).await,
            outcome => Ok(outcome),
        }
    }

    async fn add_fields(&self, record: &InputRecord, current: &Record) -> Result<Outcome, Error> {
        let (Ok(text), Some(context)) = (current.single_value(), current.context()) else {
            return Ok(Outcome::Skipped);
        };
        let before = document::read(text);
        let mut after = before.clone();
        let agrees = fill(&self.declarations, "", &mut after, document::read(&record.values[0].value));
        // Together, both documents can exceed the limits of one.
        let Ok(edits) = document::difference(&before, &after) else { return Ok(Outcome::Skipped) };
        let outcome = if edits.is_empty() { Outcome::Unchanged } else { Outcome::Put };
        if outcome == Outcome::Put && !self.is_dry_run {
            let action = Action::SetFields(edits);
            // With a context, a missing sum would be added to, and the imports of two sites would count twice.
            let supersede = if self.declarations.forms.is_empty() { current.shown() } else { Supersede::Held };
            let edit = Edit { keyspace: self.keyspace.clone(), key: record.key.clone(), action, supersede };
            let add = |batch: Batch| {
                batch.edit(edit.clone()).if_unchanged(&self.keyspace, &record.key, context.clone()).local()
            };
            match self.commit(&record.values[0], add).await {
                Ok(Outcome::Misfit) => return Ok(Outcome::Misfit),
                Err(Error::Refused(Refusal::Document(_) | Refusal::ValueTooLong { .. })) => {
                    return Ok(Outcome::Skipped);
                }
                committed => committed?,
            };
        }
        Ok(if agrees { outcome } else { Outcome::Skipped })
    }
}

/// Adds the members of `old` that `current` is missing, at every level. Returns whether all other fields are equal.
fn fill(declarations: &Declarations, path: &str, current: &mut Value, old: Value) -> bool {
    match (current, old) {
        (Value::Object(current), Value::Object(old)) => {
            let mut agrees = true;
            for (name, old) in old {
                if let Some(value) = current.get_mut(&name) {
                    agrees &= fill(declarations, &member_path(path, &name), value, old);
                } else {
                    current.insert(name, old);
                }
            }
            agrees
        }
        (current, old) => declarations.is_same(path, current, &old),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_fields_are_added_at_every_level_and_no_field_is_replaced() {
        let old = json!({"item": "bike", "to": {"city": "Oslo", "zip": null}, "tags": [1]});
        let mut current = json!({"to": {"city": "Oslo"}, "paid": true});
        assert!(fill(&Declarations::NONE, "", &mut current, old.clone()));
        assert_eq!(current, json!({"item": "bike", "to": {"city": "Oslo", "zip": null}, "tags": [1], "paid": true}));

        let mut current = json!({"to": "pickup", "tags": []});
        assert!(!fill(&Declarations::NONE, "", &mut current, old));
        assert_eq!(current, json!({"item": "bike", "to": "pickup", "tags": []}));
    }
}
