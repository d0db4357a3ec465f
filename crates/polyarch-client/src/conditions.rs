//! Conditions and deadlines of a batch, and expiry of single keys.

use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::SealedContext;
use polyarch_model::api::commit::{Check, Condition, KeyExpiry, Lifetime};
use polyarch_model::api::{Read, Request, Response, Written};

use crate::batch::Batch;
use crate::client::Client;
use crate::error::Error;

impl Batch {
    /// Commits only if the key has no value. Otherwise the error is [`Refusal::Changed`](crate::Refusal::Changed).
    pub fn if_absent(self, keyspace: &str, key: impl AsRef<[u8]>) -> Self {
        self.check(keyspace, key, Check::Absent)
    }

    /// Commits only if the key still has exactly the values of the read that returned `context`, and its lifetime was not
    /// set since.
    pub fn if_unchanged(self, keyspace: &str, key: impl AsRef<[u8]>, context: SealedContext) -> Self {
        self.check(keyspace, key, Check::Unchanged(context))
    }

    /// Commits only if the key has this value and no conflicting one.
    pub fn if_value(self, keyspace: &str, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.check(keyspace, key, Check::Value(value.into()))
    }

    /// Adds a condition. The key does not have to be one that the batch writes.
    pub fn check(mut self, keyspace: &str, key: impl AsRef<[u8]>, check: Check) -> Self {
        let (keyspace, key) = (keyspace.to_owned(), Bytes::copy_from_slice(key.as_ref()));
        self.options.conditions.push(Condition { keyspace, key, check });
        self
    }

    /// Allows conditions on keys without an owner. They hold only on the node that receives the batch, so two nodes can
    /// both accept a write that requires the same state.
    pub fn local(mut self) -> Self {
        self.options.is_local = true;
        self
    }

    /// Makes the key expire after `ttl`, including a value that this batch writes.
    pub fn expire(self, keyspace: &str, key: impl AsRef<[u8]>, ttl: Duration) -> Self {
        self.set_ttl(keyspace, key.as_ref(), Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Removes the key's deadline.
    pub fn persist(self, keyspace: &str, key: impl AsRef<[u8]>) -> Self {
        self.set_ttl(keyspace, key.as_ref(), None)
    }

    fn set_ttl(mut self, keyspace: &str, key: &[u8], ttl_ms: Option<u64>) -> Self {
        self.options.expiries.push(KeyExpiry {
            keyspace: keyspace.to_owned(),
            key: Bytes::copy_from_slice(key),
            ttl_ms,
        });
        self
    }
}

/// # Expiry
///
/// Expiry, for `lww`, `mv` and `doc` keyspaces. A put without a time to live removes a key's deadline, and a patch keeps it.
impl Client {
    /// Puts a value that expires after `ttl`, by the clock of the node that accepts it.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn put_with_ttl(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Written, Error> {
        self.batch().put(keyspace, &key, value).expire(keyspace, &key, ttl).commit().await
    }

    /// Makes a key expire after `ttl`. [`Written::dot`] is `None` if the key is absent.
    ///
    /// In an `lww` or `mv` keyspace, the deadline is for the values that the node has. A later put keeps its own lifetime.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn expire(&self, keyspace: &str, key: impl AsRef<[u8]>, ttl: Duration) -> Result<Written, Error> {
        self.batch().expire(keyspace, key, ttl).commit().await
    }

    /// Removes a key's deadline. [`Written::dot`] is `None` if the key is absent or has no deadline.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn persist(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.batch().persist(keyspace, key).commit().await
    }

    /// Returns the remaining lifetime of a key.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn ttl(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Lifetime, Error> {
        let request =
            Request::from(Read::Lifetime { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key.as_ref()) });
        let lifetime = |response| match response {
            Response::Lifetime { lifetime, .. } => Some(lifetime),
            _ => None,
        };
        self.call(request, lifetime).await
    }
}
