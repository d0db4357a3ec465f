//! Polling until nodes reach a state.

use std::time::{Duration, Instant};

use polyarch_client::StatusView;
use tokio::time::sleep;

use crate::failure::Failure;

/// The polling intervals. The slower one applies after a second.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls until the condition holds. Returns `false` after the timeout.
pub(crate) async fn wait_until(
    at_most: Duration,
    mut is_so: impl AsyncFnMut() -> Result<bool, Failure>,
) -> Result<bool, Failure> {
    let begun = Instant::now();
    while !is_so().await? {
        match begun.elapsed() {
            waited if waited > at_most => return Ok(false),
            waited if waited > Duration::from_secs(1) => sleep(SLOW_POLL_INTERVAL).await,
            _ => sleep(POLL_INTERVAL).await,
        }
    }
    Ok(true)
}

/// Waits until nodes have applied and synced the same write sets, and returns their statuses.
pub(crate) async fn wait_until_equal(
    at_most: Duration,
    mut statuses: impl AsyncFnMut() -> Result<Vec<StatusView>, Failure>,
) -> Result<Vec<StatusView>, Failure> {
    let mut last = Vec::new();
    let is_equal = wait_until(at_most, async || {
        last = statuses().await?;
        // A node with unsynced writes does not report them, but it reports no digest.
        let is_all_synced = last.iter().all(|status| !status.digest.is_empty());
        Ok(is_all_synced && last.windows(2).all(|pair| pair[0].applied == pair[1].applied))
    });
    match is_equal.await? {
        true => Ok(last),
        false => Err(Failure::unreachable(format_args!("the nodes did not converge within {} s", at_most.as_secs()))),
    }
}
