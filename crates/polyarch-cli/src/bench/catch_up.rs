//! Benchmarks of the time that a restarted node or a new node takes to catch up.

use std::time::Instant;

use super::cluster::Cluster;
use super::figures::{ArrivalFigures, ReturnFigures};
use super::load::Clients;
use super::plan::{Missed, Point};
use super::progress::Progress;
use crate::failure::Failure;

/// The number of clients that make the writes which the node misses.
const WRITERS: u32 = 64;

/// Stops or kills a node, lets the others accept writes, and starts it again.
pub(super) async fn catch_up(cluster: &mut Cluster, missed: &Missed) -> Result<ReturnFigures, Failure> {
    cluster.settle().await?;
    match missed.kill {
        true => cluster.kill_last().await,
        false => cluster.stop_last().await,
    }
    let point = Point { requests: Some(missed.writes), ..Point::puts(WRITERS, missed.sizes) };
    let writers = Clients::connect(cluster, &point)?;
    writers.run(cluster).await?;
    writers.close().await;
    // The returning node must not wait for replication among the other nodes.
    cluster.settle().await?;
    let begun = Instant::now();
    cluster.restart_last().await?;
    let arrival = arrived(cluster, missed.writes, begun).await?;
    Ok(ReturnFigures { killed: missed.kill, records: missed.records, arrival })
}

/// Adds a new node to a cluster that has this many records.
pub(super) async fn bootstrap(cluster: &mut Cluster, records: u64) -> Result<ArrivalFigures, Failure> {
    cluster.settle().await?;
    let begun = Instant::now();
    cluster.grow().await?;
    arrived(cluster, records, begun).await
}

/// Measures the catch-up of the last node, which has just begun to listen.
async fn arrived(cluster: &Cluster, lacked: u64, begun: Instant) -> Result<ArrivalFigures, Failure> {
    let (listening, progress) = (begun.elapsed(), Progress::waiting("catching up"));
    cluster.wait_until_equal().await?;
    let equal = begun.elapsed();
    drop(progress);
    // The node's checkpoints count towards its CPU time and its disk use.
    cluster.settle().await?;
    Ok(ArrivalFigures::of(lacked, listening, equal, &cluster.sample(&[]).await?))
}
