//! Strict keyspaces.

use polyarch_model::api::Written;
use polyarch_model::api::admin::Command;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Schema: strict keyspaces
impl Client {
    /// Makes a keyspace strict, or not. It needs the `admin` role.
    ///
    /// A strict `mv` keyspace has no writers, for programs that share a login and a node. A put without a context always
    /// adds a sibling, and a delete without one is rejected. [`Supersede::all`](crate::Supersede::all) replaces all values.
    ///
    /// # Errors
    /// As for [`Client::put`].
    pub async fn set_strict(&self, keyspace: &str, is_strict: bool) -> Result<Written, Error> {
        self.administer(Command::SetStrict { keyspace: keyspace.to_owned(), is_strict }, written).await
    }

    /// Returns whether a keyspace is strict.
    ///
    /// # Errors
    /// As for [`Client::get`].
    pub async fn is_strict(&self, keyspace: &str) -> Result<bool, Error> {
        Ok(self.keyspace_schema(keyspace).await?.is_strict)
    }
}
