//! Reads of documents that can be changed and saved later.

use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_crdt::document::{self, Directive, FieldEdit, ReadId, member_at};
use polyarch_crdt::{FieldPath, SealedContext};
use polyarch_model::client::{Refusal, Supersede};
use polyarch_model::edit::{Action, Edit};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::{Documents, decode, from_json, rebased};
use crate::document::{check_conflicts, conflict_paths};
use crate::error::Error;

const TEXT_VERSION: u32 = 1;

/// One read of a document. Change [`value`](Self::value), and pass the read to [`Documents::save`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Editable<T> {
    /// The document.
    pub value: T,
    basis: Basis,
    /// The member that served the read.
    member: u32,
    /// Only a read that was stored as text can be saved twice, and needs an identity.
    id: OnceLock<ReadId>,
}

/// What a save compares with.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Basis {
    keyspace: String,
    key: Bytes,
    /// In base64.
    context: Option<String>,
    /// `null` for an absent key.
    stored: Value,
    /// The same as the type has it, with its defaults.
    before: Value,
    conflicts: Vec<FieldPath>,
}

#[derive(Serialize, Deserialize)]
struct Text {
    version: u32,
    id: String,
    read: Basis,
}

impl<T> Editable<T> {
    /// This read as text, without later changes of `value`, for example to keep it while a form is open.
    /// [`Documents::restore`] reads the text.
    pub fn to_json(&self) -> String {
        let id = self.id.get_or_init(|| ReadId::new(self.member, Uuid::new_v4().as_u128()));
        let text = Text { version: TEXT_VERSION, id: id.to_string(), read: self.basis.clone() };
        serde_json::to_string(&text).expect("all its maps have string keys")
    }
}

impl<T: Serialize + DeserializeOwned> Documents<T> {
    /// Reads a document for [`save`](Self::save). Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Option<Editable<T>>, Error> {
        let (basis, value) = self.read_basis(key.as_ref()).await?;
        value.map(|value| self.document(basis, value)).transpose()
    }

    /// Like [`read`](Self::read), but an absent key starts as `default`. If two sites both start with a stock of 10 and
    /// sell one, a sum is 8.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn read_or(&self, key: impl AsRef<[u8]>, default: T) -> Result<Editable<T>, Error> {
        let (basis, value) = self.read_basis(key.as_ref()).await?;
        self.document(basis, value.unwrap_or(default))
    }

    /// The read that [`Editable::to_json`] has stored. This sends no request.
    ///
    /// # Errors
    /// [`Error::Decode`] if the text is not that of a read of this keyspace.
    pub fn restore(&self, text: &str) -> Result<Editable<T>, Error> {
        let keyspace = self.keyspace.name();
        let parse = || {
            let Text { version, id, read } = serde_json::from_str(text)?;
            if version != TEXT_VERSION || read.keyspace != keyspace {
                return Err(serde_json::Error::custom("the stored read is of another keyspace or a later release"));
            }
            let id: ReadId = id.parse().map_err(serde_json::Error::custom)?;
            Ok(Editable { value: T::deserialize(&read.before)?, basis: read, member: id.member, id: id.into() })
        };
        parse().map_err(|cause| Error::Decode { keyspace: keyspace.to_owned(), key: Bytes::new(), cause })
    }

    /// Writes the changes of a document since its read, as [`update`](Self::update) does, and returns the document. If a
    /// stored read is restored and saved again with the same changes, they count once.
    ///
    /// # Errors
    /// As [`update`](Self::update). [`Refusal::Outdated`] if the document was deleted since the read.
    /// [`Refusal::AlreadySaved`] if the read was saved with other changes.
    pub async fn save(&self, document: Editable<T>) -> Result<T, Error> {
        let Editable { value, basis, id, .. } = document;
        let Basis { key, stored, before, .. } = &basis;
        let mut updated = self.to_json(key, &value)?;
        if !stored.is_null() {
            updated = rebased(&self.keyspace, key, stored, before, &updated).await?;
        }
        from_json::<T>(updated.clone()).map_err(|cause| self.encode_error(key, cause))?;
        check_conflicts(&basis.keyspace, key, &basis.conflicts, stored, &updated)?;
        basis.write(&self.keyspace, &updated, id.into_inner()).await?;
        Ok(value)
    }

    async fn read_basis(&self, key: &[u8]) -> Result<(Basis, Option<T>), Error> {
        let keyspace = self.keyspace.name();
        let (record, context) = self.keyspace.client().get_with_context(keyspace, key).await?;
        let basis = Basis {
            keyspace: keyspace.to_owned(),
            key: Bytes::copy_from_slice(key),
            context: context.map(|context| BASE64.encode(context.as_bytes())),
            stored: record.as_ref().map_or(Ok(Value::Null), |record| decode(keyspace, key, record))?,
            before: Value::Null,
            conflicts: record.as_ref().map(conflict_paths).unwrap_or_default(),
        };
        Ok((basis, record.map(|record| decode(keyspace, key, &record)).transpose()?))
    }

    fn document(&self, mut basis: Basis, value: T) -> Result<Editable<T>, Error> {
        basis.before = self.to_json(&basis.key, &value)?;
        let member = self.keyspace.client().connected_server_id().unwrap_or(0);
        Ok(Editable { value, basis, member, id: OnceLock::new() })
    }
}

impl Basis {
    async fn write(&self, keyspace: &crate::Keyspace, updated: &Value, id: Option<ReadId>) -> Result<(), Error> {
        let fields = document::difference(&self.stored, updated).map_err(|error| Error::Refused(error.into()))?;
        if fields.is_empty() && id.is_none() {
            return Ok(());
        }
        let context = self.context.as_ref().map(|text| BASE64.decode(text).unwrap_or_default());
        let supersede = match context {
            _ if fields.is_empty() => Supersede::Held,
            Some(context) => Supersede::Shown(SealedContext::from_bytes(context)),
            None => Supersede::Nothing,
        };
        let send = |fields| {
            let action = Action::SetFields(fields);
            let edit = Edit {
                keyspace: keyspace.name().to_owned(),
                key: self.key.clone(),
                action,
                supersede: supersede.clone(),
            };
            let batch = keyspace.client().batch().edit(edit);
            if id.is_some() { batch.idempotent().commit() } else { batch.commit() }
        };
        let mut directives = self.defaults(&fields);
        directives.extend(id.map(|id| Directive::Read(id).into()));
        match send([&fields[..], &directives].concat()).await {
            // A node of release 0.6 takes a directive for the path of a field.
            Err(Error::Refused(Refusal::Document(text))) if text.starts_with("`?") || text.starts_with("`#") => {
                send(fields).await.map(drop)
            }
            result => result.map(drop),
        }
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
