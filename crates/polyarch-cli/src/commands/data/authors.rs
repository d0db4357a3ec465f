//! The logins that have written the values of a document.

use std::collections::BTreeMap;

use polyarch_client::{Client, Dot, Error, HistoryEntry, Hlc, Refusal};

use super::declarations::if_available;
use crate::terminal::printable_line;

/// The authors of those writes whose entries the client can read.
#[derive(Default)]
pub(crate) struct Authors(BTreeMap<Dot, String>);

impl Authors {
    pub(crate) async fn of(
        client: &Client,
        keyspace: &str,
        key: &[u8],
        writes: impl IntoIterator<Item = (Dot, Hlc)>,
    ) -> Result<Self, Error> {
        let mut authors = Self::default();
        match if_available(authors.read(client, keyspace, key, writes.into_iter().collect()).await) {
            Ok(()) | Err(Error::Refused(Refusal::UnknownKeyspace(_))) => Ok(authors),
            Err(error) => Err(error),
        }
    }

    async fn read(
        &mut self,
        client: &Client,
        keyspace: &str,
        key: &[u8],
        writes: BTreeMap<Dot, Hlc>,
    ) -> Result<(), Error> {
        let Some(history) = client.controls(keyspace).await?.history else { return Ok(()) };
        for (dot, hlc) in writes {
            let record = client.get(&history.into, HistoryEntry::key_of(key, dot, hlc)).await?;
            let entry =
                record.and_then(|record| serde_json::from_slice::<HistoryEntry>(record.single_value().ok()?).ok());
            self.0.extend(entry.map(|entry| (dot, entry.by)));
        }
        Ok(())
    }

    /// `jwt:ada on server 2`, or only the server.
    pub(crate) fn writer(&self, dot: Dot) -> String {
        let login = self.0.get(&dot).map(|login| format!("{} on ", printable_line(login))).unwrap_or_default();
        format!("{login}server {}", dot.origin.server_id)
    }

    /// The logins by GTID.
    pub(crate) fn by_gtid(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|(dot, login)| (dot.to_string(), login.clone())).collect()
    }
}
