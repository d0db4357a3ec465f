//! The process's limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The highest soft limit that is requested. macOS rejects a much higher one, and a node needs about a thousand.
const WANTED: u64 = 10_240;

/// How many files the process may have open.
pub fn descriptor_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Raises the soft limit of open files towards the hard limit, and returns the limit that is then in force.
pub fn raise_descriptor_limit() -> usize {
    raise_descriptor_limit_by(0)
}

/// [`raise_descriptor_limit`] for a process that needs `more` descriptors than a node with one store.
pub fn raise_descriptor_limit_by(more: usize) -> usize {
    let wanted = WANTED + more as u64;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_some_and(|current| current < wanted) {
        let raised = wanted.min(maximum.unwrap_or(u64::MAX));
        // If it fails, the old limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum });
    }
    descriptor_limit()
}
