//! Reads and writes of many keys.

use std::borrow::Borrow;
use std::collections::HashSet;

use bytes::Bytes;
use futures_util::future::try_join_all;
use polyarch_model::api::{Refusal, RefusalKind, Supersede};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Documents, decode};
use crate::error::Error;
use crate::keyspace::Keyspace;

const READS_IN_FLIGHT: usize = 256;
const BATCH_KEYS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A key and its JSON.
type Put = (Bytes, Bytes);

impl<T: DeserializeOwned> Documents<T> {
    /// Reads any number of keys, and returns those that exist, in the order of the request. It is not a snapshot.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn get_many<I>(&self, keys: I) -> impl Future<Output = Result<Vec<(String, T)>, Error>> + use<'_, T, I>
    where
        I: IntoIterator<Item: AsRef<str>>,
    {
        // A future that held the caller's iterator would often not be `Send`.
        let mut keys: Vec<String> = keys.into_iter().map(|key| key.as_ref().to_owned()).collect();
        let mut seen = HashSet::new();
        keys.retain(|key| seen.insert(key.clone()));
        async move {
            let mut documents = Vec::new();
            for part in keys.chunks(READS_IN_FLIGHT) {
                let records = try_join_all(part.iter().map(|key| self.keyspace.get(key))).await?;
                for (key, record) in part.iter().zip(records) {
                    let Some(record) = record else { continue };
                    documents.push((key.clone(), decode(self.name(), key.as_bytes(), &record)?));
                }
            }
            Ok(documents)
        }
    }
}

impl<T: Serialize + DeserializeOwned> Documents<T> {
    /// Puts any number of documents. It checks all of them, and then writes them in batches that fit the node's
    /// limits. Of repeated keys, the last wins.
    ///
    /// # Errors
    /// As [`put`](Self::put). [`Error::PartialWrite`] if it fails after it may have written a key.
    pub fn put_many<I, K, V>(&self, documents: I) -> impl Future<Output = Result<(), Error>> + use<'_, T, I, K, V>
    where
        I: IntoIterator<Item = (K, V)>,
        K: AsRef<[u8]>,
        V: Borrow<T>,
    {
        self.put_many_with(documents, Supersede::Held)
    }

    /// Like [`put_many`](Self::put_many), but overwrites each document as [`replace`](Self::replace) does.
    ///
    /// # Errors
    /// As [`put_many`](Self::put_many).
    pub fn replace_many<I, K, V>(&self, documents: I) -> impl Future<Output = Result<(), Error>> + use<'_, T, I, K, V>
    where
        I: IntoIterator<Item = (K, V)>,
        K: AsRef<[u8]>,
        V: Borrow<T>,
    {
        self.put_many_with(documents, Supersede::all())
    }

    fn put_many_with<I, K, V>(
        &self,
        documents: I,
        supersede: Supersede,
    ) -> impl Future<Output = Result<(), Error>> + use<'_, T, I, K, V>
    where
        I: IntoIterator<Item = (K, V)>,
        K: AsRef<[u8]>,
        V: Borrow<T>,
    {
        let put = |(key, document): (K, V)| {
            let key = Bytes::copy_from_slice(key.as_ref());
            self.to_text(&key, document.borrow()).map(|text| (key, text))
        };
        let puts: Result<Vec<Put>, Error> = documents.into_iter().map(put).collect();
        async move { write_all(&self.keyspace, &last_of_each_key(puts?), &supersede).await }
    }
}

fn last_of_each_key(puts: Vec<Put>) -> Vec<Put> {
    let mut seen = HashSet::new();
    let mut last: Vec<Put> = puts.into_iter().rev().filter(|(key, _)| seen.insert(key.clone())).collect();
    last.reverse();
    last
}

async fn write_all(keyspace: &Keyspace, puts: &[Put], supersede: &Supersede) -> Result<(), Error> {
    let mut written = 0;
    let mut keys_max = BATCH_KEYS_MAX;
    while written < puts.len() {
        let part = first_batch(&puts[written..], keys_max);
        let mut batch = keyspace.client().batch().retried();
        for (key, text) in part {
            batch = batch.put_with(keyspace.name(), key, text.clone(), supersede.clone());
        }
        match batch.commit().await {
            Ok(_) => {
                written += part.len();
                // One boundary between owners must not slow all later keys.
                keys_max = BATCH_KEYS_MAX.min(keys_max + keys_max.div_ceil(16));
            }
            // The limits are settings of the node, which it does not report.
            Err(Error::Refused(refusal)) if part.len() > 1 && needs_smaller_batch(&refusal) => {
                keys_max = part.len().div_ceil(2);
            }
            Err(error) => return Err(failure(error, &puts[..written], part)),
        }
    }
    Ok(())
}

/// The first puts, and at least one.
fn first_batch(puts: &[Put], keys_max: usize) -> &[Put] {
    let mut bytes = 0;
    let fitting = puts.iter().take(keys_max).take_while(|(key, text)| {
        bytes += key.len() + text.len();
        bytes <= BATCH_BYTES_MAX
    });
    &puts[..fitting.count().max(1)]
}

fn needs_smaller_batch(refusal: &Refusal) -> bool {
    refusal.kind() == RefusalKind::TooLarge || matches!(refusal, Refusal::SeveralOwners { .. })
}

fn failure(error: Error, earlier: &[Put], last: &[Put]) -> Error {
    let keys = |puts: &[Put]| puts.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>();
    let mut written = keys(earlier);
    if matches!(error, Error::Refused(Refusal::Unreplicated { .. })) {
        written.extend(keys(last));
    }
    let uncertain = if error.is_outcome_unknown() { keys(last) } else { Vec::new() };
    if written.is_empty() && uncertain.is_empty() {
        return error;
    }
    Error::PartialWrite { written, uncertain, cause: Box::new(error) }
}
