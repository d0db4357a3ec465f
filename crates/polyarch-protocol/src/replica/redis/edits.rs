//! Native edits and conditions in a `redis` keyspace. They name logical keys, and run as Redis commands.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::{CausalContext, Dot};
use polyarch_model::api::causes::ContentsError;
use polyarch_model::api::commit::{Condition, KeyExpiry};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::ledger::can_differ;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::{
    CollectionType, Command, CommandError, Component, EditError, ExpireIf, Expiry, KeyType, Operation, Part, Reply,
    Source, Summary, Transaction, element_of_path,
};

use super::limits::is_value;
use super::source::Usage;
use crate::replica::Replica;

impl<S: Storage> Replica<S> {
    /// Removes the edits of `redis` keyspaces, and appends their changes and those of these keyspaces' expiries. A
    /// resolution keeps the deadline of its key.
    pub(in crate::replica) fn resolve_redis_edits(
        &mut self,
        edits: &mut Vec<Edit>,
        expiries: &[KeyExpiry],
        is_resolution: bool,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        let mut commands = Vec::new();
        let mut restored = None;
        for edit in edits.extract_if(.., |edit| self.write_view().is_redis(&edit.keyspace)).collect::<Vec<_>>() {
            let keyspace = self.write_view().keyspace_id(&edit.keyspace)?;
            // A key that is absent has no later value, and the command must clear what has expired.
            if is_resolution
                && let Some(dots) = edit.supersede.conflict_dots()
                && self.redis_deadline(keyspace, &edit.key)?.is_some()
            {
                restored = Some(dots);
            }
            commands.extend(
                self.commands_of(keyspace, edit, is_resolution)?.into_iter().map(|command| (keyspace, command)),
            );
        }
        for KeyExpiry { keyspace, key, ttl_ms } in
            expiries.iter().filter(|expiry| self.write_view().is_redis(&expiry.keyspace))
        {
            let expiry = ttl_ms.map_or(Expiry::Never, |ms| Expiry::In(ms.try_into().unwrap_or(i64::MAX)));
            commands.push((
                self.write_view().keyspace_id(keyspace)?,
                Step::Command(Command::Key(key.clone(), Operation::Expire(expiry, ExpireIf::default()))),
            ));
        }
        let (mut transactions, mut usage) = (BTreeMap::new(), Usage::default());
        for (keyspace, step) in commands {
            let transaction = transactions
                .entry(keyspace)
                .or_insert_with(|| self.redis_transaction(Some(keyspace), self.config.limits.write_set_bytes_max / 2));
            let name = self.catalog.name_of(keyspace);
            let result = step.run(transaction, self.records_of(keyspace, &mut usage), || name);
            if transaction.is_incomplete() {
                return Err(Refusal::DeleteTooLarge);
            }
            result?;
        }
        for (keyspace, transaction) in &transactions {
            self.append_changes(*keyspace, transaction, changes)?;
        }
        if let Some(dots) = restored {
            keep_later_values(changes, &dots)?;
        }
        self.write_view().check_count(changes.iter().filter(|change| is_value(change)).count())
    }

    fn commands_of(&mut self, keyspace: KeyspaceId, edit: Edit, is_resolution: bool) -> Result<Vec<Step>, Refusal> {
        if is_resolution {
            self.check_all_read(keyspace, &edit)?;
        }
        let Edit { keyspace: name, key, action, .. } = edit;
        let operation = match action {
            Action::Delete => return Ok(vec![Step::Command(Command::Delete(vec![key]))]),
            Action::Put(value) => {
                // A read returns a collection as JSON. Writing that text back must not replace the collection.
                if let Summary { of: Some(KeyType::Collection(_)), is_conflicting: false, .. } =
                    self.summary(keyspace, &key)?
                {
                    return Err(unsupported(&name, "a put over a hash or another collection (delete the key first)"));
                }
                let expiry = (!is_resolution).then_some(Expiry::Never);
                Operation::Set { value, expiry, if_exists: None, returns_old: false }
            }
            Action::SetFields(fields) => {
                let steps: Option<_> = fields.into_iter().map(|field| Step::of_field(&key, field)).collect();
                let feature = "a field path other than /FIELD, /zset/MEMBER, /list/POSITION or /stream/ID";
                return steps.ok_or_else(|| unsupported(&name, feature));
            }
            Action::Add(members) => Operation::AddMembers(members),
            Action::Remove(members) => Operation::RemoveMembers(members),
            Action::Increment(amount) => Operation::Increment(amount),
            Action::Patch(_) => return Err(unsupported(&name, "a patch")),
        };
        Ok(vec![Step::Command(Command::Key(key, operation))])
    }

