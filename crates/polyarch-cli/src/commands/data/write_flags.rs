//! The flags that all commands with an atomic write share.

use std::time::Duration;

use clap::Args;
use polyarch_client::{Batch, Client, Error, Session, Written};

use super::conditions::{ConditionArguments, Conditions};
use super::idempotency::IdempotencyArguments;
use crate::commands::print_written;
use crate::connection::{SessionArguments, parse_duration};
use crate::failure::Failure;

/// The idempotency key, the output format and the session of a write.
#[derive(Debug, Args)]
pub(super) struct WriteArguments {
    #[command(flatten)]
    idempotency: IdempotencyArguments,
    /// Print one JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    session: SessionArguments,
}

impl WriteArguments {
    pub(super) fn session(&self, client: &Client) -> Result<Session, Failure> {
        self.session.session(client)
    }

    /// Commits a batch under the idempotency key, if there is one.
    pub(super) async fn commit(&self, batch: Batch) -> Result<Written, Error> {
        self.idempotency.add_to(batch).commit().await
    }

    /// Like [`commit`](Self::commit), and prints the result if `--json` is given.
    pub(super) async fn commit_and_print(&self, batch: Batch) -> Result<Written, Failure> {
        let written = self.commit(batch).await?;
        print_written(&written, self.json)?;
        Ok(written)
    }
}

/// The flags of `put` and `patch`.
#[derive(Debug, Args)]
pub(super) struct StoreArguments {
    /// Make the key expire after this time, such as 30s, 15m or 8h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    ttl: Option<Duration>,
    #[command(flatten)]
    pub(super) conditions: ConditionArguments,
    #[command(flatten)]
    pub(super) write: WriteArguments,
}

impl StoreArguments {
    /// Commits a write of the key with its deadline and its conditions, and prints the result if `--json` is given.
    pub(super) async fn commit(
        &self,
        mut batch: Batch,
        conditions: Conditions,
        keyspace: &str,
        key: &[u8],
    ) -> Result<Written, Failure> {
        if let Some(ttl) = self.ttl {
            batch = batch.expire(keyspace, key, ttl);
        }
        self.write.commit_and_print(conditions.add_to(batch, keyspace, key)).await
    }
}
