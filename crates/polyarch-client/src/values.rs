//! Reads and writes of bytes, in a keyspace of any kind.

use bytes::Bytes;
use polyarch_crdt::SealedContext;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{Request, Response, Supersede, Written};

use crate::batch::{Batch, written};
use crate::client::Client;
use crate::error::Error;
use crate::record::Record;
use crate::scan::Scan;

/// # Keys and values
impl Client {
    /// Reads the record of a key. Returns `None` if the key has no value.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Unreachable`], [`Error::TimedOut`] or [`Error::Protocol`].
    pub async fn get(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Option<Record>, Error> {
        let request = Request::get(keyspace, Bytes::copy_from_slice(key.as_ref()));
        self.call(request, Response::into_record).await.map(Record::of)
    }

    /// Like [`Client::get`], and also returns the [context](Record::context) of the read. An absent key has one too,
    /// with the effect of [`Supersede::Nothing`].
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn get_with_context(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
    ) -> Result<(Option<Record>, Option<SealedContext>), Error> {
        let request = Request::get(keyspace, Bytes::copy_from_slice(key.as_ref()));
        let read = self.call(request, Response::into_record).await?;
        let context = read.view.context.clone();
        Ok((Record::of(read), context))
    }

    /// Writes a value without a context.
    ///
    /// | keyspace kind | effect |
    /// |---|---|
    /// | `lww` | Replaces the value. |
    /// | `mv` | Replaces the values that the same writer has put without a context. All other values stay as siblings. |
    /// | `doc` | Replaces the document. It is rejected if it would overwrite the changes of a sum, or discard a value of an open conflict. |
    /// | `set` | Adds the value as an element. |
    /// | `counter` | Sets the counter. Of concurrent puts the latest wins, and concurrent increments add to it. |
    ///
    /// A *writer* is a login and the server that its client first reached. To replace other values, use
    /// [`put_with`](Self::put_with).
    ///
    /// # Errors
    /// After [`Error::Unreachable`] and [`Error::TimedOut`], nothing was written. The same holds for [`Error::Refused`]
    /// unless [`Error::is_outcome_unknown`] is true. After [`Error::OutcomeUnknown`], the write may have been applied.
    pub async fn put(&self, keyspace: &str, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        self.put_with(keyspace, key, value, Supersede::Held).await
    }

    /// Writes a value that replaces the siblings selected by `supersede`.
    ///
    /// Pass [`Record::shown`] to replace exactly the values that a read returned, and keep concurrent writes. In an
    /// `lww` keyspace, the later value then wins, and the conflict ledger lists the other. [`Supersede::all`] replaces
    /// all values that the node has.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_with(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        self.write(keyspace, key.as_ref(), Action::Put(value.into()), supersede).await
    }

    /// Deletes a key without a context. If the key does not exist, [`Written::dot`] is `None`.
    ///
    /// In an `lww` keyspace, the delete also wins against an earlier put that the node has not received. In an `mv`
    /// keyspace, it is rejected if the key has a value that a [`put`](Self::put) would keep; use
    /// [`delete_with`](Self::delete_with).
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        self.delete_with(keyspace, key, Supersede::Held).await
    }

    /// Deletes the siblings selected by `supersede`: [`Record::shown`] or [`Supersede::all`]. With the context of a read,
    /// later and concurrent writes are kept.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
        supersede: Supersede,
    ) -> Result<Written, Error> {
        self.write(keyspace, key.as_ref(), Action::Delete, supersede).await
    }

    /// Starts a batch: changes to several keys that become visible atomically.
    pub fn batch(&self) -> Batch {
        Batch::new(self.clone())
    }

    /// Starts a scan of the keys that begin with `prefix`, in key order. An empty prefix selects all keys.
    pub fn scan(&self, keyspace: &str, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self.clone(), keyspace, prefix.as_ref())
    }

    async fn write(&self, keyspace: &str, key: &[u8], action: Action, supersede: Supersede) -> Result<Written, Error> {
        let edit = Edit { keyspace: keyspace.to_owned(), key: Bytes::copy_from_slice(key), action, supersede };
        self.call(vec![edit], written).await
    }
}
