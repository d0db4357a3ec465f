//! The history and the guards of document keyspaces.

use std::time::Duration;

use futures_util::future::try_join_all;
use polyarch_crdt::document;
use polyarch_model::api::admin::Command;
use polyarch_model::api::commit::Lifetime;
use polyarch_model::api::controls::{Controls, HistoryEntry, HistorySetting, Login};
use polyarch_model::api::keyspace_schema::KeyspaceSchema;
use polyarch_model::api::{Refusal, Report, Response, Written};
use polyarch_schema::Schema;

use crate::batch::{Batch, written};
use crate::client::Client;
use crate::error::Error;
use crate::filter::Filter;

/// The keys of entries can be long.
const ENTRIES_PER_WRITE: u32 = 250;

/// # Schema: history and guards
impl Client {
    /// Returns the history and the guards of a keyspace. Its entries decode as [`HistoryEntry`](crate::HistoryEntry).
    ///
    /// # Errors
    /// As for [`Client::get`].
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
    /// Stored entries keep their deadlines until [`Client::extend_history`].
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

    /// Gives the stored entries of a history the lifetime of this setting, where that is longer than their own. Returns
    /// their number. `progress` receives the number of examined entries. It needs the role `admin`.
    ///
    /// # Errors
    /// As for [`Client::get`]; the call can be repeated.
    pub async fn extend_history(&self, history: &HistorySetting, mut progress: impl FnMut(u64)) -> Result<u64, Error> {
        let session = self.in_session();
        let keyspace = &history.into;
        let mut entries = session.find(keyspace, Filter::new()).fields(&["/time"]).page_records(ENTRIES_PER_WRITE);
        let mut examined = 0;
        let mut extended = 0;
        while let Some(page) = entries.next_page().await? {
            let lifetimes = try_join_all(page.records.iter().map(|(key, _)| session.ttl(keyspace, key))).await?;
            let mut batch = session.batch();
            let before = extended;
            for ((key, record), lifetime) in page.records.iter().zip(lifetimes) {
                let Lifetime::Limited { deadline_ms, ttl_ms } = lifetime else { continue };
                let entry = document::read(record.single_value()?);
                let Some(time_ms) = entry["time"].as_str().and_then(HistoryEntry::unix_ms_of) else { continue };
                batch = match history.keep_ms.map(|keep_ms| time_ms.saturating_add(keep_ms).saturating_sub(deadline_ms))
                {
                    Some(0) => continue,
                    Some(missing_ms) => {
                        batch.expire(keyspace, key, Duration::from_millis(ttl_ms.saturating_add(missing_ms)))
                    }
                    None => batch.persist(keyspace, key),
                };
                extended += 1;
            }
            if extended > before {
                batch.commit().await?;
            }
            examined += page.records.len() as u64;
            progress(examined);
        }
        Ok(extended)
    }

    pub(super) async fn keyspace_schema(&self, keyspace: &str) -> Result<Box<KeyspaceSchema>, Error> {
        let schema = |response| if let Response::Schema(schema) = response { Some(schema) } else { None };
        let found = self.call(Report::Schema { keyspace: keyspace.to_owned() }, schema).await?;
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
