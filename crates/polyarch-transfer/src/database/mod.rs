//! Transfers of Redis keys to and from a keyspace of kind `redis`.
//!
//! An import collects all `elements` of a key, from a server or from the `lines` of a file, before the `target` writes
//! any of them. The elements of lists and streams have an order, which `sequence` keeps. `export` writes those lines.

pub(crate) mod calls;
pub(crate) mod elements;
pub(crate) mod export;
pub(crate) mod lines;
mod sequence;
mod stream;
pub(crate) mod target;

use std::time::Instant;

use bytes::Bytes;
use polyarch_client::redis::{DatabaseId, Invocation, Value};
use polyarch_model::limits::RedisLimits;

use crate::deadlines::{self, TOLERANCE_MS};
use calls::{invocation, text};

/// Longer values are not imported, whatever the node's limits.
pub(crate) const VALUE_BYTES_MAX: usize = RedisLimits::MAX.value_bytes_max;

/// A key to import.
pub(crate) struct Key {
    pub(crate) database: DatabaseId,
    pub(crate) name: Bytes,
    pub(crate) deadline: Deadline,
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

impl Key {
    /// A command whose first argument is this key.
    fn command(&self, name: &'static str, arguments: impl IntoIterator<Item = Bytes>) -> Invocation {
        invocation(name, &self.name, arguments)
    }

    /// The command and the option of `SET` that set the deadline, and their argument.
    fn expiry(&self) -> Option<(&'static str, &'static str, Bytes)> {
        match self.deadline {
            Deadline::Never => None,
            Deadline::After { ttl_ms, read } => {
                Some(("pexpire", "px", text((ttl_ms - read.elapsed().as_millis() as i64).max(1))))
            }
            Deadline::At(deadline_ms) => Some(("pexpireat", "pxat", text(deadline_ms.min(i64::MAX as u64)))),
        }
    }

    /// Whether the key in the cluster, whose reply to `PTTL` this is, has another deadline. For a file only an earlier
    /// one counts, because applications may have extended the deadline since the export.
    fn has_other_deadline(&self, held_ttl: &Value) -> bool {
        let held_ms = match held_ttl {
            Value::Integer(-1) => u64::MAX,
            Value::Integer(ttl_ms @ 0..) => ttl_ms.unsigned_abs(),
            _ => return false,
        };
        match self.deadline {
            Deadline::Never => held_ms != u64::MAX,
            Deadline::After { ttl_ms, read } => {
                let left_ms = ttl_ms.unsigned_abs().saturating_sub(read.elapsed().as_millis() as u64);
                held_ms.abs_diff(left_ms) > TOLERANCE_MS
            }
            Deadline::At(deadline_ms) => {
                let left = deadlines::remaining(deadline_ms).unwrap_or_default();
                left.as_millis() as u64 > held_ms.saturating_add(TOLERANCE_MS)
            }
        }
    }

    fn expire(&self) -> Option<Invocation> {
        self.expiry().map(|(name, _, time)| self.command(name, [time]))
    }
}

/// Splits items into runs of at most `bytes_max`. A larger item is a run of its own.
pub(crate) fn chunks<T>(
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
