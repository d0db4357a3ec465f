//! Typed access to the JSON values of `lww` and `mv` keyspaces.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{Declarations, FieldEdit};
use polyarch_crdt::merge::Candidate;
use polyarch_model::api::commit::Check;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::state::StateRequest;
use polyarch_model::api::{Supersede, Written};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::model::Model;
use super::rebase::rebase;
use super::{DocumentEdit, Documents, EditOutcome, FieldMerger, LiveView, Siblings, decode_error, to_json};
use crate::batch::Batch;
use crate::client::Client;
use crate::error::Error;
use crate::scan::ScanStream;
use crate::state::of_one_key;

/// A handle for an `lww` or `mv` keyspace whose values have the type `T`. From [`Client::registers`]. Cheap to clone.
///
/// ```no_run
/// # use std::collections::BTreeSet;
/// # async fn example(client: polyarch_client::Client) -> Result<(), polyarch_client::Error> {
/// let carts = client.registers::<BTreeSet<String>>("carts").merge_with(|all| all.into_iter().flatten().collect());
/// carts.edit("ada", |cart| _ = cart.insert("tea".into())).or_default().await?;
/// # Ok(())
/// # }
/// ```
pub struct Registers<T> {
    documents: Documents<T>,
    merge: Option<Arc<Merge<T>>>,
}

enum Merge<T> {
    Values(Box<dyn Fn(Vec<T>) -> T + Send + Sync>),
    Fields(FieldMerger),
}

/// # Typed registers
impl Client {
    /// Returns a typed handle for an `lww` or `mv` keyspace with JSON values. It sends no request.
    pub fn registers<T>(&self, keyspace: &str) -> Registers<T> {
        Registers { documents: self.documents(keyspace), merge: None }
    }
}

impl<T> Registers<T> {
    /// The name of the keyspace.
    pub fn name(&self) -> &str {
        self.documents.name()
    }

    /// Makes [`get`](Self::get) and [`edit`](Self::edit) merge siblings with a function. It receives at least two
    /// different values, the latest last.
    #[must_use]
    pub fn merge_with(self, merge: impl Fn(Vec<T>) -> T + Send + Sync + 'static) -> Self {
        Self { merge: Some(Arc::new(Merge::Values(Box::new(merge)))), ..self }
    }

    /// Makes them merge siblings field by field instead.
    #[must_use]
    pub fn merge_fields(self, merger: FieldMerger) -> Self {
        Self { merge: Some(Arc::new(Merge::Fields(merger))), ..self }
    }

    /// Reads and merges the siblings, passes the value to `change`, and replaces them with the result. Stored fields
    /// that `T` does not have are kept. If the node accepts another write of the key meanwhile, or the key expires,
    /// `change` runs again.
    ///
    /// If several siblings have such a field, the merge of `merge_with` keeps the value of the latest. The key keeps
    /// its deadline. The edit also resolves concurrent [deletes](Siblings::deletes), in favour of the value.
    ///
    /// # Errors
    /// As [`get`](Self::get) and [`Documents::edit`]. [`Refusal::Context`](crate::Refusal::Context) in an `lww` keyspace,
    /// where `change` would never see a concurrent value, unless the keyspace is certified or the key has an owner.
    pub fn edit<'a, O: EditOutcome>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnMut(&mut T) -> O + Send + 'a,
    ) -> DocumentEdit<'a, T, O> {
        self.documents.edit(key, change).of_register(self.clone())
    }

    /// Deletes a key without a context, like [`Client::delete`]. In an `mv` keyspace, a value that another writer has put, or
    /// that an edit has written, needs [`delete_with`](Self::delete_with).
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.documents.delete(key).await
    }

    /// Deletes the siblings that `supersede` selects: those of a read with `read.record().shown()`, or
    /// [`Supersede::all`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(&self, key: impl AsRef<[u8]>, supersede: Supersede) -> Result<Written, Error> {
        self.documents.keyspace.delete_with(key, supersede).await
    }
}

impl<T: DeserializeOwned> Registers<T> {
    /// Reads the value of a key, merged if it has siblings. It writes nothing.
    ///
    /// # Errors
    /// As [`siblings`](Self::siblings) and [`merged`](Self::merged).
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        self.siblings(key).await?.map(|siblings| self.merged(siblings)).transpose()
    }

    /// Reads all values of a key.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Error::Decode`] if a value is not a valid `T`.
    pub async fn siblings(&self, key: impl AsRef<[u8]>) -> Result<Option<Siblings<T>>, Error> {
        let record = self.documents.keyspace.get(key.as_ref()).await?;
        record.map(|record| Siblings::of(self.name(), key.as_ref(), record)).transpose()
    }

    /// Merges the siblings of a read, a scan or a live view. It sends no request.
    ///
    /// # Errors
    /// [`Error::MultipleValues`] if they differ and the handle does not merge. [`Error::OpenConflict`] with the fields
    /// that differ and have no rule.
    pub fn merged(&self, siblings: Siblings<T>) -> Result<T, Error> {
        self.merge(siblings).map(|(value, _)| value)
    }

    /// Streams the keys that begin with `prefix`, in order.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> ScanStream<Siblings<T>> {
        ScanStream::new(self.documents.keyspace.scan(prefix), Siblings::of)
    }

    /// Follows the keys that begin with `prefix`.
    pub fn live(&self, prefix: &str) -> LiveView<Siblings<T>> {
        let mut request = StateRequest::default();
        request.keyspace = self.name().to_owned();
        request.prefix = prefix.to_owned().into();
        LiveView::new(self.documents.client().clone(), request, Siblings::of)
    }

    /// Follows one key. While it is absent, the view is empty.
    pub fn live_key(&self, key: &str) -> LiveView<Siblings<T>> {
        LiveView::new(self.documents.client().clone(), of_one_key(self.name(), key.as_bytes()), Siblings::of)
    }

    /// The merged value, and the JSON that has the fields which `T` does not have.
    fn merge(&self, siblings: Siblings<T>) -> Result<(T, Value), Error> {
        let latest = siblings.latest_json();
        match self.merge.as_deref().filter(|_| siblings.is_conflict()) {
            Some(Merge::Values(merge)) => Ok((merge(siblings.into_values()), latest)),
            Some(Merge::Fields(merger)) => {
                let mut paths = Vec::new();
                let json = merger.value("", &siblings.candidates(), &mut paths);
                if !paths.is_empty() {
                    return Err(Error::OpenConflict { keyspace: self.name().to_owned(), key: siblings.key, paths });
                }
                Ok((T::deserialize(&json).map_err(|cause| decode_error(self.name(), &siblings.key, cause))?, json))
            }
            None => {
                siblings.record.single_value()?;
                Ok((siblings.into_values().remove(0), latest))
            }
        }
    }
}

