//! The indexes of document keyspaces.

use polyarch_model::api::admin::Command;
use polyarch_model::api::query::{IndexReport, IndexView};
use polyarch_model::api::{Report, Response, Written};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;
use crate::filter::pointer;

/// # Schema: indexes
impl Client {
    /// Adds an index of one to four [paths](crate::Filter) to a `doc` keyspace, unless the keyspace has it. It needs the
    /// `admin` role.
    ///
    /// Each node builds the index in the background, and its queries scan until [`Client::indexes`] shows it as ready.
    ///
    /// # Errors
    /// As for [`Client::put`]. At most one path can have `*`.
    pub async fn add_index(&self, keyspace: &str, paths: &[impl AsRef<str>]) -> Result<Written, Error> {
        self.administer(Command::AddIndex { keyspace: keyspace.to_owned(), paths: pointers(paths) }, written).await
    }

    /// Removes the index that has these paths in this order. It needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::add_index`]. [`Refusal::Malformed`](crate::Refusal::Malformed) if there is no such index.
    pub async fn remove_index(&self, keyspace: &str, paths: &[impl AsRef<str>]) -> Result<Written, Error> {
        self.administer(Command::RemoveIndex { keyspace: keyspace.to_owned(), paths: pointers(paths) }, written).await
    }

    /// Lists the indexes of a keyspace, with their state and size on the current node.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn indexes(&self, keyspace: &str) -> Result<Vec<IndexView>, Error> {
        Ok(self.call(Report::Indexes { keyspace: Some(keyspace.to_owned()) }, report).await?.indexes)
    }

    /// Lists the indexes of all keyspaces on the current node, and the indexes that its queries were missing. It needs the
    /// role `operate`.
    ///
    /// # Errors
    /// As for [`Client::indexes`].
    pub async fn index_report(&self) -> Result<IndexReport, Error> {
        self.call(Report::Indexes { keyspace: None }, report).await
    }
}

fn pointers(paths: &[impl AsRef<str>]) -> Vec<String> {
    paths.iter().map(|path| pointer(path.as_ref())).collect()
}

fn report(response: Response) -> Option<IndexReport> {
    match response {
        Response::Indexes(report) => Some(report),
        _ => None,
    }
}
