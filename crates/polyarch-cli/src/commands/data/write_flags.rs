//! The flags that all commands with an atomic write share.

use clap::Args;
use polyarch_client::{Batch, Client, Error, Session, Written};

use super::idempotency::IdempotencyArguments;
use crate::commands::print_written;
use crate::connection::SessionArguments;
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
