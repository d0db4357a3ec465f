//! The CPU time of a thread. It distinguishes an endless loop over damaged pages from a wait for a stalled disk.

use std::time::Duration;

/// The CPU clock of one thread. Any thread can read it.
#[derive(Debug, Clone, Copy)]
pub struct CpuClock(libc::clockid_t);

impl CpuClock {
    /// The calling thread's clock.
    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "the standard library has no CPU clocks")]
    pub fn of_this_thread() -> Option<Self> {
        let mut id = 0;
        // SAFETY: the calling thread exists, and the call only writes the id.
        (unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) } == 0).then_some(Self(id))
    }

    /// Other systems have no such clock, so every timeout counts as a stall there.
    #[cfg(not(target_os = "linux"))]
    pub fn of_this_thread() -> Option<Self> {
        None
    }

    /// The CPU time that the thread has used; zero once it has ended.
    pub fn used(self) -> Duration {
        super::clocks::read(self.0)
    }
}

/// The CPU time that the calling thread has used; `None` if the system does not report it.
pub fn thread_cpu_time() -> Option<Duration> {
    CpuClock::of_this_thread().map(CpuClock::used)
}
