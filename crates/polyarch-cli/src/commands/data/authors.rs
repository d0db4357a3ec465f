//! The logins that have written the values of a document.

use std::collections::BTreeMap;

use polyarch_client::{Client, Dot, Error, HistoryEntry, Hlc, Record, Refusal};

use super::declarations::if_available;
use crate::terminal::printable_line;

/// The most entries that are searched for one whose key does not have its timestamp.
const SEARCHED_ENTRIES_MAX: usize = 1_000;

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
            let record = find_entry(client, &history.into, key, dot, hlc).await?;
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

/// If the clock of the writer was behind, the entry has a later key than its timestamp gives.
async fn find_entry(client: &Client, history: &str, key: &[u8], dot: Dot, hlc: Hlc) -> Result<Option<Record>, Error> {
    let usual = HistoryEntry::key_of(key, dot, hlc);
    if let Some(record) = client.get(history, &usual).await? {
        return Ok(Some(record));
    }
    let prefix = [key, b"@"].concat();
    let ending = format!("-{dot}");
    let mut scan = client.scan(history, &prefix).reverse();
    for _ in 0..SEARCHED_ENTRIES_MAX {
        let Some((found, record)) = scan.next().await?.filter(|(found, _)| *found > usual) else { break };
        if found.ends_with(ending.as_bytes()) && HistoryEntry::document_of(&found) == Some(key) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