impl<T: Serialize + DeserializeOwned> Registers<T> {
    /// Writes a value without a context. In an `mv` keyspace, it replaces only the same writer's earlier puts; see
    /// [`Client::put`].
    ///
    /// # Errors
    /// As [`Documents::put`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: &T) -> Result<Written, Error> {
        let text = self.documents.to_text(key.as_ref(), value)?;
        self.documents.keyspace.put(key, text).await
    }

    /// Replaces all siblings that the node has, of any writer.
    ///
    /// # Errors
    /// As [`Documents::put`].
    pub async fn replace(&self, key: impl AsRef<[u8]>, value: &T) -> Result<Written, Error> {
        let text = self.documents.to_text(key.as_ref(), value)?;
        self.documents.keyspace.put_with(key, text, Supersede::all()).await
    }

    /// Replaces the siblings and the deletes of a read, as when a person has decided. A value that was written since then
    /// is kept, and so is the deadline.
    ///
    /// # Errors
    /// As [`Documents::put`]. [`Refusal::Outdated`](crate::Refusal::Outdated) if the key was deleted or has expired since
    /// the read.
    pub async fn resolve(&self, read: &Siblings<T>, value: &T) -> Result<Written, Error> {
        let json =
            self.rebased(&read.key, &Self::with_unknown_members(read.latest_json(), read.candidates()), value)?;
        self.documents.client().batch().edit(self.rewrite(&read.key, &json, read.record.shown())).commit().await
    }

    /// Runs the closure of an edit on one read. Returns its outcome, and the write if it has succeeded.
    pub(super) fn change<O: EditOutcome>(
        &self,
        key: &[u8],
        read: Option<Siblings<T>>,
        default: impl FnOnce() -> Result<T, Error>,
        change: impl FnOnce(&mut T) -> O,
    ) -> Result<(O, Option<Batch>), Error> {
        let name = self.name();
        let check =
            read.as_ref().and_then(|read| read.record.context().cloned()).map_or(Check::Absent, Check::Unchanged);
        let shown = read.as_ref().map_or(Supersede::Nothing, |read| read.record.shown());
        let is_resolved = read.as_ref().is_some_and(|read| !read.is_conflict() && read.deletes().is_empty());
        let (mut value, stored) = match read {
            Some(read) => {
                let all = read.candidates();
                let (value, json) = self.merge(read)?;
                (value, Self::with_unknown_members(json, all))
            }
            None => (default()?, Value::Null),
        };
        let before = to_json(name, key, &value)?;
        let outcome = change(&mut value);
        if !outcome.is_success() {
            return Ok((outcome, None));
        }
        let mut batch = self.documents.client().batch().check(name, key, check).local().retried();
        batch.options.is_update = true;
        if !is_resolved || to_json(name, key, &value)? != before {
            batch = batch.edit(self.rewrite(key, &self.rebased(key, &stored, &value)?, shown));
        }
        Ok((outcome, Some(batch)))
    }

    /// The write of a value that keeps the deadline, which a put would remove.
    fn rewrite(&self, key: &[u8], json: &Value, supersede: Supersede) -> Edit {
        let value = FieldEdit { path: FieldPath::opaque(), put: Some(json.to_string().into()) };
        let action = Action::SetFields(vec![value]);
        Edit { keyspace: self.name().to_owned(), key: Bytes::copy_from_slice(key), action, supersede }
    }

    fn with_unknown_members(base: Value, mut siblings: Vec<Candidate>) -> Value {
        siblings.retain(|one| one.value != base);
        siblings.sort_by_key(|one| (one.hlc, one.dot));
        siblings.iter().rfold(base, |base, one| Model::of::<T>().with_unknown_members(base, &one.value))
    }

    /// The JSON of a value, with the parts of `stored` that `T` does not have.
    fn rebased(&self, key: &[u8], stored: &Value, value: &T) -> Result<Value, Error> {
        let after = self.documents.to_valid_json(key, value)?;
        let model = Model::of::<T>();
        let Ok(before) = (model.round_trip)(stored.clone()) else { return Ok(after) };
        let unknown = |path| Error::UnknownMembers { keyspace: self.name().to_owned(), key: key.to_vec().into(), path };
        let json = rebase(model, &Declarations::NONE, stored, &before, &after).map_err(unknown)?;
        T::deserialize(&json).map_err(|cause| super::encode_error(self.name(), key, cause))?;
        Ok(json)
    }
}

impl<T> Clone for Registers<T> {
    fn clone(&self) -> Self {
        Self { documents: self.documents.clone(), merge: self.merge.clone() }
    }
}

impl<T> fmt::Debug for Registers<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Registers").field(&self.name()).finish()
    }
}
