//! Replication lag: the time until a write is readable on every node.

use std::time::{Duration, Instant};

use polyarch_client::Client;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::cluster::{Cluster, KEYSPACE};
use super::figures::{LagFigures, LatencyFigures};
use super::generator::{Generator, random_bytes};
use super::load::{Clients, nanoseconds, new_histogram};
use super::plan::{Point, Probes};
use super::progress::Progress;
use crate::failure::Failure;

/// The pause between probes, so that the cluster has finished the previous one. It is not a multiple of any interval of
/// the nodes.
const PAUSE: Duration = Duration::from_millis(23);

/// The number of warm-up probes, which open connections and fill caches.
const UNCOUNTED: u64 = 10;

/// Measures on an otherwise idle cluster, or concurrently with clients that put values.
pub(super) async fn measure(cluster: &Cluster, probes: &Probes) -> Result<LagFigures, Failure> {
    cluster.settle().await?;
    if probes.writers == 0 {
        return watch(cluster, probes).await;
    }
    let point = Point::puts(probes.writers, probes.sizes);
    let writers = Clients::connect(cluster, &point)?;
    let lag = writers.run_during(watch(cluster, probes)).await;
    writers.close().await;
    lag
}

/// Writes on the first node, then reads on every node with the write's token, which makes the node wait for the write.
/// Polling instead would use the cores that the nodes need.
async fn watch(cluster: &Cluster, probes: &Probes) -> Result<LagFigures, Failure> {
    let nodes: Vec<Client> =
        cluster.nodes().iter().map(|node| cluster.connect(&node.address)).collect::<Result<_, _>>()?;
    let mut draw = Generator::new(Point::puts(1, probes.sizes).records, random_bytes(), 0);
    let key = draw.key_at(0);
    let (mut acked, mut visible, mut acked_to_visible) = (new_histogram(), new_histogram(), new_histogram());
    let progress = Progress::of("lag", probes.count);
    for probe in 0..UNCOUNTED + probes.count {
        let begun = Instant::now();
        let written = nodes[0].put(KEYSPACE, &key, draw.value()).await?;
        let took = begun.elapsed();
        read_everywhere(&nodes, &key, &written.token).await?;
        let all = begun.elapsed();
        if probe >= UNCOUNTED {
            acked.saturating_record(nanoseconds(took));
            visible.saturating_record(nanoseconds(all));
            acked_to_visible.saturating_record(nanoseconds(all - took));
            progress.set(probe - UNCOUNTED);
        }
        sleep(PAUSE).await;
    }
    for node in nodes {
        node.close().await;
    }
    Ok(LagFigures {
        probes: probes.count,
        writers: probes.writers,
        acked_ms: LatencyFigures::of(&acked),
        visible_ms: LatencyFigures::of(&visible),
        acked_to_visible_ms: LatencyFigures::of(&acked_to_visible),
    })
}

/// Reads a key on every node. Each responds once it has applied the token's writes.
async fn read_everywhere(nodes: &[Client], key: &str, token: &[u8]) -> Result<(), Failure> {
    let mut reads = JoinSet::new();
    for node in nodes {
        let (session, key) = (node.resume(token).map_err(Failure::refused)?, key.to_owned());
        reads.spawn(async move { session.get(KEYSPACE, key).await });
    }
    while let Some(read) = reads.join_next().await {
        read.map_err(Failure::refused)??;
    }
    Ok(())
}
