//! The write that a changed document needs, and the typed parts of a batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_crdt::document::{self, Declarations, Directive, FieldEdit, ReadId, member_at};
use polyarch_crdt::{SealedContext, SessionToken};
use polyarch_model::api::commit::{Check, Commit};
use polyarch_model::api::documents::OpenConflict;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Supersede, Written};
use polyarch_model::cluster::catalog::FieldSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::model::{Model, find_new_numbers, may_remove_sum};
use super::rebase::{needs_declarations, rebase};
use super::variants::warn_of_mixing;
use super::{Document, Documents, encode_error};
use crate::batch::Batch;
use crate::boxed::Boxed;
use crate::client::Client;
use crate::document::check_conflicts;
use crate::error::Error;

/// What a save compares with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Basis {
    pub(super) keyspace: String,
    pub(super) key: Bytes,
    /// In base64.
    pub(super) context: Option<String>,
    /// `null` for an absent key.
    pub(super) stored: Value,
    /// The same as the type has it, with its defaults.
    pub(super) before: Value,
    pub(super) conflicts: Vec<OpenConflict>,
    /// The documents of one version in a view share this.
    #[serde(skip)]
    pub(super) is_saved: Option<Arc<AtomicBool>>,
}

/// A changed document without its type. Its edit is computed at the commit, because that can need a request.
#[derive(Debug, Clone)]
pub(crate) struct Save {
    pub(super) basis: Basis,
    pub(super) after: Value,
    pub(super) id: Option<ReadId>,
    pub(super) model: Model,
}

impl Batch {
    /// Writes a whole document, like [`Documents::put`].
    ///
    /// # Errors
    /// [`Error::Encode`], as for that method. [`Error::InvalidCall`] if the handle is of another placement.
    pub fn put_document<T: Serialize + DeserializeOwned>(
        self,
        documents: &Documents<T>,
        key: impl AsRef<[u8]>,
        document: &T,
    ) -> Result<Self, Error> {
        self.put_document_with(documents, key.as_ref(), document, Supersede::Held)
    }

    /// Overwrites a whole document, like [`Documents::replace`].
    ///
    /// # Errors
    /// As [`put_document`](Self::put_document).
    pub fn replace_document<T: Serialize + DeserializeOwned>(
        self,
        documents: &Documents<T>,
        key: impl AsRef<[u8]>,
        document: &T,
    ) -> Result<Self, Error> {
        self.put_document_with(documents, key.as_ref(), document, Supersede::all())
    }

    fn put_document_with<T: Serialize + DeserializeOwned>(
        self,
        documents: &Documents<T>,
        key: &[u8],
        document: &T,
        supersede: Supersede,
    ) -> Result<Self, Error> {
        if documents.client().placement_name() != self.client.placement_name() {
            return Err(Error::invalid_call("the handle and the batch are of different placements"));
        }
        let text = documents.to_text(key, document)?;
        Ok(self.put_with(documents.name(), key, text, supersede))
    }

    /// Writes the changes of a document since its read, like [`Documents::save`]. They merge with later writes, so use
    /// [`save_if_unchanged`](Self::save_if_unchanged) if they depend on what was read.
    ///
    /// # Errors
    /// [`Error::Encode`] if the document cannot be serialized. [`commit`](Self::commit) returns the other errors.
    pub fn save<T: Serialize + DeserializeOwned>(self, document: Document<T>) -> Result<Self, Error> {
        Ok(self.with_save(document.into_save()?.1))
    }

    /// Like [`save`](Self::save), but the batch fails with [`Refusal::Changed`](crate::Refusal::Changed) if the
    /// document has changed since its read. Unless the key is certified or has an owner, this makes the batch's conditions [local](Self::local).
    ///
    /// # Errors
    /// As [`save`](Self::save).
    pub fn save_if_unchanged<T: Serialize + DeserializeOwned>(self, document: Document<T>) -> Result<Self, Error> {
        let basis = &document.basis;
        let check = match basis.shown() {
            Supersede::Shown(context) if !basis.stored.is_null() => Check::Unchanged(context),
            _ => Check::Absent,
        };
        self.check(&basis.keyspace, &basis.key, check).local().save(document)
    }

    pub(super) fn with_save(mut self, save: Save) -> Self {
        if save.id.is_some() && self.options.idempotency.is_none() {
            self = self.idempotent();
        }
        self.saves.push((self.edits.len(), save));
        self.retried()
    }

