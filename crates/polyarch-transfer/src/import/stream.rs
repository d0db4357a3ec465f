//! The import of one Redis stream from outside a cluster, with which `polyarch undo` restores a stream.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use polyarch_client::Client;
use polyarch_client::redis::DatabaseId;

use crate::database::elements::Elements;
use crate::database::target::{Outcome, Target};
use crate::database::{Deadline, Key};
use crate::error::TransferError;
use crate::export::{self, LocalDatabase};
use crate::json::redis::{RedisPage, Type};

/// Merges the only key of `source`, a stream, into the key `name`. Returns whether that has added the missing items.
pub fn merge_stream<'a>(
    source: LocalDatabase<'a>,
    client: &'a Client,
    database: DatabaseId,
    name: Bytes,
) -> LocalBoxFuture<'a, Result<bool, TransferError>> {
    Box::pin(async move {
        let mut elements = Elements::default();
        let mut deadline = Deadline::Never;
        let unwritable = |error| TransferError::Local(format!("cannot write a stream to $TMPDIR: {error}"));
        let mut collect = |page: &RedisPage| {
            deadline = page.deadline_ms.map_or(Deadline::Never, Deadline::At);
            elements.extend(page.elements.clone()).map_err(unwritable)
        };
        export::local_database(source, &mut collect).await?;
        let target = Target { client: client.clone(), replaces: false, merges: true, is_dry_run: false };
        let key = Key { database, name, deadline };
        Ok(target.import(&key, Type::Stream, elements).await? == Outcome::Put)
    })
}
