//! Sends the writes that revert one unit of keys.

use std::time::Duration;

use polyarch_client::redis::{DatabaseId, Invocation, Value};
use polyarch_client::{Batch, Client, Dot, Error, RefusalKind, Uuid};
use polyarch_model::api::commit::{Commit, Condition, KeyExpiry};
use polyarch_transfer::import::merge_stream;
use polyarch_undo::{KeyName, Replay, Requests, Unsafe};

use crate::failure::Failure;

pub(super) struct UnitWriter<'a> {
    pub(super) client: &'a Client,
    /// The node of the client, which decides the idempotency keys.
    pub(super) server_id: u32,
    pub(super) replay: &'a Replay,
    /// The write sets that it has written.
    pub(super) written: Vec<Dot>,
}

/// Why the writes of a key have stopped.
pub(super) enum Stop {
    /// Another write came first, so the key needs a new plan.
    Changed,
    /// The node has rejected the write, for this reason.
    Rejected(String),
    /// The undo cannot continue.
    Failed(Failure),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        use RefusalKind::{ConditionFailed, Invalid, Misdirected, TooLarge};
        match error.refusal().map(|refusal| refusal.kind()) {
            Some(ConditionFailed) => Self::Changed,
            Some(TooLarge | Invalid | Misdirected) => Self::Rejected(error.to_string()),
            _ => Self::Failed(error.into()),
        }
    }
}

impl UnitWriter<'_> {
    pub(super) async fn write(&mut self, mut requests: Requests) -> Result<(), Stop> {
        self.run(std::mem::take(&mut requests.scripts)).await?;
        for commit in std::mem::take(&mut requests.commits) {
            self.commit(commit, requests.idempotency_key(Uuid::now_v7().as_u128())).await?;
        }
        for name in &requests.streams {
            self.import_stream(name).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, commit: Commit, marked: u128) -> Result<(), Stop> {
        let mut batch = commit.edits.into_iter().fold(self.client.batch(), Batch::edit);
        for Condition { keyspace, key, check } in commit.conditions {
            batch = batch.check(&keyspace, key, check);
        }
        if commit.is_local {
            batch = batch.local();
        }
        for KeyExpiry { keyspace, key, ttl_ms } in commit.expiries {
            batch = match ttl_ms {
                Some(ttl_ms) => batch.expire(&keyspace, key, Duration::from_millis(ttl_ms)),
                None => batch.persist(&keyspace, key),
            };
        }
        let batch = batch.first_attempt_decided_by(Uuid::from_u128(marked), self.server_id);
        self.written.extend(batch.commit().await?.dot);
        Ok(())
    }

    async fn run(&mut self, scripts: Vec<(usize, Invocation)>) -> Result<(), Stop> {
        for (index, script) in scripts {
            let replies = self.client.redis_call(self.database(index)?, [script]).await?;
            self.written.extend(replies.written.dot);
            match replies.values.first() {
                Some(Value::Integer(1)) => {}
                Some(Value::Error(error)) if !error.text().starts_with("WRONGTYPE") => {
                    return Err(Stop::Rejected(error.text().to_owned()));
                }
                _ => return Err(Stop::Changed),
            }
        }
        Ok(())
    }

    /// An import adds only what is missing, and only if the stream has nothing else.
    async fn import_stream(&self, name: &KeyName) -> Result<(), Stop> {
        let source = |commands| Ok(self.replay.keys[name].read_old(commands));
        match merge_stream(&source, self.client, self.database(name.0)?, name.1.clone()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Stop::Rejected(Unsafe::Stream.to_string())),
            Err(error) => Err(Stop::Failed(error.into())),
        }
    }

    fn database(&self, index: usize) -> Result<DatabaseId, Stop> {
        let unreachable = || Stop::Rejected("Redis commands do not reach a keyspace with this name".to_owned());
        DatabaseId::named(&self.replay.keyspaces[index].name).ok_or_else(unreachable)
    }
}
