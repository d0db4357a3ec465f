//! Creating and listing keyspaces.

use polyarch_model::api::{Admin, KeyspaceView, Read, Refusal, Response, Written};
use polyarch_model::cluster::catalog::KeyspaceKind;

use crate::batch::written;
use crate::client::Client;
use crate::error::Error;

/// # Schema: keyspaces
impl Client {
    /// Creates a keyspace. The definition replicates to the other nodes like any write.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::KeyspaceExists`] if the name is in use.
    pub async fn create_keyspace(&self, name: &str, kind: KeyspaceKind) -> Result<Written, Error> {
        let name = name.to_owned();
        self.call(Admin::CreateKeyspace { name, kind }, written).await
    }

    /// Creates a keyspace unless it exists, as an application does at each start.
    ///
    /// # Errors
    /// As [`Client::put`]. [`Refusal::KeyspaceExists`] if the keyspace has another kind.
    pub async fn ensure_keyspace(&self, name: &str, kind: KeyspaceKind) -> Result<(), Error> {
        let is_wanted = |view: &KeyspaceView| view.by_name && view.name == name && view.kind == kind;
        if self.keyspaces().await?.iter().any(is_wanted) {
            return Ok(());
        }
        match self.create_keyspace(name, kind).await {
            // Another client was faster.
            Err(Error::Refused(Refusal::KeyspaceExists(_))) if self.keyspaces().await?.iter().any(is_wanted) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Lists the keyspaces on the current node.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn keyspaces(&self) -> Result<Vec<KeyspaceView>, Error> {
        let keyspaces = self.call(Read::Keyspaces, |response| match response {
            Response::Keyspaces(keyspaces) => Some(keyspaces),
            _ => None,
        });
        keyspaces.await
    }
}
