//! Typed access to JSON documents through serde.

mod bulk;
mod decoding;
mod defaults;
mod document;
mod edit;
mod live;
mod merger;
mod model;
mod rebase;
mod registers;
mod resolve;
mod results;
mod save;
mod siblings;
mod variants;
mod view;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::api::edit::Action;
use polyarch_model::api::{Refusal, Supersede, Written};
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

use self::decoding::from_json;
pub(crate) use self::defaults::Defaults;
pub use self::document::Document;
pub use self::edit::{DocumentEdit, EditOutcome};
pub use self::live::LiveView;
pub use self::merger::FieldMerger;
use self::model::Model;
pub use self::registers::Registers;
pub(crate) use self::save::Save;
pub use self::siblings::Siblings;
pub use self::view::View;
use crate::client::Client;
use crate::document::{addition, field_pointer};
use crate::error::Error;
use crate::filter::Filter;
use crate::find::Find;
use crate::keyspace::Keyspace;
use crate::record::Record;
use crate::scan::ScanStream;

/// A handle for a `doc` keyspace whose documents have the type `T`. Created by [`Client::documents`]. Cheap to clone.
///
/// The handle uses the connection, the timeout and the session of its client. If a field has concurrent values, a read
/// returns the result of the field's merge rule, or the latest value if it has none.
/// [`read`](Self::read) also returns the open conflicts.
///
/// The methods that get, put, scan or delete whole documents also work on JSON values in an `lww` or `mv` keyspace.
/// [`Registers`] has the edits and the siblings of those.
///
/// ```no_run
/// use polyarch_client::{Client, Error, Filter};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct User {
///     name: String,
///     city: String,
/// }
///
/// # async fn example(client: Client) -> Result<(), Error> {
/// let profiles = client.session().documents::<User>("profiles");
/// profiles.put("ada", &User { name: "Ada".into(), city: "London".into() }).await?;
/// profiles.edit("ada", |user| user.city = "Paris".into()).await?;
///
/// for (key, user) in profiles.find(Filter::new().equal("city", "Paris")).all().await? {
///     println!("{key}: {}", user.name);
/// }
/// # Ok(())
/// # }
/// ```
pub struct Documents<T> {
    keyspace: Keyspace,
    /// The JSON Schema of `T`, in a handle of `Client::ensure`.
    pub(crate) schema: Option<Arc<Defaults>>,
    /// A function type, so that the handle is `Send` and `Sync` for any `T`.
    document: PhantomData<fn(T) -> T>,
}

/// # Typed documents
impl Client {
    /// Returns a typed handle for a keyspace of JSON documents. Like [`Client::keyspace`], it sends no request.
    ///
    /// Unlike `Client::ensure`, this declares nothing. The handle logs a warning if it writes an enum whose fields
    /// could mix with those of a concurrent variant.
    pub fn documents<T>(&self, keyspace: &str) -> Documents<T> {
        Documents { keyspace: self.keyspace(keyspace), schema: None, document: PhantomData }
    }
}

impl<T> Documents<T> {
    /// The name of the keyspace.
    pub fn name(&self) -> &str {
        self.keyspace.name()
    }

    /// The untyped handle for the same keyspace.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Applies a JSON merge patch (RFC 7396): each member sets a field, and `null` removes a field. Creates the document
    /// if it does not exist. The result is not checked against `T`.
    ///
    /// For a sum, a patch is a stocktake: it sets the total instead of adding to it.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Error::Encode`] if the patch cannot be serialized as JSON.
    pub async fn patch(&self, key: impl AsRef<[u8]>, patch: &impl Serialize) -> Result<Written, Error> {
        let patch = to_json(self.name(), key.as_ref(), patch)?;
        self.client().patch(self.name(), key, patch.to_string()).await
    }

    /// Adds to a field that is declared as `@sum`; see [`Client::add_to_field`].
    ///
    /// For example, `add(key, "stock", -3)` sells three without reading the document. In a handle of `Client::ensure`,
    /// an absent sum starts from the default of `T`. In any other, it starts from 0.
    ///
    /// # Errors
    /// As [`Client::add_to_field`].
    pub async fn add(&self, key: impl AsRef<[u8]>, path: &str, amount: impl Into<Value>) -> Result<Written, Error> {
        let mut fields = vec![addition(path, &amount.into())];
        if let Some(schema) = &self.schema {
            fields.extend(schema.along(&field_pointer(path)));
        }
        self.client().edit(self.name(), key.as_ref(), Action::SetFields(fields), Supersede::Held).await
    }

    /// Deletes a document. Concurrent writes of its fields are kept.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.keyspace.delete(key).await
    }

    fn client(&self) -> &Client {
        self.keyspace.client()
    }
}

