//! Transfers of Redis keys to and from a keyspace of kind `redis`.
//!
//! An import collects all `elements` of a key, from a server or from the `lines` of a file, before the `target` writes
//! any of them. `export` writes those lines.

pub(super) mod elements;
pub(super) mod export;
pub(super) mod lines;
pub(super) mod target;

use std::time::Instant;

use bytes::Bytes;
use polyarch_client::redis::{DatabaseId, Expiry};

/// Longer values are not imported, whatever the node's limits.
pub(super) const VALUE_BYTES_MAX: usize = 4 << 20;

/// A key to import.
pub(crate) struct Key {
    pub(super) database: DatabaseId,
    pub(super) name: Bytes,
    pub(super) deadline: Deadline,
}

/// When a key expires.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Deadline {
    Never,
    /// A time to live, and when it was read. An absolute time would depend on the clock of the Redis server.
    After {
        ttl_ms: i64,
        read: Instant,
    },
    /// Unix milliseconds.
    At(u64),
}

impl Deadline {
    fn expiry(self) -> Expiry {
        match self {
            Self::Never => Expiry::Never,
            Self::After { ttl_ms, read } => Expiry::In(ttl_ms - read.elapsed().as_millis() as i64),
            Self::At(deadline_ms) => Expiry::At(deadline_ms.try_into().unwrap_or(i64::MAX)),
        }
    }
}

/// Splits items into runs of at most `bytes_max`. A larger item is a run of its own.
pub(super) fn chunks<T>(
    mut items: &[T],
    bytes_max: usize,
    bytes_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let fitting =
            items.iter().scan(bytes_max, |left, item| left.checked_sub(bytes_of(item)).map(|rest| *left = rest));
        let count = fitting.count().max(1);
        items.split_off(..count)
    })
}
