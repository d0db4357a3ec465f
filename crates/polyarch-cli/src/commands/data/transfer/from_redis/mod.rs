//! `polyarch import --from-redis`: a thread reads batches of keys from the `server`, and the keys of each batch are
//! written concurrently.

mod reader;
mod role;
mod server;
mod stream_reader;
mod summary;

use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use polyarch_client::{Client, WriteConcern};
use tokio::sync::mpsc::Receiver;

use self::reader::{Content, Message, SourceKey};
use self::server::Address;
use self::summary::{Imported, Summary, Verdict};
use super::database::Key;
use super::database::target::{Outcome, Target};
use super::import::progress_bar;
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::json::scanner::quoted;
use crate::signals::StopSignals;
use crate::terminal::{counted, note};

const IN_FLIGHT_MAX: usize = 512;

/// The options of `import` that apply to Redis.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) replaces: bool,
    pub(super) allows_partial: bool,
    pub(super) is_dry_run: bool,
    pub(super) json: bool,
}

pub(super) fn run(url: &str, options: Options, mut connection: ConnectionArguments) -> Result<(), Failure> {
    let address = Address::parse(url)?;
    let concern = connection.take_write_concern().filter(|_| !options.is_dry_run);
    connection.run(async |connection| {
        let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
        let client = Client::clone(&connection.bulk_client().session());
        let target = Target { client, replaces: options.replaces, merges: false, is_dry_run: options.is_dry_run };
        let mut transfer = Transfer { target, summary: Summary::new(options), progress: ProgressBar::hidden() };
        let ended = tokio::select! {
            ended = transfer.run(reader::spawn(address), concern) => ended,
            signal = stop_signals.next() => Err(Failure::stopped(signal, signal.name())),
        };
        transfer.progress.finish_and_clear();
        transfer.summary.report(ended, options)
    })
}

struct Transfer {
    target: Target,
    summary: Summary,
    progress: ProgressBar,
}

impl Transfer {
    async fn run(&mut self, mut messages: Receiver<Message>, concern: Option<WriteConcern>) -> Result<(), Failure> {
        loop {
            match messages.recv().await.expect("the reading thread sends `End` before it exits") {
                Message::Start(survey) => {
                    survey.role.check(survey.keys)?.iter().for_each(|warning| note(warning));
                    self.summary.other_databases = survey.keys_in_other_databases;
                    self.progress = progress_bar(Some(survey.keys));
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

    async fn import(&mut self, keys: Vec<SourceKey>) -> Result<(), Failure> {
        let target = &self.target;
        let imports = stream::iter(keys)
            .map(|SourceKey { key, content }| async move { (import_key(target, &key, content).await, key) });
        let mut imports = imports.buffer_unordered(IN_FLIGHT_MAX);
        while let Some((outcome, key)) = imports.next().await {
            let place = || format!("database {}, key {}", key.database.index(), quoted(&key.name));
            self.summary.count(&key, &outcome.map_err(|error| error.after(place()))?);
            self.progress.inc(1);
        }
        self.progress.set_message(counted(self.progress.position(), "key"));
        Ok(())
    }
}

async fn import_key(target: &Target, key: &Key, content: Content) -> Result<Imported, Failure> {
    let verdict = match content {
        Content::Elements(of, elements) => Verdict::Supported(target.import(key, of, *elements).await?),
        Content::TooLarge => Verdict::Supported(Outcome::TooLarge),
        Content::Unsupported(name) => Verdict::Unsupported(name),
    };
    let is_left_out = matches!(verdict, Verdict::Supported(Outcome::TooLarge) | Verdict::Unsupported(_));
    let is_not_replaced = target.replaces && is_left_out && target.exists(key).await?;
    Ok(Imported { verdict, is_not_replaced })
}