impl<T: DeserializeOwned> Documents<T> {
    /// Reads a document. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Error::Decode`] if the document is not a valid `T`. [`Error::MultipleValues`] if the key has
    /// conflicting values in an `mv` keyspace.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        let record = self.keyspace.get(key.as_ref()).await?;
        record.map(|record| decode(self.name(), key.as_ref(), &record)).transpose()
    }

    /// Like [`get`](Self::get), and also returns the record of the same read, which has the document's open
    /// [conflicts](Record::conflicts).
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub async fn get_with_record(&self, key: impl AsRef<[u8]>) -> Result<Option<(T, Record)>, Error> {
        let Some(record) = self.keyspace.get(key.as_ref()).await? else { return Ok(None) };
        let document = decode(self.name(), key.as_ref(), &record)?;
        Ok(Some((document, record)))
    }

    /// Streams the documents whose keys begin with `prefix`, in key order.
    ///
    /// To set a start key or a limit, call [`Scan::into_documents`](crate::Scan::into_documents) on a scan of
    /// [`keyspace`](Self::keyspace).
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> ScanStream<T> {
        self.keyspace.scan(prefix).into_documents()
    }

    /// Starts a query for the documents that match a filter; see [`Client::find`]. Paths use the stored names of fields.
    ///
    /// In a handle of `Client::ensure`, conditions and totals use the constant defaults of `T`, except for arrays, maps and
    /// `None`. Pass those to [`Find::with_default`].
    pub fn find(&self, filter: Filter) -> Find<T> {
        let mut find = self.keyspace.find(filter).typed();
        if let Some(schema) = &self.schema {
            find.pages.query.options.defaults = schema.constants();
        }
        find
    }
}

impl<T: Serialize + DeserializeOwned> Documents<T> {
    /// Writes the whole document. Stored fields that `document` does not contain are removed.
    ///
    /// The put is rejected if it would overwrite the changes of a sum, or discard a value of an open conflict. To change a
    /// document that you have read, use [`edit`](Self::edit). To overwrite it anyway, use [`replace`](Self::replace).
    ///
    /// JSON has no NaN or infinity. Such a float is an error in an `f64` field, and is stored as `None` in an
    /// `Option<f64>` field.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Error::Encode`] if the document cannot be serialized as JSON and read back as a `T`.
    pub async fn put(&self, key: impl AsRef<[u8]>, document: &T) -> Result<Written, Error> {
        self.put_with(key, document, Supersede::Held).await
    }

    /// Like [`put`](Self::put), and also overwrites the sums and the open conflicts that the node has, as a stocktake does.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub async fn replace(&self, key: impl AsRef<[u8]>, document: &T) -> Result<Written, Error> {
        self.put_with(key, document, Supersede::all()).await
    }

    async fn put_with(&self, key: impl AsRef<[u8]>, document: &T, supersede: Supersede) -> Result<Written, Error> {
        let json = self.to_valid_json(key.as_ref(), document)?;
        let written = self.keyspace.put_with(key, json.to_string(), supersede).await?;
        variants::warn_of_mixing(self.client(), self.name(), Model::of::<T>(), &json).await;
        Ok(written)
    }

    /// Reads a document, applies `change`, and writes only the fields that changed. Returns the changed document. If the
    /// key does not exist, returns `None` and does not call `change`. Prefer [`edit`](Self::edit), which can
    /// fail, is repeated when needed, and does not conflict with other tasks of the same client.
    ///
    /// Concurrent changes to other fields are kept, and so are stored fields that `T` does not have. An element of an
    /// array keeps them if it is unchanged, or has the same id: the member that `@list` names, or else `id`.
    ///
    /// # Errors
    /// As [`get`](Self::get) and [`put`](Self::put). [`Error::OpenConflict`] if a changed field has an open conflict.
    /// [`Error::UnknownMembers`] if the change could lose stored fields that `T` does not have.
    pub async fn update(&self, key: impl AsRef<[u8]>, change: impl FnOnce(&mut T)) -> Result<Option<T>, Error> {
        let Some(mut document) = self.read(key).await? else { return Ok(None) };
        change(&mut document);
        match self.save(document).await {
            // The document was deleted after the read.
            Err(Error::Refused(Refusal::Outdated { dots, .. })) if dots.is_empty() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Rejects a document that every later read would fail on. For example, serde_json serializes NaN as `null`.
    fn to_valid_json(&self, key: &[u8], document: &T) -> Result<Value, Error> {
        let json = to_json(self.name(), key, document)?;
        T::deserialize(&json).map_err(|cause| encode_error(self.name(), key, cause))?;
        Ok(json)
    }

    fn to_text(&self, key: &[u8], document: &T) -> Result<Bytes, Error> {
        Ok(self.to_valid_json(key, document)?.to_string().into())
    }
}

impl<T> Clone for Documents<T> {
    fn clone(&self) -> Self {
        Self { keyspace: self.keyspace.clone(), schema: self.schema.clone(), document: PhantomData }
    }
}

impl<T> fmt::Debug for Documents<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Documents").field(&self.keyspace).finish()
    }
}

/// Deserializes the value of a record. `keyspace` and `key` appear in errors.
pub(crate) fn decode<T: DeserializeOwned>(keyspace: &str, key: &[u8], record: &Record) -> Result<T, Error> {
    let text = record.single_value()?;
    let decoded = serde_json::from_slice(text).or_else(|_| serde_json::from_slice(text).and_then(from_json));
    decoded.map_err(|cause| decode_error(keyspace, key, cause))
}

fn text_key(keyspace: &str, key: &[u8]) -> Result<String, Error> {
    let not_text = |_| decode_error(keyspace, key, serde_json::Error::custom("the key is not UTF-8"));
    String::from_utf8(key.to_vec()).map_err(not_text)
}

fn to_json(keyspace: &str, key: &[u8], value: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(value).map_err(|cause| encode_error(keyspace, key, cause))
}

fn decode_error(keyspace: &str, key: &[u8], cause: serde_json::Error) -> Error {
    Error::Decode { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), cause }
}

fn encode_error(keyspace: &str, key: &[u8], cause: serde_json::Error) -> Error {
    Error::Encode { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), cause }
}
