//! Native edits and conditions in a `redis` keyspace. They name logical keys, and run as Redis commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::CausalContext;
use polyarch_crdt::document::FieldEdit;
use polyarch_redis::{Command, ExpireIf, Expiry, KeyType, Operation, Reply, Summary, Transaction, field_of_path};

use super::source::{Staged, Usage};
use crate::api::commit::{Check, Condition, KeyExpiry};
use crate::api::edit::{Action, Edit};
use crate::api::{Refusal, Supersede};
use crate::model::keyspace::{KeyspaceId, RecordKey};
use crate::model::write_set::Change;
use crate::replica::Replica;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    pub(in crate::replica) fn is_redis(&self, name: &str) -> bool {
        self.catalog.keyspace(name).is_some_and(|(id, _)| id.is_redis())
    }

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
        for edit in edits.extract_if(.., |edit| self.is_redis(&edit.keyspace)).collect::<Vec<_>>() {
            let keyspace = self.keyspace_id(&edit.keyspace)?;
            commands.extend(
                self.commands_of(keyspace, edit, is_resolution)?.into_iter().map(|command| (keyspace, command)),
            );
        }
        for KeyExpiry { keyspace, key, ttl_ms } in expiries.iter().filter(|expiry| self.is_redis(&expiry.keyspace)) {
            let expiry = ttl_ms.map_or(Expiry::Never, |ms| Expiry::In(ms.try_into().unwrap_or(i64::MAX)));
            commands.push((
                self.keyspace_id(keyspace)?,
                Command::Key(key.clone(), Operation::Expire(expiry, ExpireIf::default())),
            ));
        }
        let (mut transactions, mut usage) = (BTreeMap::new(), Usage::default());
        for (keyspace, command) in commands {
            let transaction =
                transactions.entry(keyspace).or_insert_with(|| self.redis_transaction(self.delete_bytes(false)));
            match transaction.run_typed(Staged::new(&mut self.storage, Some(keyspace), &mut usage), &command)? {
                _ if transaction.is_incomplete() => return Err(Refusal::DeleteTooLarge),
                Reply::Error(error) if let Some((key, name, value)) = as_field_edit(&command) => {
                    // The key is not a hash, but other collections have named elements too.
                    let source = Staged::new(&mut self.storage, Some(keyspace), &mut usage);
                    let edited = transaction.with(source, |database| database.edit_element(key, name, value))?;
                    edited
                        .ok_or(Refusal::Command(error))?
                        .map_err(|edit| unsupported(&self.catalog.name_of(keyspace), edit))?;
                    if transaction.is_incomplete() {
                        return Err(Refusal::DeleteTooLarge);
                    }
                }
                Reply::Error(error) => return Err(Refusal::Command(error)),
                _ => {}
            }
        }
        transactions
            .iter()
            .try_for_each(|(keyspace, transaction)| self.append_changes(*keyspace, transaction, false, changes))
    }

    fn commands_of(&mut self, keyspace: KeyspaceId, edit: Edit, is_resolution: bool) -> Result<Vec<Command>, Refusal> {
        let Edit { keyspace: name, key, action, supersede } = edit;
        // A command replaces all values, so a resolution must have seen them all.
        if let (true, Supersede::Shown(context)) = (is_resolution, supersede) {
            let current = CausalContext::of(&self.summary(keyspace, &key)?.record);
            if self.open_context(&context, &RecordKey::new(keyspace, &key), usize::MAX)?.fields() != current.fields() {
                return Err(Refusal::Changed { keyspace: name, key, dots: current.iter().collect() });
            }
        }
        let operations = match action {
            Action::Delete => return Ok(vec![Command::Delete(vec![key])]),
            Action::Put(value) => {
                // A read returns a collection as JSON. Writing that text back must not replace the collection.
                if let Summary { of: Some(KeyType::Collection(_)), is_conflicting: false, .. } =
                    self.summary(keyspace, &key)?
                {
                    return Err(unsupported(&name, "a put over a hash or another collection (delete the key first)"));
                }
                let expiry = (!is_resolution).then_some(Expiry::Never);
                vec![Operation::Set { value, expiry, if_exists: None, returns_old: false }]
            }
            Action::SetFields(fields) => {
                let operations = fields.into_iter().map(field_operation).collect::<Option<_>>();
                operations.ok_or_else(|| unsupported(&name, "a field path other than /FIELD"))?
            }
            Action::Add(members) => vec![Operation::AddMembers(members)],
            Action::Remove(members) => vec![Operation::RemoveMembers(members)],
            Action::Increment(amount) => vec![Operation::Increment(amount)],
            Action::Patch(_) => return Err(unsupported(&name, "a patch")),
        };
        Ok(operations.into_iter().map(|operation| Command::Key(key.clone(), operation)).collect())
    }

    /// The key that a condition is checked against.
    pub(in crate::replica) fn redis_summary(
        &mut self,
        keyspace: KeyspaceId,
        condition: &Condition,
    ) -> Result<Summary, Refusal> {
        match self.summary(keyspace, &condition.key)? {
            Summary { of: Some(KeyType::Collection(_)), .. } if condition.check != Check::Absent => {
                Err(unsupported(&condition.keyspace, "this condition on a hash or another collection"))
            }
            summary => Ok(summary),
        }
    }

    fn summary(&mut self, keyspace: KeyspaceId, key: &Bytes) -> Result<Summary, Refusal> {
        let mut transaction = Transaction::read_only(self.writes.wall_ms());
        transaction.with(Staged::new(&mut self.storage, Some(keyspace), &mut Usage::default()), |database| {
            database.summary(key)
        })
    }
}

/// The value is the field's raw bytes, not JSON.
fn field_operation(FieldEdit { path, put }: FieldEdit) -> Option<Operation> {
    let field = field_of_path(&path)?;
    Some(match put {
        Some(value) => Operation::SetFields(vec![(field, value)]),
        None => Operation::RemoveFields(vec![field]),
    })
}

/// The key, the name and the new value of a [`field_operation`].
fn as_field_edit(command: &Command) -> Option<(&Bytes, &Bytes, Option<Bytes>)> {
    match command {
        Command::Key(key, Operation::SetFields(fields)) => {
            fields.first().map(|(name, value)| (key, name, Some(value.clone())))
        }
        Command::Key(key, Operation::RemoveFields(names)) => names.first().map(|name| (key, name, None)),
        _ => None,
    }
}

fn unsupported(keyspace: &str, feature: &str) -> Refusal {
    Refusal::NotForRedis { keyspace: keyspace.to_owned(), feature: feature.to_owned() }
}