    pub(crate) fn commit_saves(self) -> Boxed<'static, Result<Written, Error>> {
        Box::pin(async move {
            let mut claimed = Vec::new();
            let result = self.send_saves(&mut claimed).await;
            // Without a write, no new version replaces the one in the view.
            if !result.as_ref().map_or_else(Error::may_have_written, |written| written.dot.is_some()) {
                claimed.iter().for_each(|is_saved| is_saved.store(false, Ordering::Relaxed));
            }
            result
        })
    }

    async fn send_saves(mut self, claimed: &mut Vec<Arc<AtomicBool>>) -> Result<Written, Error> {
        let saves = std::mem::take(&mut self.saves);
        for (position, save) in saves.into_iter().rev() {
            let mut fields = save.changed_fields(&self.client).await?;
            if let Some(is_saved) = &save.basis.is_saved {
                if is_saved.fetch_or(!fields.is_empty(), Ordering::Relaxed) {
                    return Err(Error::invalid_call(
                        "this version of the view's document was already saved; wait for the next one, or use `edit`",
                    ));
                }
                claimed.extend((!fields.is_empty()).then(|| is_saved.clone()));
            }
            if fields.is_empty() && save.id.is_none() {
                continue;
            }
            let bases = save.bases_of_new_sums(&self.client).await?;
            let Save { basis, id, .. } = save;
            let supersede = if fields.is_empty() { Supersede::Held } else { basis.shown() };
            fields.extend(basis.defaults(&fields));
            fields.extend(bases);
            fields.extend(id.map(|id| Directive::Read(id).into()));
            self.edits.insert(position, basis.edit(fields, supersede));
        }
        if self.edits.is_empty() && self.options == Commit::default() {
            return Ok(Written { dot: None, hlc: None, token: SessionToken::default().to_bytes().into() });
        }
        self.send().await
    }
}

impl Save {
    async fn changed_fields(&self, client: &Client) -> Result<Vec<FieldEdit>, Error> {
        let Basis { keyspace, key, stored, conflicts, .. } = &self.basis;
        let updated = self.rebased(client).await?;
        (self.model.round_trip)(updated.clone()).map_err(|cause| encode_error(keyspace, key, cause))?;
        check_conflicts(keyspace, key, conflicts, stored, &updated)?;
        warn_of_mixing(client, keyspace, self.model, &self.after).await;
        document::difference(stored, &updated).map_err(|error| Error::Refused(error.into()))
    }

    /// The defaults of the sums in new objects. They count once if two writers create the same object.
    async fn bases_of_new_sums(&self, client: &Client) -> Result<Vec<FieldEdit>, Error> {
        let mut paths = Vec::new();
        find_new_numbers("", &self.basis.before, &self.after, &mut paths);
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let declared = FieldSettings::from(client.field_rules(&self.basis.keyspace).await?.rules).declarations();
        let base = |path: &String| {
            let default = self.model.default_at(&self.after, path)?;
            Some(Directive::Default { path, text: &document::text(&default) }.into())
        };
        Ok(paths.iter().filter(|path| declared.is_sum(path)).filter_map(base).collect())
    }

    /// The stored document with the application's changes.
    async fn rebased(&self, client: &Client) -> Result<Value, Error> {
        let Basis { keyspace, key, stored, before, .. } = &self.basis;
        let after = self.model.with_order_of(before, &self.after);
        let mut declared = Declarations::NONE;
        if needs_declarations(stored, before, &after) || may_remove_sum(before, &after) {
            declared = FieldSettings::from(client.field_rules(keyspace).await?.rules).declarations();
        }
        let after = self.model.with_zeros(&declared, before, &after);
        if stored.is_null() {
            return Ok(after);
        }
        let unknown = |path| Error::UnknownMembers { keyspace: keyspace.clone(), key: key.clone(), path };
        rebase(self.model, &declared, stored, before, &after).map_err(unknown)
    }
}

impl Basis {
    pub(super) fn check_keyspace(&self, keyspace: &str) -> Result<(), Error> {
        if self.keyspace != keyspace {
            return Err(Error::invalid_call(format!("the document is of {:?}, not of {keyspace:?}", self.keyspace)));
        }
        Ok(())
    }

    /// The values that the read has seen.
    pub(super) fn shown(&self) -> Supersede {
        let context = self.context.as_ref().map(|text| BASE64.decode(text).unwrap_or_default());
        context.map_or(Supersede::Nothing, |context| Supersede::Shown(SealedContext::from_bytes(context)))
    }

    fn edit(&self, fields: Vec<FieldEdit>, supersede: Supersede) -> Edit {
        Edit { keyspace: self.keyspace.clone(), key: self.key.clone(), action: Action::SetFields(fields), supersede }
    }

    /// The values that the type has assumed at the changed fields.
    fn defaults(&self, fields: &[FieldEdit]) -> Vec<FieldEdit> {
        let default = |path: &str| {
            let assumed =
                member_at(&self.before, path).filter(|assumed| Some(*assumed) != member_at(&self.stored, path))?;
            Some(Directive::Default { path, text: &document::text(assumed) }.into())
        };
        if self.stored.is_null() {
            return default("").into_iter().collect();
        }
        fields.iter().filter(|field| field.put.is_some()).filter_map(|field| default(field.path.as_str())).collect()
    }
}