    /// A command replaces all values, so a resolution must have seen them all.
    fn check_all_read(&mut self, keyspace: KeyspaceId, edit: &Edit) -> Result<(), Refusal> {
        let Edit { keyspace: name, key, action, supersede } = edit;
        let read = match supersede {
            Supersede::Nothing => CausalContext::empty(),
            Supersede::Shown(context) if !supersede.is_all() && supersede.conflict_dots().is_none() => {
                self.write_view().open_context(context, &RecordKey::new(keyspace, key))?
            }
            Supersede::Shown(_) | Supersede::Held => return Ok(()),
        };
        let current = CausalContext::of(&self.summary(keyspace, key)?.record);
        if read.fields() != current.fields() {
            return Err(Refusal::Changed { keyspace: name.clone(), key: key.clone(), dots: current.iter().collect() });
        }
        if matches!(action, Action::Put(_) | Action::Delete) && self.has_hidden_type(keyspace, key)? {
            return Err(ContentsError::HiddenType.into());
        }
        Ok(())
    }

    fn has_hidden_type(&mut self, keyspace: KeyspaceId, key: &[u8]) -> Result<bool, Refusal> {
        let mut transaction = self.redis_transaction(Some(keyspace), 0);
        let components =
            transaction.with(self.records_of(keyspace, &mut Usage::default()), |database| database.explain(key))?;
        let has_string = components.iter().any(|component| component.path.as_str().is_empty());
        let markers = components.iter().filter(|component| component.path.as_str() == Component::TYPE_PATH);
        let collections: BTreeSet<&Bytes> = markers.flat_map(|one| &one.siblings).map(|marker| &marker.value).collect();
        Ok(collections.len() + usize::from(has_string) > 1)
    }

    /// The key that a condition is checked against.
    pub(in crate::replica) fn redis_summary(
        &mut self,
        keyspace: KeyspaceId,
        condition: &Condition,
    ) -> Result<Summary, Refusal> {
        match self.summary(keyspace, &condition.key)? {
            Summary { of: Some(KeyType::Collection(_)), .. } if condition.check.compares_values() => {
                Err(unsupported(&condition.keyspace, "this condition on a hash or another collection"))
            }
            summary => Ok(summary),
        }
    }

    /// The deadline of a key, unless it is absent.
    pub(in crate::replica) fn redis_deadline(
        &mut self,
        keyspace: KeyspaceId,
        key: &[u8],
    ) -> Result<Option<u64>, Refusal> {
        let mut transaction = self.redis_transaction(Some(keyspace), 0);
        transaction.with(self.records_of(keyspace, &mut Usage::default()), |database| database.deadline(key))
    }

    fn summary(&mut self, keyspace: KeyspaceId, key: &Bytes) -> Result<Summary, Refusal> {
        let mut transaction = self.redis_transaction(Some(keyspace), 0);
        transaction.with(self.records_of(keyspace, &mut Usage::default()), |database| database.summary(key))
    }
}

/// One part of a native edit.
enum Step {
    Command(Command),
    /// Sets an element to raw bytes, not JSON, or removes it.
    Element {
        key: Bytes,
        of: CollectionType,
        element: Bytes,
        put: Option<Bytes>,
    },
    /// Chooses one of the collections that concurrent writes have given a key.
    Type {
        key: Bytes,
        marker: Bytes,
    },
}

impl Step {
    fn of_field(key: &Bytes, FieldEdit { path, put }: FieldEdit) -> Option<Self> {
        if path.as_str() == Component::TYPE_PATH {
            return put.map(|marker| Self::Type { key: key.clone(), marker });
        }
        let (of, element) = element_of_path(&path)?;
        Some(Self::Element { key: key.clone(), of, element, put })
    }

    fn run(
        self,
        transaction: &mut Transaction,
        source: impl Source<Error = Refusal>,
        keyspace: impl FnOnce() -> String,
    ) -> Result<(), Refusal> {
        let edited = match self {
            Self::Command(command) => match transaction.run_typed(source, &command)? {
                Reply::Error(error) => return Err(Refusal::Command(error)),
                _ => Ok(()),
            },
            Self::Element { key, of, element, put } => {
                transaction.with(source, |database| database.edit_element(&key, of, &element, put))?
            }
            Self::Type { key, marker } => transaction.with(source, |database| database.choose_type(&key, &marker))?,
        };
        edited.map_err(|error| match error {
            EditError::WrongType => Refusal::Command(CommandError::WrongType),
            EditError::Unsupported(edit) => unsupported(&keyspace(), edit),
        })
    }
}

/// Makes the changes of a restore supersede only the values of its conflict. A later string or element stays as a
/// sibling.
///
/// # Errors
/// If a change removes a later element or resets a later increment, which the ledger would not list.
fn keep_later_values(changes: &mut [Change], conflict: &BTreeSet<Dot>) -> Result<(), Refusal> {
    for change in changes.iter_mut().filter(|change| change.keyspace.is_redis()) {
        let is_content = Part::of(&change.field).is_some_and(Part::is_content);
        if can_differ(change) && change.effect.value().is_some() {
            change.supersedes.retain(|dot| conflict.contains(dot));
        } else if is_content && !change.supersedes.iter().all(|dot| conflict.contains(dot)) {
            return Err(ContentsError::OutsideConflict.into());
        }
    }
    Ok(())
}

fn unsupported(keyspace: &str, feature: &str) -> Refusal {
    Refusal::NotForRedis { keyspace: keyspace.to_owned(), feature: feature.to_owned() }
}
