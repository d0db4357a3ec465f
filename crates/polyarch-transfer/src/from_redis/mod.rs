//! `polyarch import --from-redis`: a thread reads batches of keys from the `server`, and the keys of each batch are
//! written concurrently.

mod reader;
mod role;
mod server;
mod stream_reader;
mod summary;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use polyarch_client::{Client, Session, WriteConcern};
use tokio::sync::mpsc::Receiver;

use self::reader::{Content, Message, SourceKey};
pub use self::server::Address;
pub use self::summary::Summary;
use self::summary::{Imported, Verdict};
use crate::database::Key;
use crate::database::target::{Outcome, Target};
use crate::error::TransferError;
use crate::import::Progress;
use crate::text::quoted;

const IN_FLIGHT_MAX: usize = 512;

/// The options of `import` that apply to Redis.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Options {
    /// Whether to replace existing keys, instead of adding their missing elements.
    pub replaces: bool,
    /// Whether to count the outcomes without writing.
    pub is_dry_run: bool,
    /// The replication to wait for after the last key.
    pub concern: Option<WriteConcern>,
}

/// Copies database N of the server to the keyspace `redis-N`, until a key fails or `stop` returns an error.
///
/// An import is not atomic, so there is a summary after an error too.
pub fn run<'a>(
    address: Address,
    session: &'a Session,
    options: Options,
    progress: &'a mut dyn Progress,
    stop: LocalBoxFuture<'a, TransferError>,
) -> LocalBoxFuture<'a, (Summary, Result<(), TransferError>)> {
    Box::pin(async move {
        let client = Client::clone(session);
        let target = Target { client, replaces: options.replaces, merges: false, is_dry_run: options.is_dry_run };
        let mut transfer = Transfer { target, summary: Summary::new(options), progress };
        let ended = tokio::select! {
            ended = transfer.run(reader::spawn(address), options.concern) => ended,
            error = stop => Err(error),
        };
        (transfer.summary, ended)
    })
}

struct Transfer<'a> {
    target: Target,
    summary: Summary,
    progress: &'a mut dyn Progress,
}

impl Transfer<'_> {
    async fn run(
        &mut self,
        mut messages: Receiver<Message>,
        concern: Option<WriteConcern>,
    ) -> Result<(), TransferError> {
        loop {
            match messages.recv().await.expect("the reading thread sends `End` before it exits") {
                Message::Start(survey) => {
                    survey.role.check(survey.keys)?.iter().for_each(|warning| self.progress.note(warning));
                    self.summary.other_databases = survey.keys_in_other_databases;
                    self.progress.set_total(survey.keys);
                }
                Message::Keys(keys) => self.import(keys).await?,
                Message::End(ended) => break ended?,
            }
        }
        if let Some(concern) = concern {
            self.target.client.await_replication(concern).await?;
        }
        Ok(())
    }

    async fn import(&mut self, keys: Vec<SourceKey>) -> Result<(), TransferError> {
        let target = &self.target;
        let imports = stream::iter(keys)
            .map(|SourceKey { key, content }| async move { (import_key(target, &key, content).await, key) });
        let mut imports = imports.buffer_unordered(IN_FLIGHT_MAX);
        while let Some((outcome, key)) = imports.next().await {
            let place = || format!("database {}, key {}", key.database.index(), quoted(&key.name));
            self.summary.count(&key, &outcome.map_err(|error| error.at(place()))?);
            self.progress.advance();
        }
        self.progress.set_count(self.summary.records, "key");
        Ok(())
    }
}

async fn import_key(target: &Target, key: &Key, content: Content) -> Result<Imported, TransferError> {
    let verdict = match content {
        Content::Elements(of, elements) => Verdict::Supported(target.import(key, of, *elements).await?),
        Content::TooLarge => Verdict::Supported(Outcome::TooLarge),
        Content::Unsupported(name) => Verdict::Unsupported(name),
    };
    let is_left_out = matches!(verdict, Verdict::Supported(Outcome::TooLarge) | Verdict::Unsupported(_));
    let is_not_replaced = target.replaces && is_left_out && target.exists(key).await?;
    Ok(Imported { verdict, is_not_replaced })
}
