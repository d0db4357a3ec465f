//! A node's access to standard error, which never blocks it: a pipe or terminal may stop accepting data at any time.

use std::io::{self, Write};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;
use std::{mem, thread};

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// The lines that wait for standard error. Further lines are dropped and counted.
const LINES_MAX: usize = 4_096;
/// How long the process waits for standard error when it has started and before it exits.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Sent through the queue, this reports that all earlier lines are written. No log line is this short.
const BARRIER: &[u8] = b"\0";

static QUEUE: OnceLock<NonBlocking> = OnceLock::new();
/// The threads that wait for a barrier.
static WAITERS: std::sync::Mutex<Vec<mpsc::Sender<()>>> = std::sync::Mutex::new(Vec::new());

/// The queue's writer. The first call starts the thread that empties it.
pub(crate) fn writer() -> NonBlocking {
    let start = || {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).thread_name("log-output");
        let (queue, guard) = builder.finish(Sink { reported: 0 });
        // Its drop would print to standard output when standard error is blocked. `flush` replaces it.
        mem::forget(guard);
        queue
    };
    QUEUE.get_or_init(start).clone()
}

/// The lines that were dropped because the queue was full.
pub(crate) fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.error_counter().dropped_lines() as u64)
}

/// Waits briefly until the queued lines are written.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        let _ = barrier(queue.clone()).recv_timeout(WAIT_MAX);
    }
}

/// A channel that receives a message when the lines now in `queue` are written.
fn barrier(mut queue: NonBlocking) -> mpsc::Receiver<()> {
    let (sender, written) = mpsc::channel();
    WAITERS.lock().into_iter().for_each(|mut waiters| waiters.push(sender.clone()));
    let _ = queue.write_all(BARRIER);
    written
}

/// Runs `print`, which writes to standard error. A process that uses the queue waits for it only briefly.
pub(crate) fn print_last(print: impl FnOnce() + Clone + Send + 'static) {
    if QUEUE.get().is_none() {
        return print();
    }
    let ((sender, printed), background) = (mpsc::channel::<()>(), print.clone());
    let run = move || {
        background();
        drop(sender);
    };
    match thread::Builder::new().spawn(run) {
        Ok(_) => _ = printed.recv_timeout(WAIT_MAX),
        Err(_) => print(),
    }
}

/// The queue's output.
struct Sink {
    /// The dropped lines that the log has reported.
    reported: u64,
}

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match line {
            BARRIER => {
                if let Ok(mut waiters) = WAITERS.lock() {
                    waiters.drain(..).for_each(|waiter| _ = waiter.send(()));
                }
            }
            // A failure to write to standard error cannot be reported anywhere.
            line => _ = io::stderr().write_all(line),
        }
        Ok(line.len())
    }

    /// Called whenever the queue is empty.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = dropped_lines();
        let lines = dropped - mem::replace(&mut self.reported, dropped);
        if lines > 0 {
            tracing::warn!(lines, "log lines were dropped because standard error was blocked");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_barrier_notifies_its_waiter() {
        assert_eq!(barrier(writer()).recv_timeout(Duration::from_secs(60)), Ok(()));
    }
}
