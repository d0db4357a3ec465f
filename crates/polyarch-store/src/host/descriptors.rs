//! The process's limit of open files.

/// The highest soft limit that is requested. macOS rejects a much higher one, and a node needs about a thousand.
const WANTED: libc::rlim_t = 10_240;

/// How many files the process may have open.
pub fn descriptor_limit() -> usize {
    limits().map_or(usize::MAX, |limits| usize::try_from(limits.rlim_cur).unwrap_or(usize::MAX))
}

/// Raises the soft limit of open files towards the hard limit, and returns the limit that is then in force.
pub fn raise_descriptor_limit() -> usize {
    raise_descriptor_limit_by(0)
}

/// [`raise_descriptor_limit`] for a process that needs `more` descriptors than a node with one store.
#[expect(unsafe_code, reason = "the standard library cannot change resource limits")]
pub fn raise_descriptor_limit_by(more: usize) -> usize {
    let wanted = WANTED + more as libc::rlim_t;
    if let Some(limits) = limits().filter(|limits| limits.rlim_cur < wanted) {
        let raised = libc::rlimit { rlim_cur: wanted.min(limits.rlim_max), ..limits };
        // SAFETY: the call only reads the structure. If it fails, the old limit stays.
        unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) };
    }
    descriptor_limit()
}

#[expect(unsafe_code, reason = "the standard library cannot query resource limits")]
fn limits() -> Option<libc::rlimit> {
    let mut limits = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call only writes the structure.
    (unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limits) } == 0).then_some(limits)
}
