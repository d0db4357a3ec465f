//! Reads of documents that can be changed and saved later.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use polyarch_crdt::SealedContext;
use polyarch_crdt::document::ReadId;
use polyarch_crdt::merge::Candidate;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use uuid::Uuid;

use super::model::Model;
use super::resolve::candidates;
use super::save::{Basis, Save};
use super::{Documents, decode, to_json};
use crate::error::Error;
use crate::record::Record;

const TEXT_VERSION: u32 = 1;

/// One read of a document. It dereferences to `T`: change it, and pass it to [`Documents::save`].
///
/// A save consumes the read, because a second one would add to a sum again.
pub struct Document<T> {
    value: T,
    key: String,
    pub(super) basis: Basis,
    /// The member that served the read.
    member: u32,
    /// Only a read that was stored as text can be saved twice, and needs an identity.
    id: OnceLock<ReadId>,
}

#[derive(Serialize, Deserialize)]
struct Text {
    version: u32,
    id: String,
    read: Basis,
}

impl<T> Document<T> {
    /// The key. Bytes that are not UTF-8 appear as U+FFFD.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The concurrent values of each field that no rule merges, by JSON Pointer. The document has the last of each.
    pub fn conflicts(&self) -> BTreeMap<&str, Vec<Candidate>> {
        self.basis.conflicts.iter().map(|conflict| (conflict.path.as_str(), candidates(conflict))).collect()
    }

    /// The value alone.
    pub fn into_value(self) -> T {
        self.value
    }

    /// This read as text, without later changes, for example to keep it while a form is open. [`Documents::restore`]
    /// reads the text.
    pub fn to_json(&self) -> String {
        let id = self.id.get_or_init(|| ReadId::new(self.member, Uuid::new_v4().as_u128()));
        let text = Text { version: TEXT_VERSION, id: id.to_string(), read: self.basis.clone() };
        serde_json::to_string(&text).expect("all its maps have string keys")
    }

    fn new(value: T, basis: Basis, member: Option<u32>) -> Self {
        let key = String::from_utf8_lossy(&basis.key).into_owned();
        Self { value, key, basis, member: member.unwrap_or(0), id: OnceLock::new() }
    }
}

impl<T: Serialize + DeserializeOwned> Document<T> {
    pub(super) fn stored(keyspace: &str, key: &[u8], record: &Record, member: Option<u32>) -> Result<Self, Error> {
        let value = decode(keyspace, key, record)?;
        let mut document = Self::absent(keyspace, key, value, record.context(), member)?;
        document.basis.stored = decode(keyspace, key, record)?;
        document.basis.conflicts = record.conflicts().to_vec();
        Ok(document)
    }

    pub(super) fn absent(
        keyspace: &str,
        key: &[u8],
        default: T,
        context: Option<&SealedContext>,
        member: Option<u32>,
    ) -> Result<Self, Error> {
        let basis = Basis {
            keyspace: keyspace.to_owned(),
            key: Bytes::copy_from_slice(key),
            context: context.map(|context| BASE64.encode(context.as_bytes())),
            stored: Value::Null,
            before: to_json(keyspace, key, &default)?,
            conflicts: Vec::new(),
            is_saved: None,
        };
        Ok(Self::new(default, basis, member))
    }

    pub(super) fn into_save(self) -> Result<(T, Save), Error> {
        let Self { value, basis, id, .. } = self;
        let after = to_json(&basis.keyspace, &basis.key, &value)?;
        Ok((value, Save { basis, after, id: id.into_inner(), model: Model::of::<T>() }))
    }
}

impl<T: Serialize + DeserializeOwned> Documents<T> {
    /// Reads a document with its conflicts, for [`save`](Self::save) or [`resolve`](Self::resolve). Returns `None` if
    /// the key does not exist.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Option<Document<T>>, Error> {
        let record = self.keyspace.get(key.as_ref()).await?;
        let member = self.client().connected_server_id();
        record.map(|record| Document::stored(self.name(), key.as_ref(), &record, member)).transpose()
    }

    /// Like [`read`](Self::read), but an absent key starts as `default`. If two sites both start with a stock of 10 and
    /// sell one, a sum is 8.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn read_or(&self, key: impl AsRef<[u8]>, default: T) -> Result<Document<T>, Error> {
        let (record, context) = self.client().get_with_context(self.name(), key.as_ref()).await?;
        let member = self.client().connected_server_id();
        match record {
            Some(record) => Document::stored(self.name(), key.as_ref(), &record, member),
            None => Document::absent(self.name(), key.as_ref(), default, context.as_ref(), member),
        }
    }

    /// The read that [`Document::to_json`] has stored. This sends no request.
    ///
    /// # Errors
    /// [`Error::Decode`] if the text is not that of a read of this keyspace.
    pub fn restore(&self, text: &str) -> Result<Document<T>, Error> {
        let parse = || {
            let Text { version, id, read } = serde_json::from_str(text)?;
            if version != TEXT_VERSION || read.keyspace != self.name() {
                return Err(serde_json::Error::custom("the stored read is of another keyspace or a later release"));
            }
            let id: ReadId = id.parse().map_err(serde_json::Error::custom)?;
            Ok(Document { id: id.into(), ..Document::new(T::deserialize(&read.before)?, read, None) })
        };
        parse().map_err(|cause| Error::Decode { keyspace: self.name().to_owned(), key: Bytes::new(), cause })
    }

    /// Writes the changes of a document since its read, as [`edit`](Self::edit) does, and returns its value. If a
    /// stored read is restored and saved again with the same changes, they count once.
    ///
    /// # Errors
    /// As [`update`](Self::update). [`Refusal::Outdated`](crate::Refusal::Outdated) if a changed object was deleted
    /// since the read, or replaced as a `@whole`.
    /// [`Refusal::AlreadySaved`](crate::Refusal::AlreadySaved) if the read was saved with other changes.
    pub async fn save(&self, document: Document<T>) -> Result<T, Error> {
        document.basis.check_keyspace(self.name())?;
        let (value, save) = document.into_save()?;
        self.client().batch().with_save(save).commit().await?;
        Ok(value)
    }
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Document<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

/// Serializes the value alone.
impl<T: Serialize> Serialize for Document<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}

impl<T: fmt::Debug> fmt::Debug for Document<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document").field("key", &self.key).field("value", &self.value).finish_non_exhaustive()
    }
}
