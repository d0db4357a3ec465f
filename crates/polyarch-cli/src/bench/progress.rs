//! What people see while they wait: a bar or a wheel on stderr, if that is a terminal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::failure::Failure;

/// How often the progress is drawn, and whether it is time to end is looked at.
const GLANCE: Duration = Duration::from_millis(100);

/// Goes away when it is dropped.
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// Of something whose length is known.
    pub(super) fn of(title: &str, len: u64) -> Self {
        Self::drawn(ProgressBar::new(len), "{msg:12} [{bar:40}] {percent:>3} %  {elapsed}", title)
    }

    /// Of something that takes as long as it takes.
    pub(super) fn waiting(title: &str) -> Self {
        let progress = Self::drawn(ProgressBar::new_spinner(), "{msg:12} {spinner}  {elapsed}", title);
        progress.0.enable_steady_tick(GLANCE);
        progress
    }

    pub(super) fn set(&self, position: u64) {
        self.0.set_position(position);
    }

    /// Lets time pass.
    pub(super) async fn pass(title: &str, time: Duration) {
        let (progress, begun) = (Self::of(title, time.as_millis() as u64), Instant::now());
        while let Some(left) = time.checked_sub(begun.elapsed()).filter(|left| !left.is_zero()) {
            progress.set(begun.elapsed().as_millis() as u64);
            // The machine is to be left alone meanwhile.
            sleep(left.min(10 * GLANCE)).await;
        }
    }

    /// Waits for all tasks, draws, and tells them to end once it is over. The first failure ends all.
    pub(super) async fn watch(
        self,
        tasks: &mut JoinSet<Result<(), Failure>>,
        position: impl Fn() -> u64,
        mut is_over: impl AsyncFnMut() -> Result<bool, Failure>,
        ended: &AtomicBool,
    ) -> Result<(), Failure> {
        let mut glances = interval(GLANCE);
        glances.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                task = tasks.join_next() => match task {
                    Some(task) => outcome(task)?,
                    None => return Ok(()),
                },
                _ = glances.tick() => {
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

/// What a task ended with; one that did not come to its end is a failure too.
pub(super) fn outcome(task: Result<Result<(), Failure>, JoinError>) -> Result<(), Failure> {
    task.map_err(|error| Failure::refused(format_args!("a benchmark client failed: {error}")))?
}
