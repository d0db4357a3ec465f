//! The limits of Redis requests in the replica, and the alarm for a request that exceeds one.
//!
//! The replica reads a clock after every 1,024 records, and stops a request at its time limit. The request's own
//! changes and pattern matches count as records too, and a large record counts once for each 4 KiB.
//!
//! A request also stops as soon as it holds more changed records than a write set can have. The replies of a script's
//! commands count only until the script has received them.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use polyarch_model::api::Refusal;
use polyarch_model::api::redis::{Commands, DatabaseId};
use polyarch_model::api::redis_limit::RedisLimit;
use polyarch_model::limits::{Limits, RedisLimits};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;
use polyarch_redis::{Held, Part, Place};

use super::Open;
use crate::replica::Replica;

/// What a request can hold in memory. It includes the values that a changed record keeps, so it exceeds any write set.
const HELD_BYTES_MAX: usize = 384 << 20;

/// The time for the commands of one request. All other writes wait meanwhile.
#[derive(Clone)]
pub(in crate::replica) struct TimeLimit {
    pub(super) max: Duration,
    /// A monotonic clock. Unlike [`Now`](crate::Now), it advances while the replica works.
    pub(super) clock: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl fmt::Debug for TimeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.max.fmt(f)
    }
}

/// The limits that the driver has set.
#[derive(Debug, Default)]
pub(in crate::replica) struct RequestLimits {
    sizes: Option<RedisLimits>,
    pub(super) time: Option<TimeLimit>,
}

impl RequestLimits {
    /// The size limits in force.
    pub(in crate::replica) fn in_force(&self, limits: &Limits) -> RedisLimits {
        let configured = self.sizes.unwrap_or_else(|| RedisLimits::following(limits));
        configured.within(RedisLimits::MAX)
    }
}

/// Stops a request long before its end if no write set can hold its changes. The exact check follows its last command.
pub(super) fn check_held(held: Held) -> Result<(), Refusal> {
    let RedisLimits { changes_max, write_set_bytes_max, .. } = RedisLimits::MAX;
    if held.records > changes_max {
        return Err(Refusal::TooManyChanges { len: held.records as u64, max: changes_max as u64 });
    }
    if held.bytes > HELD_BYTES_MAX {
        return Err(Refusal::WriteTooLong { len: held.bytes as u64, max: write_set_bytes_max as u64 });
    }
    Ok(())
}

impl<S: Storage> Replica<S> {
    /// Sets the size limits of Redis requests. By default they [follow](RedisLimits::following) the other limits.
    pub fn limit_redis_sizes(&mut self, limits: RedisLimits) {
        self.redis_limits.sizes = Some(limits);
    }

    /// Limits the time of a request's Redis commands, by a monotonic clock. By default they have no limit.
    pub fn limit_redis_time(&mut self, max: Duration, clock: impl Fn() -> Duration + Send + Sync + 'static) {
        self.redis_limits.time = Some(TimeLimit { max, clock: Arc::new(clock) });
    }

    /// The size limits in force.
    pub(in crate::replica) fn redis_limits(&self) -> RedisLimits {
        self.redis_limits.in_force(&self.config.limits)
    }

    /// Checks the changes of one request. Only values count towards the configured number, so that large keys can still be
    /// deleted.
    pub(super) fn check_redis_changes(&self, changes: &[Change]) -> Result<(), Refusal> {
        let limits = self.redis_limits();
        let check = |len: usize, max: usize| {
            if len > max { Err(Refusal::TooManyChanges { len: len as u64, max: max as u64 }) } else { Ok(()) }
        };
        check(changes.len(), RedisLimits::MAX.changes_max)?;
        if changes.len() > limits.changes_max {
            check(changes.iter().filter(|change| is_value(change)).count(), limits.changes_max)?;
        }
        self.write_view().check_length_within(changes, limits.write_set_bytes_max)
    }

    /// Raises the alarm if a request was rejected at a limit.
    pub(in crate::replica) fn report_limit(&mut self, refusal: &Refusal, request: &Commands) {
        self.report_limit_of(refusal, request, &[]);
    }

    /// The same for a request that has run, in these transactions.
    pub(super) fn report_limit_of(&mut self, refusal: &Refusal, request: &Commands, opened: &[Open]) {
        let Some(limit) = RedisLimit::of(refusal) else { return };
        let was_killed = limit == RedisLimit::Script && !opened.is_empty() && self.scripting.was_killed();
        if was_killed || (limit == RedisLimit::Time && request.has_fallback) {
            return;
        }
        let failed = || opened.iter().find_map(|open| Some((open.database, open.failed_key.as_ref()?.to_vec())));
        let blamed = match limit {
            RedisLimit::Key | RedisLimit::Value => self.key_of_invalid_put(opened).or_else(failed),
            RedisLimit::Changes | RedisLimit::WriteSet => most_changed_key(opened),
            _ => failed().or_else(|| most_changed_key(opened)),
        };
        let named = || request.keys().next().map(|(database, key)| (database, key.to_vec()));
        let keyless = || request.invocations().first().map(|(database, _)| (*database, Vec::new()));
        let (database, key) = blamed.or_else(named).or_else(keyless).unwrap_or_default();
        self.event(limit.alarm(database, &key, refusal.for_redis()));
    }

    fn key_of_invalid_put(&self, opened: &[Open]) -> Option<(DatabaseId, Vec<u8>)> {
        opened.iter().find_map(|open| {
            let (record_key, _) = open.transaction.writes().find(|(record_key, write)| {
                write.put.as_ref().is_some_and(|value| self.check_redis_put(record_key, value).is_err())
            })?;
            Some((open.database, Place::parse(record_key)?.key.into_owned()))
        })
    }
}

pub(super) fn is_value(change: &Change) -> bool {
    change.effect.value().is_some() && Part::of(&change.field).is_some_and(Part::is_content)
}

/// The key with the most bytes of changes. The elements of a key are adjacent.
fn most_changed_key(opened: &[Open]) -> Option<(DatabaseId, Vec<u8>)> {
    let mut most = (0, None);
    for open in opened {
        let mut current = (0, Cow::default());
        for (record_key, bytes) in open.transaction.held_records() {
            let Some(Place { key, .. }) = Place::parse(record_key) else { continue };
            current = (if key == current.1 { current.0 + bytes } else { bytes }, key);
            if current.0 > most.0 {
                most = (current.0, Some((open.database, current.1.clone())));
            }
        }
    }
    most.1.map(|(database, key)| (database, key.into_owned()))
}
