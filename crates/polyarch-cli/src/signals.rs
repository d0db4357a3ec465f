//! Signals and other events that stop a command gracefully.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::failure::Failure;

/// A signal that stops a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopSignal {
    /// SIGHUP: its terminal is gone.
    HangUp,
    /// SIGINT: Ctrl-C.
    Interrupt,
    /// SIGTERM.
    Terminate,
}

impl StopSignal {
    /// The signal's name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::HangUp => "SIGHUP",
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        }
    }
}

/// Signal handlers. Once they are installed, these signals no longer end the process by default.
pub(crate) struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Option<Signal>,
}

impl StopSignals {
    /// SIGINT and SIGTERM.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let (interrupt, terminate) = (of(SignalKind::interrupt())?, of(SignalKind::terminate())?);
        Ok(Self { interrupt, terminate, hang_up: None })
    }

    /// Also handles SIGHUP, for commands that must clean up when the terminal closes. If the signal is ignored, as
    /// under `nohup`, it stays ignored.
    pub(crate) fn and_hang_up(self) -> Result<Self, Failure> {
        let hang_up = (!is_ignored(SignalKind::hangup())).then(|| of(SignalKind::hangup())).transpose()?;
        Ok(Self { hang_up, ..self })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> StopSignal {
        let hang_up = async {
            match &mut self.hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => StopSignal::Interrupt,
            _ = self.terminate.recv() => StopSignal::Terminate,
            _ = hang_up => StopSignal::HangUp,
        }
    }
}

/// Completes when standard input is closed. If it is a pipe from the parent process, that happens when the parent ends,
/// even by SIGKILL.
pub(crate) async fn stdin_closed() {
    let (sender, closed) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        // A read error also means that the parent cannot be observed any longer.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(sender);
    });
    let _ = closed.await;
}

/// Runs `work` on a blocking thread. On a signal, sets the flag of `work` and waits for it to return. `what` names the
/// work in messages.
///
/// # Errors
/// If the signal handlers cannot be installed, or `work` panics.
pub(crate) async fn stoppable<T: Send + 'static>(
    what: &str,
    work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
) -> Result<(T, Option<StopSignal>), Failure> {
    let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
    let is_stopped = Arc::new(AtomicBool::new(false));
    let stop = Arc::clone(&is_stopped);
    let mut working = spawn_blocking(move || work(&stop));
    let (ended, signal) = tokio::select! {
        ended = &mut working => (ended, None),
        signal = stop_signals.next() => {
            is_stopped.store(true, Ordering::Relaxed);
            (working.await, Some(signal))
        }
    };
    let ended = ended.map_err(|error| Failure::refused(format_args!("the {what} failed: {error}")))?;
    Ok((ended, signal))
}

#[expect(unsafe_code, reason = "the standard library cannot query the disposition of a signal")]
fn is_ignored(kind: SignalKind) -> bool {
    // SAFETY: all zeros is a valid `sigaction`, and without a new action the call only writes the current one to it.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(kind.as_raw_value(), std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    }
}

/// SIGHUP as a request to reload. Unlike [`StopSignals::and_hang_up`], this also handles it under `nohup`.
pub(crate) fn reload_signal() -> Result<Signal, Failure> {
    of(SignalKind::hangup())
}

fn of(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::system("install signal handlers", &error))
}
