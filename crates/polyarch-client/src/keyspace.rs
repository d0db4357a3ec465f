//! A handle that binds a client to one keyspace.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_model::api::{Supersede, Written};

use crate::client::Client;
use crate::error::Error;
use crate::filter::Filter;
use crate::find::Find;
use crate::record::Record;
use crate::scan::Scan;

/// A handle for one keyspace of any kind, with values as bytes. Created by [`Client::keyspace`]. Cheap to clone.
///
/// The handle uses the connection, the timeout and the session of its client.
#[derive(Debug, Clone)]
pub struct Keyspace {
    client: Client,
    name: Arc<str>,
}

/// # Keyspace handles
impl Client {
    /// Returns a handle for a keyspace. No request is sent: if the keyspace does not exist, the handle's calls fail with
    /// [`Refusal::UnknownKeyspace`](crate::Refusal::UnknownKeyspace).
    pub fn keyspace(&self, name: &str) -> Keyspace {
        Keyspace { client: self.clone(), name: name.into() }
    }
}

impl Keyspace {
    /// The name of the keyspace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The client that this handle uses, for batches and administrative calls.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Reads the record of a key. Returns `None` if the key has no value.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        self.client.get(&self.name, key).await
    }

    /// Writes a value without a context, like [`Client::put`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        self.client.put(&self.name, key, value).await
    }

    /// Writes a value that replaces the siblings selected by `supersede`, such as [`Record::shown`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_with(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        self.client.put_with(&self.name, key, value, supersede).await
    }

    /// Deletes a key without a context, like [`Client::delete`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.client.delete(&self.name, key).await
    }

    /// Deletes the siblings selected by `supersede`, like [`Client::delete_with`].
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(&self, key: impl AsRef<[u8]>, supersede: Supersede) -> Result<Written, Error> {
        self.client.delete_with(&self.name, key, supersede).await
    }

    /// Starts a scan of the keys that begin with `prefix`, in key order. An empty prefix selects all keys.
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        self.client.scan(&self.name, prefix)
    }

    /// Starts a query for the documents that match a filter; see [`Client::find`].
    pub fn find(&self, filter: Filter) -> Find {
        self.client.find(&self.name, filter)
    }

    /// Adds elements to a set.
    ///
    /// # Errors
    /// As [`Client::add`].
    pub async fn add<E: Into<Bytes>>(
        &self,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Result<Written, Error> {
        self.client.add(&self.name, key, elements).await
    }

    /// Removes elements from a set.
    ///
    /// # Errors
    /// As [`Client::remove`].
    pub async fn remove<E: Into<Bytes>>(
        &self,
        key: impl AsRef<[u8]>,
        elements: impl IntoIterator<Item = E>,
    ) -> Result<Written, Error> {
        self.client.remove(&self.name, key, elements).await
    }

    /// Adds `amount`, which may be negative, to a counter.
    ///
    /// # Errors
    /// As [`Client::increment`].
    pub async fn increment(&self, key: impl AsRef<[u8]>, amount: i64) -> Result<Written, Error> {
        self.client.increment(&self.name, key, amount).await
    }

    /// Reads a counter. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// As [`Client::counter`].
    pub async fn counter(&self, key: impl AsRef<[u8]>) -> Result<Option<i128>, Error> {
        self.client.counter(&self.name, key).await
    }
}
