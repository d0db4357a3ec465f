//! Commands in all placements that `--placement 'shop-*'` selects.

mod absences;
pub(crate) mod each;

use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::PlacementName;
use polyarch_transport::PlacementPattern;

pub(crate) use self::absences::{Absences, Missing};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::terminal::{counted, note};

const CONCURRENT_MAX: usize = 16;

/// The placements that match. Each pattern must match one.
pub(crate) async fn selected(
    connection: &Connection,
    patterns: &[PlacementPattern],
) -> Result<Vec<PlacementName>, Failure> {
    let mut views = connection.placements().await?;
    views.retain(|view| view.holders.iter().any(|holder| !holder.status.has_left()));
    let mut names: Vec<PlacementName> = views.iter().filter_map(|view| view.name.parse().ok()).collect();
    if let Some(pattern) = patterns.iter().find(|pattern| !names.iter().any(|name| pattern.matches(name))) {
        return Err(
            Failure::usage(format_args!("no placement matches `{pattern}`")).hint("see `polyarch placement list`")
        );
    }
    names.retain(|name| patterns.iter().any(|pattern| pattern.matches(name)));
    Ok(names)
}

/// Runs `work` for several placements at a time, with a progress bar, and passes each result to `take`.
pub(crate) async fn for_each<T>(
    names: &[PlacementName],
    work: impl AsyncFn(&PlacementName) -> T,
    mut take: impl FnMut(&PlacementName, T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let style =
        ProgressStyle::with_template("{bar:30} {pos}/{len} placements  {elapsed}").expect("the template is valid");
    let progress = ProgressBar::new(names.len() as u64).with_style(style).with_finish(ProgressFinish::AndClear);
    // Unordered, so that a site that is away holds up no other.
    let mut results = stream::iter(names).map(async |name| (name, work(name).await)).buffer_unordered(CONCURRENT_MAX);
    while let Some((name, result)) = results.next().await {
        progress.suspend(|| take(name, result))?;
        progress.inc(1);
    }
    Ok(())
}

/// Names the placements that a read has left out, because they do not have its keyspace yet.
pub(crate) fn note_without_keyspace(mut names: Vec<PlacementName>) {
    names.sort();
    let listed: Vec<&str> = names.iter().map(PlacementName::as_str).collect();
    if !names.is_empty() {
        note(&format!(
            "left out {} without this keyspace: {}",
            counted(names.len() as u64, "placement"),
            listed.join(", ")
        ));
    }
}
