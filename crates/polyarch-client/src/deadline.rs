//! Call deadlines: a total time, or a time without progress.
//!
//! Progress means that the request is being sent, or that responses are arriving. Once the client is connected, 20
//! round trips are added to a limit on the time without progress. A read that loses its connection in the middle of a
//! transfer is repeated at most three times.

use std::pin::pin;
use std::time::Duration;

use polyarch_transport::StreamFrames;
use tokio::time::{Instant, timeout_at};

use crate::profile::Profile;

/// The default timeout where waiting longer would not help: for nodes whose ports are closed, and for a node that is
/// behind a session.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time between two checks for progress. A call that completes sooner is never checked.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// How often a call may lose its connection after making progress. Each retry repeats the whole transfer.
const RESTARTS_MAX: u32 = 3;

/// A client's limit for each call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timeout {
    /// None was set: [`Profile::TIMEOUT_MS_DEFAULT`] without progress.
    Default,
    /// This long without progress.
    Idle(Duration),
    /// This long in total, retries included.
    Total(Duration),
}

impl Timeout {
    pub(crate) fn duration(self) -> Duration {
        match self {
            // Without the millisecond that marks the default.
            Self::Default => Duration::from_secs(Profile::TIMEOUT_MS_DEFAULT / 1_000),
            Self::Idle(duration) | Self::Total(duration) => duration,
        }
    }

    /// The limit for a call whose size the caller does not choose, such as a page of a scan.
    pub(crate) fn for_bulk(self) -> Self {
        match self {
            Self::Total(duration) => Self::Idle(duration),
            other => other,
        }
    }
}

/// The state of a link, as seen by one waiting call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) frames: StreamFrames,
    /// An upper estimate of the frames that carry this request and the pending requests before it.
    pub(crate) request_frames: u64,
    /// The delay that the path may add.
    pub(crate) delay_max: Duration,
}

impl Sample {
    /// For a wait without a network, whose only progress is the responses to earlier calls.
    pub(crate) fn of_responses(received: u64) -> Self {
        Self { frames: StreamFrames { sent: 0, received }, request_frames: 0, delay_max: Duration::ZERO }
    }
}

/// The deadline of one call.
#[derive(Debug)]
pub(crate) struct Deadline {
    pub(crate) timeout: Timeout,
    /// The start of the call, or its last progress.
    since: Instant,
    delay_max: Duration,
    /// Whether the current attempt has made progress, and how many earlier ones had.
    has_progressed: bool,
    restarts: u32,
}

impl Deadline {
    pub(crate) fn start(timeout: Timeout) -> Self {
        Self { timeout, since: Instant::now(), delay_max: Duration::ZERO, has_progressed: false, restarts: 0 }
    }

    /// Whether another attempt may begin. Progress that was lost again does not extend the deadline forever.
    pub(crate) fn allows_retry(&mut self) -> bool {
        self.restarts += u32::from(std::mem::take(&mut self.has_progressed));
        self.restarts <= RESTARTS_MAX && Instant::now() < self.at()
    }

    /// When the call times out unless it makes progress.
    pub(crate) fn at(&self) -> Instant {
        self.since + self.timeout.duration() + self.delay_max
    }

    /// When the call times out if no node's port is open.
    pub(crate) fn at_if_all_closed(&self) -> Instant {
        match self.timeout {
            Timeout::Default => self.since + SHORT_TIMEOUT,
            Timeout::Idle(_) | Timeout::Total(_) => self.at(),
        }
    }

    /// Waits for `future`, and extends the deadline while the samples show progress. `None` when it has passed.
    pub(crate) async fn wait<T>(&mut self, future: impl Future<Output = T>, sample: impl Fn() -> Sample) -> Option<T> {
        if matches!(self.timeout, Timeout::Total(_)) {
            return timeout_at(self.at(), future).await.ok();
        }
        let interval = CHECK_INTERVAL_MAX.min(self.timeout.duration() / 4);
        let (mut future, mut meter) = (pin!(future), None::<ProgressMeter>);
        loop {
            if let Ok(output) = timeout_at(self.at().min(Instant::now() + interval), &mut future).await {
                return Some(output);
            }
            let sample = sample();
            self.delay_max = sample.delay_max;
            if meter.get_or_insert_with(|| ProgressMeter::new(sample)).advance(sample) {
                (self.since, self.has_progressed) = (Instant::now(), true);
            }
            if Instant::now() >= self.at() {
                return None;
            }
        }
    }
}

/// Decides whether traffic on a link is progress for one call.
///
/// Responses arrive in order, so any received data is progress. Sent data counts only as far as it can belong to this
/// request or an earlier one. Otherwise later calls would keep this call waiting for an unresponsive node.
#[derive(Debug)]
struct ProgressMeter {
    last: StreamFrames,
    sent_max: u64,
}

impl ProgressMeter {
    fn new(sample: Sample) -> Self {
        Self { last: sample.frames, sent_max: sample.frames.sent + sample.request_frames }
    }

    fn advance(&mut self, sample: Sample) -> bool {
        if sample.frames.received > self.last.received {
            *self = Self::new(sample);
            return true;
        }
        // The count of sent frames drops when losses are detected, and only a new high is progress.
        let has_sent = sample.frames.sent > self.last.sent && self.last.sent < self.sent_max;
        self.last.sent = self.last.sent.max(sample.frames.sent);
        has_sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(sent: u64, received: u64, request_frames: u64) -> Sample {
        Sample { frames: StreamFrames { sent, received }, request_frames, delay_max: Duration::ZERO }
    }

    #[test]
    fn received_data_and_the_upload_of_the_request_are_progress() {
        let mut meter = ProgressMeter::new(sample(10, 5, 100));
        let samples = [(10, 5), (60, 5), (55, 5), (60, 5), (105, 5), (105, 6), (105, 6)];
        let progress = samples.map(|(sent, received)| meter.advance(sample(sent, received, 100)));
        assert_eq!(progress, [false, true, false, false, true, true, false]);
    }

    #[test]
    fn a_transfer_that_keeps_starting_over_is_given_up() {
        let mut deadline = Deadline::start(Timeout::Default);
        let allowed = [true, false, true, true, false, true].map(|has_progressed| {
            deadline.has_progressed = has_progressed;
            deadline.allows_retry()
        });
        assert_eq!(allowed, [true, true, true, true, true, false]);
    }

    #[test]
    fn later_requests_are_no_progress_for_a_call_that_gets_no_response() {
        let mut meter = ProgressMeter::new(sample(10, 5, 1));
        let progress = [11, 12, 500].map(|sent| meter.advance(sample(sent, 5, 1)));
        assert_eq!(progress, [true, false, false]);
    }
}
