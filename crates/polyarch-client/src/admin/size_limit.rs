//! The size limits of Redis databases.

use polyarch_model::api::admin::Command;
use polyarch_model::api::{Report, Response, Written};

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Schema: size limits
impl Client {
    /// Sets the size in bytes above which a Redis database evicts its least recently written keys, or with `None` removes
    /// the limit. It creates a database that does not exist yet, and needs the `admin` role.
    ///
    /// # Errors
    /// As for [`Client::put`]. The keyspace must be a Redis database that is not certified.
    pub async fn set_size_limit(&self, keyspace: &str, bytes: Option<u64>) -> Result<Written, Error> {
        self.administer(Command::SetSizeLimit { keyspace: keyspace.to_owned(), bytes }, written).await
    }

    /// Returns the size limit of a Redis database in bytes, if it has one.
    ///
    /// # Errors
    /// As for [`Client::get`]. The keyspace must be a Redis database.
    pub async fn size_limit(&self, keyspace: &str) -> Result<Option<u64>, Error> {
        let limit = |response| match response {
            Response::SizeLimit(bytes) => Some(bytes),
            _ => None,
        };
        self.call(Report::SizeLimit { keyspace: keyspace.to_owned() }, limit).await
    }
}
