//! The task that reports the driver's stalls to the other members, and decides when the driver is stuck.

use std::sync::Arc;
use std::time::Duration;

use polyarch_protocol::{BLOCKED_MS, Input};
use tokio::time::sleep;
use tracing::error;

use crate::channels::ToDriverSender;
use crate::channels::call_router::CallRouter;
use crate::redis::script_runs::ScriptRuns;
use crate::telemetry::stalls::{STALL_MIN, Stalls};

/// A driver that works has this many times the timeout of one that is blocked.
const WORK_TIMEOUTS: u32 = 10;

/// How long the driver has been at one task. It counts checks, so that a pause of the process counts only once.
#[derive(Debug, Default)]
struct Task {
    steps: u64,
    cpu_time: Option<Duration>,
    age: Duration,
    /// For how long it has used no CPU time.
    blocked: Duration,
}

/// Runs until it is cancelled. `timeout` is `cluster.stall_timeout_ms`.
pub(crate) async fn watch_driver(
    stalls: Arc<Stalls>,
    router: Arc<CallRouter>,
    scripts: Arc<ScriptRuns>,
    driver: ToDriverSender,
    timeout: Duration,
) {
    let mut bypassed_at = None;
    let mut task = Task::default();
    loop {
        sleep(STALL_MIN).await;
        if stalls.has_transfer() {
            // Twice the interval, so that the notices leave no gap.
            let transfer_ms = 2 * STALL_MIN.as_millis() as u32;
            stalls.take_notice(transfer_ms);
            router.announce_stall(transfer_ms.into());
        }
        let Some(stall_ms) = stalls.own_stall() else { continue };
        scripts.report_if_slow();
        let steps = stalls.steps();
        if stall_ms >= BLOCKED_MS && bypassed_at.replace(steps) != Some(steps) {
            router.announce_blocked();
            // The driver may have stopped.
            let _ = driver.send(Input::Blocked.into());
        }
        task.check(steps, stalls.cpu_time());
        stalls.set_blocked(task.blocked >= 2 * STALL_MIN);
        if !task.is_stuck(timeout) {
            router.announce_stall(stall_ms);
        } else if !stalls.is_stuck() {
            stalls.set_stuck(true);
            error!(
                stall_ms,
                "the thread that commits writes is stuck; this node leaves its Raft group until that continues"
            );
        }
    }
}

impl Task {
    fn check(&mut self, steps: u64, cpu_time: Option<Duration>) {
        if steps != self.steps {
            *self = Self { steps, ..Self::default() };
        }
        let is_blocked = cpu_time.is_some() && cpu_time == self.cpu_time;
        self.blocked = if is_blocked { self.blocked + STALL_MIN } else { Duration::ZERO };
        self.age += STALL_MIN;
        self.cpu_time = cpu_time;
    }

    fn is_stuck(&self, timeout: Duration) -> bool {
        self.blocked >= timeout || self.age >= timeout.saturating_mul(WORK_TIMEOUTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first check at which a driver is stuck, given its steps and its CPU time at each.
    fn stuck_at(steps: fn(u64) -> u64, cpu_ms: fn(u64) -> Option<u64>) -> Option<u64> {
        let mut task = Task::default();
        (1..1_000).find(|check| {
            task.check(steps(*check), cpu_ms(*check).map(Duration::from_millis));
            task.is_stuck(4 * STALL_MIN)
        })
    }

    #[test]
    fn a_blocked_driver_is_stuck_sooner_than_one_that_works_and_one_that_finishes_tasks_never() {
        assert_eq!(stuck_at(|_| 7, |_| Some(1)), Some(5));
        assert_eq!(stuck_at(|_| 7, Some), Some(40));
        assert_eq!(stuck_at(|_| 7, |_| None), Some(40));
        assert_eq!(stuck_at(|check| check / 30, Some), None);
    }
}
