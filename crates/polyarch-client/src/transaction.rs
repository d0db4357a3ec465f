//! Optimistic transactions: the client records what it reads, and the commit requires that none of it has changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::commit::Check;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::Error;

/// The longest pause between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// One attempt of a [`Client::transaction`]. Clones belong to the same attempt.
#[derive(Debug, Clone)]
pub struct Transaction {
    client: Client,
    state: Arc<Mutex<State>>,
}

/// A keyspace and a key.
type KeyspaceKey = (String, Bytes);

#[derive(Debug, Default)]
struct State {
    reads: BTreeMap<KeyspaceKey, (Option<Bytes>, Check)>,
    /// `None` deletes the key.
    writes: BTreeMap<KeyspaceKey, Option<Bytes>>,
    has_failed_read: bool,
}

/// # Transactions
impl Client {
    /// Runs `body`, and commits its writes if nothing that it read has changed. Otherwise runs it again after a random
    /// pause, until the client's timeout. In certified keyspaces, transactions are strictly serializable.
    ///
    /// `body` can run several times, and must have no effect except through its [`Transaction`]. An attempt that is
    /// discarded can read outdated values, and values from different moments. What this function returns, value or error,
    /// is from an attempt whose reads were all current at one moment. An error of `body` writes nothing.
    ///
    /// ```no_run
    /// # use polyarch_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let is_paid = client
    ///     .transaction(|tx| async move {
    ///         let from: i64 = tx.get_json("accounts", "north").await?.unwrap_or(0);
    ///         let to: i64 = tx.get_json("accounts", "south").await?.unwrap_or(0);
    ///         if from >= 30 {
    ///             tx.put_json("accounts", "north", &(from - 30))?;
    ///             tx.put_json("accounts", "south", &(to + 30))?;
    ///         }
    ///         Ok::<_, Error>(from >= 30)
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `body`, or as [`Batch::commit`](crate::Batch::commit). [`Refusal::Changed`] if the last attempt
    /// lost a conflict. The commit has an idempotency key, so its outcome is unknown only if no quorum returns in time.
    pub async fn transaction<T, E, F>(&self, mut body: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let (until, mut failures) = (Instant::now() + self.timeout.duration(), 0);
        loop {
            // The commit checks all reads, so the first attempt saves their round trips to the leader.
            let client = Self { has_stale_reads: failures == 0, ..self.clone() };
            let (attempt, started) = (Transaction { client, state: Arc::default() }, Instant::now());
            let result = body(attempt.clone()).await;
            let conflict = match attempt.commit(self, result.is_ok()).await {
                Ok(()) => return result,
                // A context is rejected if its keyspace was truncated after the read.
                Err(
                    conflict @ Error::Refused(Refusal::Changed { .. } | Refusal::Outdated { .. } | Refusal::Context(_)),
                ) => conflict,
                Err(error) => return Err(error.into()),
            };
            // The pause scales with the attempt's duration, which is how long the attempt could lose a conflict.
            let longest = started.elapsed().saturating_mul(1 << failures.min(10)).min(BACKOFF_MAX);
            let pause = longest.mul_f64(f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX));
            if Instant::now() + pause >= until {
                return Err(conflict.into());
            }
            sleep(pause).await;
            failures += 1;
        }
    }
}

fn place(keyspace: &str, key: impl AsRef<[u8]>) -> KeyspaceKey {
    (keyspace.to_owned(), Bytes::copy_from_slice(key.as_ref()))
}

impl Transaction {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a key's value, or a document as JSON. It includes this transaction's writes, and a second read of a key
    /// returns the same value as the first.
    ///
    /// # Errors
    /// As [`Client::get`]. [`Error::MultipleValues`] if the key has a conflict.
    pub async fn get(&self, keyspace: &str, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let place = place(keyspace, key);
        if let Some(known) = self.known(&place) {
            return Ok(known);
        }
        let read = self.read(&place).await.inspect_err(|_| self.state().has_failed_read = true)?;
        self.state().reads.entry(place.clone()).or_insert(read);
        Ok(self.known(&place).flatten())
    }

    fn known(&self, place: &KeyspaceKey) -> Option<Option<Bytes>> {
        let state = self.state();
        state.writes.get(place).or_else(|| state.reads.get(place).map(|(value, _)| value)).cloned()
    }

    async fn read(&self, (keyspace, key): &KeyspaceKey) -> Result<(Option<Bytes>, Check), Error> {
        // The attempt's first read has caught up with the leader, and the commit checks all reads.
        let has_stale_reads = self.client.has_stale_reads || !self.state().reads.is_empty();
        let client = Client { has_stale_reads, ..self.client.clone() };
        let Some(record) = client.get(keyspace, key).await? else { return Ok((None, Check::Absent)) };
        let value = record.single_value()?.clone();
        let check = record.context().cloned().map_or_else(|| Check::Value(value.clone()), Check::Unchanged);
        Ok((Some(value), check))
    }

    /// Like [`Transaction::get`], for a value that is JSON.
    ///
    /// # Errors
    /// As [`Transaction::get`]. [`Error::Decode`] if the value does not match the type.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        keyspace: &str,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<T>, Error> {
        let (keyspace, key) = place(keyspace, key);
        let value = self.get(&keyspace, &key).await?;
        value.map(|value| serde_json::from_slice(&value)).transpose().map_err(|cause| Error::Decode {
            keyspace,
            key,
            cause,
        })
    }

    /// Writes a value, or a whole document, at the commit.
    pub fn put(&self, keyspace: &str, key: impl AsRef<[u8]>, value: impl Into<Bytes>) {
        self.state().writes.insert(place(keyspace, key), Some(value.into()));
    }

    /// Like [`Transaction::put`], for a value that is stored as JSON.
    ///
    /// # Errors
    /// [`Error::Encode`] if the value cannot be serialized.
    pub fn put_json(&self, keyspace: &str, key: impl AsRef<[u8]>, value: &impl Serialize) -> Result<(), Error> {
        match (serde_json::to_vec(value), place(keyspace, key)) {
            (Ok(json), place) => _ = self.state().writes.insert(place, Some(json.into())),
            (Err(cause), (keyspace, key)) => return Err(Error::Encode { keyspace, key, cause }),
        }
        Ok(())
    }

    /// Deletes a key at the commit.
    pub fn delete(&self, keyspace: &str, key: impl AsRef<[u8]>) {
        self.state().writes.insert(place(keyspace, key), None);
    }

    /// Checks the reads, and commits the writes if the body has succeeded.
    async fn commit(&self, client: &Client, has_succeeded: bool) -> Result<(), Error> {
        let State { reads, mut writes, has_failed_read } = std::mem::take(&mut *self.state());
        writes.retain(|_, _| has_succeeded);
        if (reads.is_empty() && writes.is_empty()) || (has_failed_read && !has_succeeded) {
            return Ok(());
        }
        let mut batch = if writes.is_empty() { client.batch() } else { client.batch().idempotent() };
        for ((keyspace, key), (_, check)) in reads {
            batch = batch.check(&keyspace, key, check);
        }
        for ((keyspace, key), value) in writes {
            batch = match value {
                Some(value) => batch.put(&keyspace, key, value),
                None => batch.delete(&keyspace, key),
            };
        }
        batch.commit().await.map(drop)
    }
}
