//! The history and the guards of document keyspaces.

use polyarch_model::admin::Command;
use polyarch_model::catalog::KeyspaceSchema;
use polyarch_model::client::{Refusal, RequestV3, ResponseV3, Written};
use polyarch_model::controls::{Controls, HistorySetting, Login};
use polyarch_schema::Schema;

use crate::batch::{Batch, written};
use crate::client::Client;
use crate::error::Error;

/// # Schema: history and guards
impl Client {
    /// Returns the history and the guards of a keyspace. Its entries decode as [`HistoryEntry`](crate::HistoryEntry).
    ///
    /// # Errors
    /// As for [`Client::get`]. A node of an older release rejects the request.
    pub async fn controls(&self, keyspace: &str) -> Result<Controls, Error> {
        Ok(self.keyspace_schema(keyspace).await?.controls)
    }

    /// Replaces the history and the guards of a keyspace, one at a time. The history keyspace must exist.
    ///
    /// # Errors
    /// As for [`Client::set_history`].
    pub async fn set_controls(&self, keyspace: &str, controls: &Controls) -> Result<(), Error> {
        let session = self.in_session();
        for command in session.controls(keyspace).await?.commands_to(controls, keyspace) {
            session.administer(command, written).await?;
        }
        Ok(())
    }

    /// Starts, changes or ends the history of a keyspace, and creates its history keyspace. It needs the role `admin`.
    ///
    /// # Errors
    /// As for [`Client::get`]; the call can be repeated. [`Refusal::FieldRules`] if a keyspace is unsuitable.
    pub async fn set_history(&self, keyspace: &str, history: Option<HistorySetting>) -> Result<Written, Error> {
        let session = self.in_session();
        let command = Command::SetHistory { keyspace: keyspace.to_owned(), history };
        match session.administer(command.clone(), written).await {
            Err(Error::Refused(Refusal::UnknownKeyspace(missing))) if missing != keyspace => {
                let mut schema = Schema::default();
                schema.keyspaces.insert(missing, session.keyspace_schema(keyspace).await?.for_history());
                session.ensure_schema(&schema).await?;
                session.administer(command, written).await
            }
            result => result,
        }
    }

    pub(super) async fn keyspace_schema(&self, keyspace: &str) -> Result<Box<KeyspaceSchema>, Error> {
        let schema = |response| if let ResponseV3::Schema(schema) = response { Some(schema) } else { None };
        let found = self.read(RequestV3::Schema { keyspace: keyspace.to_owned() }, schema).await?;
        found.ok_or_else(|| Error::Refused(Refusal::UnknownKeyspace(keyspace.to_owned())))
    }
}

impl Batch {
    /// Tries the writes of documents as another login, with additional groups, and writes nothing. It needs the role
    /// `admin`. Conditions, and the grants of a JWT, are not checked.
    ///
    /// # Errors
    /// The error that the login would get from the connected node, such as [`Refusal::Guarded`].
    pub async fn try_as(self, login: &str, groups: &[String]) -> Result<(), Error> {
        let login = Box::new(Login::new(login.to_owned(), groups.to_vec(), false));
        if !self.saves.is_empty() {
            return Err(Error::invalid_call("the save of a typed document cannot be tried; use `put` or `patch`"));
        }
        let mut commit = Box::new(self.options);
        commit.edits = self.edits;
        self.client.administer(Command::TryWrite { login, commit }, written).await.map(drop)
    }
}
