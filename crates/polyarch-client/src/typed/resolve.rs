//! Resolvers: functions that turn the concurrent values of a field into one.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::{self, FieldEdit};
use polyarch_crdt::merge::Candidate;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::documents::OpenConflict;
use polyarch_model::api::edit::Action;
use polyarch_model::api::{SiblingView, Supersede};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Document, Documents, decode_error};
use crate::error::Error;
use crate::filter::pointer;
use crate::keyspace::Keyspace;

/// Takes an array of values, and returns the new value, or `None` to remove the field.
type Resolver<'a> = Box<dyn FnMut(Value) -> Result<Option<Value>, serde_json::Error> + Send + 'a>;

/// Resolvers by JSON Pointer.
#[derive(Default)]
pub(super) struct Resolvers<'a>(BTreeMap<String, Resolver<'a>>);

impl<T> Documents<T> {
    /// Resolves the conflict that a read has at `path`, and returns whether it has one. A value that was written since
    /// the read is kept.
    ///
    /// `resolver` receives the concurrent values, the latest last. It returns the new value, or `None` to remove the
    /// field. In `path`, `*` stands for every element of a list.
    ///
    /// ```no_run
    /// # use polyarch_client::{Documents, Error, serde_json::Value};
    /// # async fn example(jobs: Documents<Value>) -> Result<(), Error> {
    /// if let Some(job) = jobs.read("job/1").await? {
    ///     jobs.resolve(&job, "note", |notes: Vec<String>| Some(notes.join("; "))).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::review`](crate::Client::review). [`Error::Decode`] if a value is not a valid `V`.
    pub async fn resolve<V: Serialize + DeserializeOwned>(
        &self,
        read: &Document<T>,
        path: &str,
        resolver: impl FnMut(Vec<V>) -> Option<V> + Send,
    ) -> Result<bool, Error> {
        let basis = &read.basis;
        basis.check_keyspace(self.name())?;
        let mut resolvers = Resolvers::default();
        resolvers.add(path, resolver);
        resolvers.apply(&self.keyspace, &basis.key, &basis.conflicts, basis.shown()).await
    }
}

impl<'a> Resolvers<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add<V: Serialize + DeserializeOwned>(
        &mut self,
        path: &str,
        mut resolver: impl FnMut(Vec<V>) -> Option<V> + Send + 'a,
    ) {
        let untyped = move |values| {
            let result = resolver(serde_json::from_value(values)?).map(serde_json::to_value).transpose()?;
            // NaN is serialized as `null`, which no later read could decode.
            result.as_ref().map(V::deserialize).transpose()?;
            Ok(result)
        };
        self.0.insert(pointer(path), Box::new(untyped));
    }

    /// Resolves the conflicts that have a resolver. Returns whether it has written anything.
    pub(super) async fn apply(
        &mut self,
        keyspace: &Keyspace,
        key: &Bytes,
        conflicts: &[OpenConflict],
        supersede: Supersede,
    ) -> Result<bool, Error> {
        let mut fields = Vec::new();
        for conflict in conflicts {
            let path = conflict.path.as_str();
            let name = if self.0.contains_key(path) { path.to_owned() } else { with_wildcards(path) };
            let Some(resolver) = self.0.get_mut(&name) else { continue };
            let values = candidates(conflict).into_iter().map(|candidate| candidate.value).collect();
            let result = resolver(values).map_err(|cause| decode_error(keyspace.name(), key, cause))?;
            fields.push(FieldEdit { path: conflict.path.clone(), put: result.as_ref().map(document::text) });
        }
        if fields.is_empty() {
            return Ok(false);
        }
        let action = ReviewAction::Resolve { action: Action::SetFields(fields), supersede };
        let request = ReviewRequest { keyspace: keyspace.name().to_owned(), key: key.clone(), action };
        keyspace.client().review(request).await?;
        Ok(true)
    }
}

/// The values of a conflict, the latest last.
pub(super) fn candidates(conflict: &OpenConflict) -> Vec<Candidate> {
    let candidate = |one: &SiblingView| Candidate { value: document::read(&one.value), dot: one.dot, hlc: one.hlc };
    let mut candidates: Vec<Candidate> = conflict.siblings.iter().map(candidate).collect();
    candidates.sort_by_key(|candidate| (candidate.hlc, candidate.dot));
    candidates
}

/// The path with `*` for each element of a list.
fn with_wildcards(path: &str) -> String {
    path.split('/').map(|part| if part.starts_with("~[") { "*" } else { part }).collect::<Vec<_>>().join("/")
}
