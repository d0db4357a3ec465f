//! JSON for Redis keys.

use polyarch_client::RecordKey;
use polyarch_client::redis::DatabaseId;
use polyarch_crdt::redis::{Place, path_of_field};
use serde::Serialize;

use super::record::Key;

/// A key that `import --from-redis` did not copy.
#[derive(Debug, Serialize)]
pub(crate) struct LeftOutObject {
    database: u8,
    #[serde(flatten)]
    key: Key,
    /// `skipped`, `too_large`, or the name of an unsupported type.
    reason: String,
}

impl LeftOutObject {
    pub(crate) fn new(database: DatabaseId, key: &[u8], reason: &str) -> Self {
        Self { database: database.index(), key: Key::of(key), reason: reason.to_owned() }
    }
}

/// The hash field or set member that a record stores, as `/NAME`.
pub(crate) fn element_path(key: &RecordKey) -> Option<String> {
    let (_, name) = Place::parse(key.key()).filter(|_| key.keyspace().is_redis())?.element?;
    Some(path_of_field(name).as_str().to_owned())
}
