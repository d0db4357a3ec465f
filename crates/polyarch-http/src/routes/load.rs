//! The load of the last hour.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use polyarch_node::LoadSample;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{List, Reply, list};
use crate::call::Call;

pub(super) fn router() -> OpenApiRouter {
    OpenApiRouter::new().routes(routes!(list_load))
}

/// The load since the previous sample. A measurement that failed is null.
#[derive(Serialize, ToSchema)]
struct Load {
    time_ms: u64,
    /// Requests of this node's clients, by any protocol.
    reads_per_second: f64,
    /// A batch, transaction or script counts once.
    writes_per_second: f64,
    /// Write sets from other members.
    replicated_per_second: Option<f64>,
    /// The 99th percentile of the latency; null without reads.
    read_p99_ms: Option<f64>,
    write_p99_ms: Option<f64>,
    /// The anonymous memory of the process.
    memory_bytes: Option<u64>,
    /// The size of the data directory.
    disk_bytes: Option<u64>,
    /// How long the oldest missing write set has been missing on this node.
    lag_ms: Option<u64>,
    /// The highest conflict rate of any keyspace in the last minute.
    conflict_percent: Option<f64>,
}

impl Load {
    fn of(time: SystemTime, sample: &LoadSample) -> Self {
        let ms = |latency: Duration| rounded(latency.as_secs_f64() * 1e3);
        Self {
            time_ms: time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64,
            reads_per_second: rounded(sample.reads_per_second),
            writes_per_second: rounded(sample.writes_per_second),
            replicated_per_second: sample.replicated_per_second.map(rounded),
            read_p99_ms: sample.read_p99.map(ms),
            write_p99_ms: sample.write_p99.map(ms),
            memory_bytes: sample.memory_bytes,
            disk_bytes: sample.disk_bytes,
            lag_ms: sample.lag_ms,
            conflict_percent: sample.conflict_percent.map(rounded),
        }
    }
}

/// List the node's load of the last hour, oldest first
///
/// The node takes a sample every 5 s. A restart discards the samples.
#[utoipa::path(
    get, path = "/v1/load", tag = "cluster",
    params(("limit" = Option<u32>, Query, minimum = 1, maximum = 720, description = "Only the newest samples.")),
    responses((status = 200, body = List<Load>)),
)]
async fn list_load(call: Call) -> Reply {
    let limit = call.number("limit", 1..=720)?.map_or(usize::MAX, |limit| limit as usize);
    let samples = call.connection()?.load_history()?;
    list(samples.iter().skip(samples.len().saturating_sub(limit)).map(|(time, sample)| Load::of(*time, sample)))
}

fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
