//! The results of a benchmark. `--json` prints these structures, and `benches/output.md` defines each value.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hdrhistogram::Histogram;
use polyarch_client::CountersView;
use serde::Serialize;

use super::cluster::{Cluster, NodeSample, Sample, Settings};
use super::load::Outcome;
use super::plan::{Point, name_of};

/// All results of one command.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    version: &'static str,
    unix_time: u64,
    pub(super) cluster: ClusterFigures,
    pub(super) runs: Vec<LoadFigures>,
    pub(super) lags: Vec<LagFigures>,
    pub(super) catch_up: Option<ReturnFigures>,
    pub(super) bootstrap: Option<ArrivalFigures>,
    pub(super) idle: Option<IdleFigures>,
}

#[derive(Debug, Serialize)]
pub(super) struct ClusterFigures {
    pub(super) nodes: usize,
    #[serde(flatten)]
    pub(super) settings: Settings,
}

/// The results of one load.
#[derive(Debug, Serialize)]
pub(super) struct LoadFigures {
    pub(super) workload: String,
    pub(super) clients: u32,
    pub(super) pipeline: u32,
    pub(super) connections: usize,
    pub(super) at: String,
    pub(super) key_bytes: u32,
    pub(super) value_bytes: u32,
    pub(super) keys: u64,
    pub(super) distribution: String,
    pub(super) operations: u64,
    pub(super) seconds: f64,
    pub(super) acked_per_s: f64,
    pub(super) sustained_seconds: f64,
    pub(super) sustained_per_s: f64,
    pub(super) latency_ms: LatencyFigures,
    pub(super) cpu_s_per_100k: CpuFigures,
    pub(super) link_bytes_per_write: Option<f64>,
    pub(super) traffic_bytes: TrafficFigures,
    pub(super) nodes: Vec<NodeFigures>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct LatencyFigures {
    pub(super) p50: f64,
    pub(super) p99: f64,
    pub(super) p999: f64,
    pub(super) max: f64,
}

/// The CPU use of each node, their sum if all are known, and that of the clients.
#[derive(Debug, Serialize)]
pub(super) struct CpuFigures {
    pub(super) nodes: Vec<Option<f64>>,
    pub(super) sum: Option<f64>,
    pub(super) client: Option<f64>,
}

/// The bytes that links and client connections report, and the kernel's count for the device that carried both.
#[derive(Debug, Serialize)]
pub(super) struct TrafficFigures {
    links: u64,
    clients: u64,
    loopback: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct NodeFigures {
    #[serde(flatten)]
    pub(super) footprint: Footprint,
    pub(super) syncs: u64,
    pub(super) group: Option<f64>,
    pub(super) log_bytes_per_write: Option<f64>,
    pub(super) checkpoints: u64,
    pub(super) conflicts: u64,
}

/// A node's memory and disk use. The disk use includes the state store.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Footprint {
    pub(super) server_id: u32,
    pub(super) rss_bytes: Option<u64>,
    pub(super) disk_bytes: Option<u64>,
    pub(super) state_bytes: Option<u64>,
}

/// The time until writes were readable on every node, from their start and from their acknowledgement.
#[derive(Debug, Serialize)]
pub(super) struct LagFigures {
    pub(super) probes: u64,
    pub(super) writers: u32,
    pub(super) acked_ms: LatencyFigures,
    pub(super) visible_ms: LatencyFigures,
    pub(super) acked_to_visible_ms: LatencyFigures,
}

/// The results of a node's catch-up. Its traffic and CPU time count from its start.
#[derive(Debug, Serialize)]
pub(super) struct ArrivalFigures {
    pub(super) server_id: u32,
    /// The number of missing writes or records.
    pub(super) lacked: u64,
    pub(super) listening_seconds: f64,
    pub(super) equal_seconds: f64,
    pub(super) write_sets_received: u64,
    pub(super) link_bytes_received: u64,
    pub(super) cpu_seconds: Option<f64>,
    pub(super) nodes: Vec<Footprint>,
}

/// The results of a node's restart.
#[derive(Debug, Serialize)]
pub(super) struct ReturnFigures {
    /// Whether the node was killed instead of stopped gracefully.
    pub(super) killed: bool,
    /// Records that all nodes held before.
    pub(super) records: u64,
    #[serde(flatten)]
    pub(super) arrival: ArrivalFigures,
}

/// The resource use of idle nodes.
#[derive(Debug, Serialize)]
pub(super) struct IdleFigures {
    pub(super) seconds: f64,
    pub(super) core_percent: CpuFigures,
    pub(super) loopback_bytes_per_s: Option<f64>,
}

impl Report {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            unix_time: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            cluster: ClusterFigures { nodes: cluster.nodes().len(), settings: cluster.settings().clone() },
            runs: Vec::new(),
            lags: Vec::new(),
            catch_up: None,
            bootstrap: None,
            idle: None,
        }
    }
}

