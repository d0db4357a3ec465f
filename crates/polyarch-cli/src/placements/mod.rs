//! Commands in all placements that `--placement 'shop-*'` selects.

pub(crate) mod each;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use polyarch_client::{Client, Error, PeerView, PlacementName};
use polyarch_transport::PlacementPattern;

use crate::commands::site::absence;
use crate::connection::Connection;
use crate::failure::Failure;
use crate::fan_out::should_run;
use crate::terminal::counted;

const CONCURRENT_MAX: usize = 16;
const BACKLOG_WAIT: Duration = Duration::from_secs(3);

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

/// The holders that the responding nodes do not reach or lag behind, each with its name and its placements.
#[derive(Default)]
pub(crate) struct Absences(BTreeMap<u32, (String, Vec<PlacementName>)>);

impl Absences {
    /// Those of the client's placement.
    pub(crate) async fn of(client: &Client) -> Result<Vec<PeerView>, Error> {
        let mut peers = client.status().await?.peers;
        // A holder that has just returned is still sending its writes.
        let is_late = |peer: &PeerView| peer.reachable && peer.behind > 0;
        if peers.iter().any(is_late) {
            if client.with_timeout(BACKLOG_WAIT).synchronize().await.is_ok() {
                return Ok(Vec::new());
            }
            peers = client.status().await?.peers;
        }
        peers.retain(|peer| should_run(peer) && (!peer.reachable || is_late(peer)));
        Ok(peers)
    }

    pub(crate) fn add(&mut self, placement: &PlacementName, away: Vec<PeerView>) {
        for peer in away {
            self.0.entry(peer.server_id).or_insert_with(|| (peer.name, Vec::new())).1.push(placement.clone());
        }
    }

    /// One sentence for each holder. It has the time only if the login may list the sites.
    pub(crate) async fn described(self, client: &Client) -> Vec<String> {
        let sites = if self.0.is_empty() { Vec::new() } else { client.root().known_sites().await.unwrap_or_default() };
        let mut lines = Vec::new();
        for (server_id, (name, placements)) in self.0 {
            let mut site = sites.iter().find(|site| site.server_id == server_id).cloned().unwrap_or_default();
            site.server_id = server_id;
            site.name = name;
            let place = if let [only] = &placements[..] {
                format!("`{only}`")
            } else {
                counted(placements.len() as u64, "placement")
            };
            lines.push(format!("{}, so its later writes in {place} are not covered", absence(&site)));
        }
        lines
    }
}
