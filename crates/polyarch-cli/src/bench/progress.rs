//! A progress bar or spinner on standard error, if that is a terminal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::failure::Failure;

/// How often the progress is drawn and the end condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A progress display that is cleared when it is dropped.
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// A bar, for work of known length.
    pub(super) fn of(title: &str, len: u64) -> Self {
        Self::drawn(ProgressBar::new(len), "{msg:12} [{bar:40}] {percent:>3} %  {elapsed}", title)
    }

    /// A spinner, for work of unknown length.
    pub(super) fn waiting(title: &str) -> Self {
        let progress = Self::drawn(ProgressBar::new_spinner(), "{msg:12} {spinner}  {elapsed}", title);
        progress.0.enable_steady_tick(POLL_INTERVAL);
        progress
    }

    pub(super) fn set(&self, position: u64) {
        self.0.set_position(position);
    }

    /// Waits for a duration, and shows its progress.
    pub(super) async fn pass(title: &str, time: Duration) {
        let (progress, begun) = (Self::of(title, time.as_millis() as u64), Instant::now());
        while let Some(left) = time.checked_sub(begun.elapsed()).filter(|left| !left.is_zero()) {
            progress.set(begun.elapsed().as_millis() as u64);
            // Redraw rarely, so that the machine stays idle.
            sleep(left.min(10 * POLL_INTERVAL)).await;
        }
    }

    /// Waits for all tasks while drawing the progress, and signals them to stop once `is_over` holds. The first failure
    /// ends all of them.
    pub(super) async fn watch(
        self,
        tasks: &mut JoinSet<Result<(), Failure>>,
        position: impl Fn() -> u64,
        mut is_over: impl AsyncFnMut() -> Result<bool, Failure>,
        ended: &AtomicBool,
    ) -> Result<(), Failure> {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                task = tasks.join_next() => match task {
                    Some(task) => outcome(task)?,
                    None => return Ok(()),
                },
                _ = ticks.tick() => {
                    self.set(position());
                    if !ended.load(Ordering::Relaxed) && is_over().await? {
                        ended.store(true, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    fn drawn(bar: ProgressBar, template: &str, title: &str) -> Self {
        let style = ProgressStyle::with_template(template).expect("both templates are well formed");
        Self(bar.with_style(style.progress_chars("=> ")).with_message(title.to_owned()))
    }
}

/// The result of a task. A task that panicked or was cancelled is a failure too.
pub(super) fn outcome(task: Result<Result<(), Failure>, JoinError>) -> Result<(), Failure> {
    task.map_err(|error| Failure::refused(format_args!("a benchmark client failed: {error}")))?
}
