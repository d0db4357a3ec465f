//! The import of a file. One thread reads the file and another writes, in these stages:
//!
//! - `shape`: converts each record for the kind of the keyspace.
//! - `pipeline`: keeps a bounded number of records in flight, in file order for each key. `repeats` finds repeated keys.
//! - `target`: the rules for keys that already exist, `merge` those of `--merge`, and `edited` those of a spreadsheet.
//! - `summary`: counts the outcomes.
//!
//! `stream` imports one Redis stream without a file.

mod damage;
mod edited;
mod merge;
mod pipeline;
mod repeats;
mod shape;
mod stream;
pub(crate) mod summary;
mod target;

use std::io::BufRead;

use futures_util::future::LocalBoxFuture;

use self::pipeline::{Pipeline, read_ahead};
pub use self::repeats::Repeated;
pub use self::stream::merge_stream;
pub use self::summary::Summary;
pub use self::target::Target;
use crate::error::TransferError;
pub use crate::formats::source::{Dialect, Selection};
pub use crate::formats::table::cells::Typing;
pub use crate::formats::table::times::TimeOptions;
pub use crate::formats::{Format, ReadOptions};

/// The receiver of the notes and the progress of a running import.
pub trait Progress {
    /// Reports a remark for the user.
    fn note(&mut self, message: &str);

    /// Reports how many items have an outcome. `noun` is their name in the singular.
    fn set_count(&mut self, count: u64, noun: &str);

    /// Reports the number of keys in a Redis server, before the first is read.
    fn set_total(&mut self, keys: u64);

    /// Reports that one more of those keys has an outcome.
    fn advance(&mut self);
}

/// Imports `input`, which errors call `name`, until it ends, a record fails, or `stop` returns an error.
///
/// An import is not atomic. The summary counts every write, also after an error.
pub fn run<'a>(
    input: Box<dyn BufRead + Send>,
    name: String,
    options: ReadOptions,
    target: Target,
    progress: &'a mut dyn Progress,
    stop: LocalBoxFuture<'a, TransferError>,
) -> LocalBoxFuture<'a, (Summary, Result<(), TransferError>)> {
    Box::pin(async move {
        let mut messages = read_ahead(input, name.clone(), options, &target);
        let mut pipeline = Pipeline::new(target, name, progress);
        tokio::select! {
            ended = pipeline.run(&mut messages) => pipeline.finish(ended).await,
            error = stop => (pipeline.finish(Ok(())).await.0, Err(error)),
        }
    })
}
