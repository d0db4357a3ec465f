//! `polyarch import --from-redis`: a thread reads batches of keys from the `server`, and the keys of each batch are
//! written to the `target` concurrently.

mod reader;
mod server;
mod summary;
mod target;

use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use polyarch_client::WriteConcern;
use tokio::sync::mpsc::Receiver;

use self::reader::{Message, SourceKey};
use self::server::Address;
use self::summary::Summary;
use self::target::Target;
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
    pub(super) is_dry_run: bool,
    pub(super) json: bool,
}

pub(super) fn run(url: &str, options: Options, mut connection: ConnectionArguments) -> Result<(), Failure> {
    let address = Address::parse(url)?;
    let concern = connection.take_write_concern().filter(|_| !options.is_dry_run);
    connection.run(async |connection| {
        let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
        let target = Target { session: connection.bulk_client().session(), options };
        let mut transfer = Transfer { target, summary: Summary::new(options), progress: ProgressBar::hidden() };
        let ended = tokio::select! {
            ended = transfer.run(reader::spawn(address), concern) => ended,
            signal = stop_signals.next() => Err(Failure::stopped(signal, signal.name())),
        };
        transfer.progress.finish_and_clear();
        transfer.summary.report(ended, options.json)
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
                    if survey.is_cluster {
                        note("this server is one node of a Redis Cluster; run the import for each primary");
                    }
                    self.summary.other_databases = survey.keys_in_other_databases;
                    self.progress = progress_bar(Some(survey.keys));
                }
                Message::Keys(keys) => self.import(keys).await?,
                Message::End(ended) => break ended?,
            }
        }
        if let Some(concern) = concern {
            self.target.session.await_replication(concern).await?;
        }
        Ok(())
    }

    async fn import(&mut self, keys: Vec<SourceKey>) -> Result<(), Failure> {
        let target = &self.target;
        let imports = stream::iter(keys)
            .map(|SourceKey { key, content }| async move { (target.import(&key, content).await, key) });
        let mut imports = imports.buffer_unordered(IN_FLIGHT_MAX);
        while let Some((outcome, key)) = imports.next().await {
            let place = || format!("database {}, key {}", key.database.index(), quoted(&key.name));
            self.summary.count(&key, &outcome.map_err(|error| Failure::from(error).after(place()))?);
            self.progress.inc(1);
        }
        self.progress.set_message(counted(self.progress.position(), "key"));
        Ok(())
    }
}

/// Splits items into runs of at most `bytes_max`. A larger item is a run of its own.
fn chunks<T>(mut items: &[T], bytes_max: usize, bytes_of: impl Fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let fitting =
            items.iter().scan(bytes_max, |left, item| left.checked_sub(bytes_of(item)).map(|rest| *left = rest));
        let count = fitting.count().max(1);
        items.split_off(..count)
    })
}
