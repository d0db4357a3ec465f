//! The system's clocks that the standard library does not read.

use std::time::Duration;

/// A clock that runs while the machine is suspended, and one that stops.
#[cfg(target_os = "linux")]
const UPTIMES: [libc::clockid_t; 2] = [libc::CLOCK_BOOTTIME, libc::CLOCK_MONOTONIC];
#[cfg(target_os = "macos")]
const UPTIMES: [libc::clockid_t; 2] = [libc::CLOCK_MONOTONIC_RAW, libc::CLOCK_UPTIME_RAW];
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
const UPTIMES: [libc::clockid_t; 2] = [libc::CLOCK_MONOTONIC; 2];

/// For how long the machine has been suspended since it booted. The result can be too low, but not too high.
pub fn suspended_time() -> Duration {
    let [total, awake] = UPTIMES.map(read);
    total.saturating_sub(awake)
}

/// Returns zero for an invalid id.
#[expect(unsafe_code, reason = "the standard library does not have these clocks")]
pub(super) fn read(id: libc::clockid_t) -> Duration {
    // SAFETY: all zeros is a valid `timespec`. The call only writes it, and leaves it as it is for an invalid id.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(id, &raw mut time);
        time
    };
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}
