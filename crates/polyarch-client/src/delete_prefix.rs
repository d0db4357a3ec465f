//! Deletion of all keys that begin with a prefix.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Refusal, Supersede};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::range::Owner;

use crate::batch::Batch;
use crate::client::Client;
use crate::error::Error;

/// # Bulk deletes
impl Client {
    /// Deletes the keys that begin with `prefix`, and returns their number. An empty prefix selects all keys. `progress`
    /// gets the number so far after each page.
    ///
    /// The deletion is a scan with one or more writes per page, so it is not atomic, and a key that is written meanwhile
    /// may remain. A set or document that exceeds the limits of one write is deleted in parts.
    ///
    /// # Errors
    /// As for [`Client::put`]. Earlier pages stay deleted, and the call is safe to repeat.
    pub async fn delete_prefix(
        &self,
        keyspace: &str,
        prefix: impl AsRef<[u8]>,
        mut progress: impl FnMut(u64),
    ) -> Result<u64, Error> {
        let session = self.in_session();
        let mut keyspaces = session.keyspaces().await?.into_iter();
        let found = keyspaces.find(|view| (view.by_name && view.name == keyspace) || view.id.to_string() == keyspace);
        let found = found.ok_or_else(|| Error::Refused(Refusal::UnknownKeyspace(keyspace.to_owned())))?;
        // By id, so that another keyspace that takes the name meanwhile is not affected.
        let id = found.id.to_string();
        let supersede = if found.kind == KeyspaceKind::Mv { Supersede::all() } else { Supersede::Held };
        // One write has one owner.
        let ranges = session.ranges(&id).await.ok();
        let (mut scan, mut keys, mut last_key) = (session.scan(&id, prefix), 0, Bytes::new());
        while let Some(page) = scan.next_page().await? {
            let mut by_owner = BTreeMap::<_, (u64, Vec<Edit>)>::new();
            for records in page.records.chunk_by(|one, next| one.0 == next.0) {
                let key = records[0].0.clone();
                let action = match found.kind {
                    KeyspaceKind::Set => {
                        Action::Remove(records.iter().flat_map(|(_, record)| record.values().cloned()).collect())
                    }
                    _ => Action::Delete,
                };
                let owner = ranges.as_ref().map(|ranges| ranges.owner(&key));
                if owner == Some(Owner::Nobody) {
                    return Err(Error::Refused(Refusal::NoOwner { keyspace: keyspace.to_owned(), key }));
                }
                let (count, edits) = by_owner.entry(owner).or_default();
                // A set can span pages.
                *count += u64::from(std::mem::replace(&mut last_key, key.clone()) != key);
                edits.push(Edit { keyspace: id.clone(), key, action, supersede: supersede.clone() });
            }
            for (count, edits) in by_owner.into_values() {
                session.commit_in_parts(edits, found.kind).await?;
                keys += count;
                progress(keys);
            }
        }
        // Keys that are already gone may be from an earlier call whose concern was not met.
        if let Some(concern) = self.concern {
            session.await_replication(concern).await?;
        }
        Ok(keys)
    }

    /// Commits deletes, and splits those that exceed the node's limits, which the client does not know, or whose
    /// owners have changed.
    async fn commit_in_parts(&self, edits: Vec<Edit>, kind: KeyspaceKind) -> Result<(), Error> {
        let mut pending = vec![edits];
        // The document that is being deleted field by field, and the number of fields that it had at the last attempt.
        let mut shrinking = (Bytes::new(), 0);
        while let Some(edits) = pending.pop().filter(|edits| !edits.is_empty()) {
            let error = match edits.iter().cloned().fold(self.batch(), Batch::edit).commit().await {
                Err(
                    error @ Error::Refused(
                        Refusal::TooManyChanges { .. } | Refusal::WriteTooLong { .. } | Refusal::SeveralOwners { .. },
                    ),
                ) => error,
                Err(error) => return Err(error),
                Ok(_) => continue,
            };
            let edit = match &edits[..] {
                [edit] => edit,
                _ => {
                    pending.extend(halves(&edits));
                    continue;
                }
            };
            let part = |action| vec![Edit { action, ..edit.clone() }];
            match &edit.action {
                Action::Remove(elements) if elements.len() > 1 => {
                    pending.extend(halves(elements).map(Action::Remove).map(part));
                }
                Action::SetFields(fields) if fields.len() > 1 => {
                    pending.extend(halves(fields).map(Action::SetFields).map(part));
                }
                Action::Delete if kind == KeyspaceKind::Doc => {
                    let fields = self.explain(&edit.keyspace, &edit.key).await?.fields;
                    if shrinking.0 == edit.key && shrinking.1 <= fields.len() {
                        return Err(error);
                    }
                    shrinking = (edit.key.clone(), fields.len());
                    // Fields of one depth do not contain each other, so one write may list them all.
                    let depth = |path: &str| path.matches('/').count();
                    let deepest = fields.iter().map(|field| depth(field.path.as_str())).max();
                    let leaves = fields.into_iter().filter(|field| Some(depth(field.path.as_str())) == deepest);
                    let deletes = leaves.map(|field| FieldEdit { path: field.path, put: None }).collect();
                    pending.extend([part(Action::Delete), part(Action::SetFields(deletes))]);
                }
                _ => return Err(error),
            }
        }
        Ok(())
    }
}

fn halves<T: Clone>(items: &[T]) -> [Vec<T>; 2] {
    let (first, second) = items.split_at(items.len() / 2);
    [second.to_vec(), first.to_vec()]
}
