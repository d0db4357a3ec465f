//! Reads all keys of a keyspace, in key order. The caller's `write` formats and stores them, and its error ends the
//! export.

use futures_util::future::LocalBoxFuture;
use polyarch_client::redis::{DatabaseId, Invocation, Value};
use polyarch_client::{Client, KeyspaceKind, KeyspaceView, Lifetime, Record};

use crate::error::TransferError;
use crate::json::RedisPage;
use crate::{database, deadlines};

/// Receives a key, its record, and its deadline in Unix milliseconds.
pub type WriteRecord<'a> = &'a mut dyn FnMut(&[u8], &Record, Option<u64>) -> Result<(), TransferError>;
/// Receives a Redis key, a page of elements at a time.
pub type WritePage<'a> = &'a mut dyn FnMut(&RedisPage) -> Result<(), TransferError>;
/// Runs Redis commands on data outside a cluster, such as a backup.
pub type LocalDatabase<'a> = &'a dyn Fn(Vec<Invocation>) -> Result<Vec<Value>, TransferError>;

/// Whether the keyspace can have deadlines. Reading them takes one request for each key.
pub async fn can_expire(client: &Client, view: &KeyspaceView) -> bool {
    !matches!(view.kind, KeyspaceKind::Counter | KeyspaceKind::Set)
        && !client.certification().await.is_ok_and(|certification| certification.keyspaces.contains(&view.id))
}

/// Exports a keyspace of any kind but `redis` from a node. Deadlines are read only if the keyspace [`can_expire`].
pub fn records<'a>(
    client: &'a Client,
    keyspace: &'a str,
    can_expire: bool,
    write: WriteRecord<'a>,
) -> LocalBoxFuture<'a, Result<(), TransferError>> {
    Box::pin(async move {
        let mut scan = client.scan(keyspace, "");
        while let Some(page) = scan.next_page().await? {
            let lifetimes = if can_expire {
                deadlines::lifetimes(client, keyspace, &page.records).await?
            } else {
                vec![Lifetime::Unlimited; page.records.len()]
            };
            for ((key, record), lifetime) in page.records.iter().zip(lifetimes) {
                let deadline_ms = match lifetime {
                    // The key has expired or was deleted since the scan.
                    Lifetime::Absent => continue,
                    Lifetime::Unlimited => None,
                    Lifetime::Limited { deadline_ms, .. } => Some(deadline_ms),
                };
                write(key, record, deadline_ms)?;
            }
        }
        Ok(())
    })
}

/// Exports a keyspace of kind `redis` from a node.
pub fn database<'a>(
    client: &'a Client,
    view: &'a KeyspaceView,
    write: WritePage<'a>,
) -> LocalBoxFuture<'a, Result<(), TransferError>> {
    Box::pin(async move {
        let database = DatabaseId::named(&view.name).filter(|_| view.by_name).ok_or_else(|| {
            TransferError::Refused(format!(
                "Redis commands do not reach keyspace {}, so a node cannot export it",
                view.id
            ))
            .hint("make a backup, and export the keyspace with --from-backup")
        })?;
        let run = async |commands| Ok(database::calls::run(client, database, commands).await?);
        database::export::export(run, write).await
    })
}

/// Exports a Redis database without a node.
pub fn local_database<'a>(
    source: LocalDatabase<'a>,
    write: WritePage<'a>,
) -> LocalBoxFuture<'a, Result<(), TransferError>> {
    Box::pin(database::export::export(async move |commands| source(commands), write))
}
