//! The background thread that checks the older segments of the log.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::files::Files;
use crate::log::{LogCheck, LogChecked, LogError};

/// The check pauses this many times as long as it reads, because it is less urgent than serving requests.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A result of the check of the log's older segments.
#[derive(Debug)]
#[non_exhaustive]
pub enum LogFinding {
    /// A segment is damaged, or cannot be read. The error names the segment and the offset.
    Problem(LogError),
    /// All segments were checked.
    Done(LogChecked),
}

/// The thread that checks the log's older segments. When dropped, it stops after the current MiB at the latest.
pub(crate) struct LogCheckThread {
    // Closed to end the thread; nothing is ever sent.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl LogCheckThread {
    pub(crate) fn spawn<F: Files>(
        check: LogCheck<F>,
        mut found: impl FnMut(LogFinding) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            let mut since = Instant::now();
            let may_continue = || {
                let rest = (since.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
                let may_continue = stopped.recv_timeout(rest) == Err(RecvTimeoutError::Timeout);
                since = Instant::now();
                may_continue
            };
            let checked = check.run(may_continue, |problem| found(LogFinding::Problem(problem)));
            if !checked.stopped {
                found(LogFinding::Done(checked));
            }
        };
        let thread = thread::Builder::new().name("log-check".into()).spawn(run)?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for LogCheckThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the log check thread panicked; stop the node and run `polyarch verify`");
        }
    }
}
