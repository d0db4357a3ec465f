//! The waiters of blocking Redis commands.
//!
//! A blocked command waits at its client's node, and runs as a series of ordinary requests. The driver wakes it when it
//! publishes a change of one of its keys, whether a client or a peer wrote that.

mod queues;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::{Mutex, MutexGuard};
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_redis::{Flag, Invocation};

use queues::{Awaited, Queues};

/// The waiters of a node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Waiters(Arc<Mutex<Queues>>);

/// While this exists, no waiter joins or starts an attempt.
#[must_use]
pub(crate) struct PausedWaiters<'a> {
    queues: MutexGuard<'a, Queues>,
}

/// A blocking command's place in the queues of its keys. Drop it when the command has its reply.
pub struct KeyWaiter {
    waiters: Waiters,
    id: u64,
    awaited: Awaited,
}

impl Waiters {
    pub(crate) fn join(&self, database: DatabaseId, invocation: &Invocation, client: &str) -> KeyWaiter {
        let awaited = if let Some(group) = invocation.consumer_group() {
            Awaited::Group(group.clone())
        } else if invocation.has(Flag::WakesAll) {
            Awaited::Stream
        } else if invocation.spec().name.starts_with("bz") {
            Awaited::SortedSet
        } else {
            Awaited::List
        };
        let keys = invocation.awaited_keys().cloned().collect();
        KeyWaiter { waiters: self.clone(), id: self.0.lock().join(database, keys, awaited.clone(), client), awaited }
    }

    /// Wakes the waiters of records that are about to be published. The caller keeps the result until they are, because
    /// an attempt could otherwise read the old records and never be woken.
    pub(crate) fn wake<'k>(
        &self,
        changed: &(impl Iterator<Item = &'k RecordKey> + Clone),
        catalog: &Catalog,
    ) -> PausedWaiters<'_> {
        let mut queues = self.0.lock();
        for database in queues.databases() {
            let Ok(Some(keyspace)) = database.resolve(catalog) else { continue };
            let mut last = None;
            for record in changed.clone().filter(|record| record.keyspace() == keyspace) {
                let key = record.logical_key();
                if last.as_ref() != Some(&key) {
                    queues.wake(database, &key);
                }
                last = Some(key);
            }
        }
        PausedWaiters { queues }
    }

    /// Wakes the waiters of the clients whose access may have changed. They can overtake others.
    pub(crate) fn follow_users(&self, before: &Catalog, after: &Catalog) {
        let has_revocations = before.schema().revoked() != after.schema().revoked();
        self.0.lock().wake_clients(|name| has_revocations || before.users().get(name) != after.users().get(name));
    }

    /// For a change that ends all waits.
    pub(crate) fn wake_all(&self) {
        self.0.lock().wake_clients(|_| true);
    }
}

impl PausedWaiters<'_> {
    /// For a change that can affect any key.
    pub(crate) fn wake_every_key(&mut self) {
        self.queues.wake_every_key();
    }
}

impl KeyWaiter {
    /// Ready when the command is to make an attempt, and from then until [`miss`](Self::miss). The attempt must start after
    /// the last poll.
    pub fn poll_turn(&self, context: &mut Context<'_>) -> Poll<()> {
        self.waiters.0.lock().poll_turn(self.id, context.waker())
    }

    /// Reports that the attempt found nothing.
    pub fn miss(&self) {
        self.waiters.0.lock().miss(self.id);
    }

    /// The type that the command waits for, as `TYPE` names it.
    pub fn type_name(&self) -> &'static str {
        match self.awaited {
            Awaited::List => "list",
            Awaited::SortedSet => "zset",
            Awaited::Stream | Awaited::Group(_) => "stream",
        }
    }
}

impl Drop for KeyWaiter {
    fn drop(&mut self) {
        self.waiters.0.lock().leave(self.id);
    }
}

impl fmt::Debug for KeyWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyWaiter").field("id", &self.id).finish_non_exhaustive()
    }
}
