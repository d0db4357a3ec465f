//! The keys that existed before an import, and that its file does not have.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use polyarch_client::{Client, Error, Record};

/// Hashes of keys, each with that of its values. A collision can only keep a key.
#[derive(Debug, Default)]
pub struct Omitted {
    hasher: RandomState,
    versions: HashMap<u64, u64>,
}

impl Omitted {
    /// All present keys of a keyspace.
    pub async fn all(client: &Client, keyspace: &str) -> Result<Self, Error> {
        let mut omitted = Self::default();
        let mut scan = client.scan(keyspace, "");
        while let Some((key, record)) = scan.next().await? {
            omitted.versions.insert(omitted.hasher.hash_one(&key[..]), omitted.version(&record));
        }
        Ok(omitted)
    }

    /// The number of keys.
    pub fn count(&self) -> u64 {
        self.versions.len() as u64
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.versions.remove(&self.hasher.hash_one(key));
    }

    /// Whether an omitted key has the values that it had before the import. `None` for any other key.
    pub(super) fn is_unchanged(&self, key: &[u8], record: &Record) -> Option<bool> {
        self.versions.get(&self.hasher.hash_one(key)).map(|version| *version == self.version(record))
    }

    fn version(&self, record: &Record) -> u64 {
        self.hasher.hash_one(record.values().collect::<Vec<_>>())
    }
}