impl LoadFigures {
    /// `sustained` is how long it took until every node had applied everything.
    pub(super) fn of(point: &Point, outcome: &Outcome, sustained: Duration, before: &Sample, after: &Sample) -> Self {
        let operations = outcome.latencies.len() * point.workload.operations();
        let per_100k = |cpu: Duration| cpu.as_secs_f64() / operations as f64 * 100_000.0;
        let traffic = TrafficFigures::of(before, after);
        Self {
            workload: name_of(&point.workload),
            clients: point.clients,
            pipeline: point.pipeline,
            connections: outcome.connections,
            at: name_of(&point.at),
            key_bytes: point.records.sizes.key_bytes,
            value_bytes: point.records.sizes.value_bytes,
            keys: point.records.keys,
            distribution: name_of(&point.records.distribution),
            operations,
            seconds: outcome.elapsed.as_secs_f64(),
            acked_per_s: operations as f64 / outcome.elapsed.as_secs_f64(),
            sustained_seconds: sustained.as_secs_f64(),
            sustained_per_s: operations as f64 / sustained.as_secs_f64(),
            latency_ms: LatencyFigures::of(&outcome.latencies),
            cpu_s_per_100k: CpuFigures::of(before, after, per_100k),
            link_bytes_per_write: ratio(traffic.links, outcome.writes),
            traffic_bytes: traffic,
            nodes: before
                .nodes
                .iter()
                .zip(&after.nodes)
                .map(|(before, after)| NodeFigures::of(before, after))
                .collect(),
        }
    }
}

impl LatencyFigures {
    /// The percentiles of a histogram of nanoseconds.
    pub(super) fn of(latencies: &Histogram<u64>) -> Self {
        let ms = |ns: u64| ns as f64 / 1e6;
        let at = |quantile| ms(latencies.value_at_quantile(quantile));
        Self { p50: at(0.5), p99: at(0.99), p999: at(0.999), max: ms(latencies.max()) }
    }
}

impl CpuFigures {
    fn of(before: &Sample, after: &Sample, figure: impl Fn(Duration) -> f64) -> Self {
        let used = |before: Option<Duration>, after: Option<Duration>| after?.checked_sub(before?).map(&figure);
        let nodes = before.nodes.iter().zip(&after.nodes).map(|(before, after)| used(before.cpu, after.cpu));
        Self::summed(nodes.collect(), used(before.client_cpu, after.client_cpu))
    }

    pub(super) fn summed(nodes: Vec<Option<f64>>, client: Option<f64>) -> Self {
        Self { sum: nodes.iter().copied().sum(), nodes, client }
    }
}

impl TrafficFigures {
    fn of(before: &Sample, after: &Sample) -> Self {
        let links =
            before.nodes.iter().zip(&after.nodes).map(|(before, after)| grown(before, after, |c| c.link_bytes_sent));
        Self {
            links: links.sum(),
            clients: after.client_bytes.saturating_sub(before.client_bytes),
            loopback: after
                .loopback_bytes
                .zip(before.loopback_bytes)
                .and_then(|(after, before)| after.checked_sub(before)),
        }
    }

    /// The kernel's byte count as a fraction of the count of links and clients.
    pub(super) fn kernels_share(&self) -> Option<f64> {
        ratio(self.loopback?, self.links + self.clients)
    }
}

impl NodeFigures {
    fn of(before: &NodeSample, after: &NodeSample) -> Self {
        let grown = |counter: fn(&CountersView) -> u64| grown(before, after, counter);
        let (syncs, write_sets) = (grown(|c| c.syncs), grown(|c| c.written + c.received));
        Self {
            footprint: after.footprint,
            syncs,
            group: ratio(write_sets, syncs),
            log_bytes_per_write: ratio(grown(|c| c.log_bytes), write_sets),
            checkpoints: grown(|c| c.checkpoints),
            conflicts: grown(|c| c.conflicts),
        }
    }
}

impl ArrivalFigures {
    /// The node that caught up is the last one.
    pub(super) fn of(lacked: u64, listening: Duration, equal: Duration, sample: &Sample) -> Self {
        let NodeSample { status, cpu, footprint } = sample.nodes.last().expect("a cluster has nodes");
        Self {
            server_id: footprint.server_id,
            lacked,
            listening_seconds: listening.as_secs_f64(),
            equal_seconds: equal.as_secs_f64(),
            write_sets_received: status.counters.received,
            link_bytes_received: status.counters.link_bytes_received,
            cpu_seconds: cpu.as_ref().map(Duration::as_secs_f64),
            nodes: sample.nodes.iter().map(|node| node.footprint).collect(),
        }
    }
}

/// The increase of a counter. A node that was restarted meanwhile counts from zero.
fn grown(before: &NodeSample, after: &NodeSample, counter: fn(&CountersView) -> u64) -> u64 {
    counter(&after.status.counters).saturating_sub(counter(&before.status.counters))
}

fn ratio(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::load::new_histogram;

    #[test]
    fn a_percentile_is_the_latency_that_its_share_of_requests_did_not_exceed() {
        let mut latencies = new_histogram();
        for (ms, times) in [(1, 985), (10, 10), (100, 5)] {
            latencies.record_n(ms * 1_000_000, times).unwrap();
        }
        let LatencyFigures { p50, p99, p999, max } = LatencyFigures::of(&latencies);
        for (figure, ms) in [(p50, 1.0), (p99, 10.0), (p999, 100.0), (max, 100.0)] {
            assert!((figure / ms - 1.0_f64).abs() < 0.01, "{figure} ms, not {ms}");
        }
    }

    #[test]
    fn the_kernels_count_is_compared_with_all_traffic_on_its_device() {
        let traffic = |loopback| TrafficFigures { links: 300, clients: 100, loopback };
        assert_eq!(traffic(Some(396)).kernels_share(), Some(0.99));
        assert_eq!(traffic(None).kernels_share(), None);
    }
}
