//! The disk reads of a thread. They distinguish a cold page cache from a busy CPU, which elapsed time cannot.

/// The unit in which Linux counts them.
#[cfg(target_os = "linux")]
const BLOCK_BYTES: u64 = 512;

/// The bytes that the calling thread has read from disks, and not from the page cache. 0 if the system does not count them.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library has no resource usage")]
pub fn thread_disk_read_bytes() -> u64 {
    // SAFETY: all zeros is a valid `rusage`. The call only writes it, and leaves it as it is if it fails.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage);
        usage
    };
    u64::try_from(usage.ru_inblock).unwrap_or(0) * BLOCK_BYTES
}

/// Other systems do not count the disk reads of a thread.
#[cfg(not(target_os = "linux"))]
pub fn thread_disk_read_bytes() -> u64 {
    0
}
