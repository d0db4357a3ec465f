use bytes::Bytes;
use polyarch_model::api::commit::Commit;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{self, Refusal, Response, Supersede, Written};
use polyarch_model::limits::wire::CHANGES_MAX;
use serde_json::Value;

use crate::call::UNTIL_DEADLINE;
use crate::client::Client;
use crate::document::{adding, setting};
use crate::error::Error;
use crate::typed::Save;

/// Changes to several keys, in any keyspaces, that become visible atomically on every node. From [`Client::batch`].
///
/// A batch can change each key, document field and set element once. Nothing is sent before [`Batch::commit`].
///
/// ```no_run
/// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
/// client
///     .batch()
///     .patch("orders", "1042", r#"{"state": "shipped"}"#)
///     .remove("queues", "packing", ["1042"])
///     .increment("stock", "kettle", -1)
///     .commit()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "nothing is written before `commit`"]
pub struct Batch {
    pub(crate) client: Client,
    pub(crate) edits: Vec<Edit>,
    /// Each with its position among the edits.
    pub(crate) saves: Vec<(usize, Save)>,
    /// Conditions, expiries and the idempotency key.
    pub(crate) options: Commit,
    audit_note: Option<String>,
}

impl Batch {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, edits: Vec::new(), saves: Vec::new(), options: Commit::default(), audit_note: None }
    }

    /// Writes a value without a context, like [`Client::put`].
    pub fn put(self, keyspace: &str, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.put_with(keyspace, key, value, Supersede::Held)
    }

    /// Writes a value that replaces the values that `supersede` selects.
    pub fn put_with(
        self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        supersede: Supersede,
    ) -> Self {
        self.action_with(keyspace, key.as_ref(), Action::Put(value.into()), supersede)
    }

    /// Deletes a key without a context, like [`Client::delete`].
    pub fn delete(self, keyspace: &str, key: impl AsRef<[u8]>) -> Self {
        self.delete_with(keyspace, key, Supersede::Held)
    }

    /// Deletes the values that `supersede` selects.
    pub fn delete_with(self, keyspace: &str, key: impl AsRef<[u8]>, supersede: Supersede) -> Self {
        self.action_with(keyspace, key.as_ref(), Action::Delete, supersede)
    }

    /// Applies a JSON merge patch (RFC 7396) to a document, like [`Client::patch`].
    pub fn patch(self, keyspace: &str, key: impl AsRef<[u8]>, patch: impl Into<Bytes>) -> Self {
        self.action(keyspace, key.as_ref(), Action::Patch(patch.into()))
    }

    /// Sets or removes one field of a document, like [`Client::set_field`].
    pub fn set_field(self, keyspace: &str, key: impl AsRef<[u8]>, path: &str, value: Option<&Value>) -> Self {
        self.action(keyspace, key.as_ref(), setting(path, value))
    }

    /// Adds to a sum in a document, like [`Client::add_to_field`].
    pub fn add_to_field(self, keyspace: &str, key: impl AsRef<[u8]>, path: &str, amount: impl Into<Value>) -> Self {
        self.action(keyspace, key.as_ref(), adding(path, &amount.into()))
    }

    /// Adds elements to a set, like [`Client::add`].
    pub fn add<E: Into<Bytes>>(
        self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Self {
        self.action(keyspace, key.as_ref(), Action::Add(elements.into_iter().map(Into::into).collect()))
    }

    /// Removes elements from a set, like [`Client::remove`].
    pub fn remove<E: Into<Bytes>>(
        self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Self {
        self.action(keyspace, key.as_ref(), Action::Remove(elements.into_iter().map(Into::into).collect()))
    }

    /// Adds a positive or negative amount to a counter, like [`Client::increment`].
    pub fn increment(self, keyspace: &str, key: impl AsRef<[u8]>, amount: i64) -> Self {
        self.action(keyspace, key.as_ref(), Action::Increment(amount))
    }

    /// Appends any edit.
    pub fn edit(mut self, edit: Edit) -> Self {
        self.edits.push(edit);
        self
    }

    /// The number of edits.
    pub fn len(&self) -> usize {
        self.edits.len() + self.saves.len()
    }

    /// Whether the batch has no edits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes all changes atomically.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::DuplicateKey`] if a key is changed twice. [`Refusal::TooManyChanges`] or
    /// [`Refusal::WriteTooLong`] beyond the node's limits, by default 4,096 changes and 4 MiB; each set element and each
    /// document field is one change. A batch beyond the protocol's limit of 65,535 changes is rejected without being sent.
    pub async fn commit(self) -> Result<Written, Error> {
        if self.saves.is_empty() { self.send().await } else { self.commit_saves().await }
    }

    pub(crate) async fn send(self) -> Result<Written, Error> {
        let changes: usize = self.edits.iter().map(|edit| list_len(&edit.action).max(1)).sum();
        if changes > CHANGES_MAX {
            return Err(Error::Refused(Refusal::TooManyChanges { len: changes as u64, max: CHANGES_MAX as u64 }));
        }
        let Self { client, edits, options: mut commit, audit_note, .. } = self;
        if commit == Commit::default() && audit_note.is_none() {
            return client.call(edits, written).await;
        }
        commit.edits = edits;
        commit.timeout_ms = UNTIL_DEADLINE;
        client.call(api::Batch::of_commit(Box::new(commit), audit_note), written).await
    }

    /// Records the batch in the node's audit trail, as the action `write` with this note. The note must not be secret.
    ///
    /// The client needs the role `admin`.
    pub fn audited(mut self, note: impl Into<String>) -> Self {
        self.audit_note = Some(note.into());
        self
    }

    /// Lets the node report which edits it rejects, as [`Refusal::InBatch`]. A node of 0.9.0 does not.
    pub fn naming_edits(mut self) -> Self {
        self.options.names_edits = true;
        self
    }

    fn action(self, keyspace: &str, key: &[u8], action: Action) -> Self {
        self.action_with(keyspace, key, action, Supersede::Held)
    }

    fn action_with(self, keyspace: &str, key: &[u8], action: Action, supersede: Supersede) -> Self {
        self.edit(Edit { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), action, supersede })
    }
}

/// The number of elements or fields that an action lists.
fn list_len(action: &Action) -> usize {
    match action {
        Action::Add(elements) | Action::Remove(elements) => elements.len(),
        Action::SetFields(fields) => fields.len(),
        _ => 0,
    }
}

pub(crate) fn written(response: Response) -> Option<Written> {
    match response {
        Response::Written(written) => Some(written),
        _ => None,
    }
}
