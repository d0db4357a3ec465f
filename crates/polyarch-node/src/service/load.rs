//! An instance's load: its counters, the task that samples them, and the gateways' access to the samples.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use polyarch_model::api::conflict_rate::ConflictRateView;
use polyarch_model::api::{Refusal, Report, Response};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::Service;
use super::local::LocalConnection;
use super::principal::Principal;
use crate::access::admission::Client;
use crate::access::roles::Verb;
use crate::host::memory::MemoryUse;
use crate::telemetry::gateway_stats::AllGatewayStats;
use crate::telemetry::latency::Latencies;
use crate::telemetry::load::{INTERVAL, LoadHistory, LoadSample, Requests};

/// The measurements of a service, for the metrics and the console.
pub(crate) struct Meters {
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) gateways: Arc<AllGatewayStats>,
    load: LoadHistory,
}

/// The counters at one moment.
struct Reading {
    at: Instant,
    reads: Vec<(f64, u64)>,
    writes: Vec<(f64, u64)>,
    received: Option<u64>,
}

impl Service {
    /// Runs until its task is aborted. While the driver stalls, the history has a gap.
    pub(crate) async fn sample_load(self: Arc<Self>) {
        let client = Principal::trusted(Arc::new(Client::new("load", Some(Verb::Read))), &self);
        let node = LocalConnection::open(self.clone(), client, &Handle::current());
        let mut before = self.meters.reading(Some(0));
        loop {
            sleep(INTERVAL).await;
            let (mut sample, received) = gauges(&node).await;
            let now = self.meters.reading(received);
            let per_second = |count: u64| count as f64 / (now.at - before.at).as_secs_f64();
            let reads = Requests::between(&before.reads, &now.reads);
            let writes = Requests::between(&before.writes, &now.writes);
            sample.reads_per_second = per_second(reads.count());
            sample.writes_per_second = per_second(writes.count());
            sample.replicated_per_second =
                received.zip(before.received).map(|(total, earlier)| per_second(total.saturating_sub(earlier)));
            sample.read_p99 = reads.p99();
            sample.write_p99 = writes.p99();
            self.meters.load.push(now.at, sample);
            before = now;
        }
    }
}

impl Meters {
    pub(crate) fn new(latencies: Arc<Latencies>, gateways: Arc<AllGatewayStats>) -> Self {
        Self { latencies, gateways, load: LoadHistory::default() }
    }

    fn reading(&self, received: Option<u64>) -> Reading {
        let reads = self.latencies.reads.buckets().collect();
        let writes = self.latencies.writes.buckets().collect();
        Reading { at: Instant::now(), reads, writes, received }
    }
}

impl LocalConnection {
    /// The load of the last hour, oldest first. It is empty unless the node serves HTTP.
    ///
    /// # Errors
    /// If the node serves no data, or the client may not inspect it.
    pub fn load_history(&self) -> Result<Vec<(SystemTime, LoadSample)>, Refusal> {
        let (service, permissions) = self.direct()?;
        service.authorize_direct(permissions.lock().current(), &Report::Disk.into())?;
        Ok(service.meters.load.samples(Instant::now(), SystemTime::now()))
    }
}

/// The measurements that are no rates, and the number of write sets received.
async fn gauges(node: &LocalConnection) -> (LoadSample, Option<u64>) {
    let memory_bytes = MemoryUse::measure().map(|memory| memory.used_bytes);
    let mut sample = LoadSample { memory_bytes, ..LoadSample::default() };
    if let Ok(Response::Disk(disk)) = node.call(Report::Disk).await {
        sample.disk_bytes = Some(disk.used_bytes);
    }
    if let Ok(Response::ConflictRates(rates)) = node.call(Report::ConflictRates).await {
        let percent = |rate: &ConflictRateView| 100.0 * rate.minute.conflicts as f64 / rate.minute.writes.max(1) as f64;
        sample.conflict_percent = Some(rates.iter().map(percent).fold(0.0, f64::max));
    }
    let Ok(Response::Status(status)) = node.call(Report::Status).await else { return (sample, None) };
    sample.lag_ms = Some(status.feeds.iter().map(|feed| feed.behind_ms).max().unwrap_or(0));
    (sample, Some(status.counters.received))
}
