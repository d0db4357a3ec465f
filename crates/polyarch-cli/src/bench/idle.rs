//! The resource use of an idle cluster.

use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::figures::{CpuFigures, IdleFigures};
use super::plan::Rest;
use super::progress::Progress;
use crate::failure::Failure;

/// The time for members to report their final progress to each other, which they do every few seconds.
const SETTLING: Duration = Duration::from_secs(6);

/// No client is connected during the measurement. All values come from the kernel.
pub(super) async fn measure(cluster: &mut Cluster, rest: &Rest) -> Result<IdleFigures, Failure> {
    cluster.settle().await?;
    cluster.close_probes().await?;
    Progress::pass("settling", SETTLING).await;
    let (begun, cpu_before, bytes_before) = (Instant::now(), cluster.cpu(), cluster.loopback_bytes());
    Progress::pass("idle", Duration::from_secs(rest.seconds)).await;
    let (cpu, bytes, seconds) = (cluster.cpu(), cluster.loopback_bytes(), begun.elapsed().as_secs_f64());
    let percent = |(before, after): (Option<Duration>, Option<Duration>)| {
        Some(after?.checked_sub(before?)?.as_secs_f64() / seconds * 100.0)
    };
    let bytes = bytes.zip(bytes_before).and_then(|(after, before)| after.checked_sub(before));
    Ok(IdleFigures {
        seconds,
        core_percent: CpuFigures::summed(cpu_before.into_iter().zip(cpu).map(percent).collect(), None),
        loopback_bytes_per_s: bytes.map(|bytes| bytes as f64 / seconds),
    })
}
