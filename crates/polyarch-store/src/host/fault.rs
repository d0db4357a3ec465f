//! Classification of errors that the host causes.
//!
//! `HostFault` classifies an error by its system error code, including a code that a backend has turned into text or a
//! panic. Only invalid, truncated or missing files count as damage. An unknown code does not.

use std::io::{self, ErrorKind};

/// A failure of the machine or its configuration, as opposed to damaged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostFault {
    /// The process or the system has no free file descriptors.
    Descriptors,
    /// Memory or threads are exhausted, or another process has locked a file.
    Resources,
    /// The process may not access a file.
    Permission,
    /// The file system is mounted read-only.
    ReadOnly,
    /// The disk or the user's quota is full.
    NoSpace,
    /// An operation did not finish in time.
    Timeout,
    /// Any other failure of a system call, such as an I/O error of the device.
    Device,
}

impl HostFault {
    /// The fault that caused an error. `None` if the error describes the files: invalid, truncated or missing.
    pub fn of(error: &io::Error) -> Option<Self> {
        match error.raw_os_error() {
            Some(code) => Self::of_code(code),
            None => Self::in_message(&error.to_string()).or_else(|| Self::of_kind(error.kind())),
        }
    }

    /// The fault that a message reports. The backends turn system errors into text, and sometimes into panics.
    pub fn in_message(message: &str) -> Option<Self> {
        // sled's thread pool reports the cause only in its first panic.
        if message.contains("ThreadPoolBuildError") {
            return Some(Self::Resources);
        }
        // How `io::Error` displays and debug-prints its code.
        let (_, rest) = ["(os error ", "Os { code: "].iter().find_map(|marker| message.rsplit_once(marker))?;
        Self::of_code(rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?)
    }

    /// What the operator can do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Descriptors => "raise the limit of open files (`ulimit -n`, or `LimitNOFILE` in a systemd unit)",
            Self::Resources => "free memory or raise the limits of memory and threads, and check for a second process",
            Self::Permission => "give this user read and write access to the data directory and everything in it",
            Self::ReadOnly => {
                "add the data directory to `ReadWritePaths=` in a systemd unit, or mount its file system read-write \
                 (the kernel log may have a cause)"
            }
            Self::NoSpace => "free disk space",
            Self::Timeout => "check the load and health of this machine's disks, or raise `storage.open_timeout_ms`",
            Self::Device => "check the disk and the kernel log",
        }
    }

    /// An unknown code counts as a fault: refusing to start is always safe, and discarding data is not.
    fn of_code(code: i32) -> Option<Self> {
        match code {
            // A file is missing or of the wrong type, or a damaged index has an impossible offset.
            libc::ENOENT | libc::ENOTDIR | libc::EISDIR | libc::EEXIST | libc::EINVAL => None,
            libc::EMFILE | libc::ENFILE => Some(Self::Descriptors),
            code => Some(Self::of_kind(io::Error::from_raw_os_error(code).kind()).unwrap_or(Self::Device)),
        }
    }

    fn of_kind(kind: ErrorKind) -> Option<Self> {
        match kind {
            ErrorKind::OutOfMemory | ErrorKind::WouldBlock | ErrorKind::ResourceBusy => Some(Self::Resources),
            ErrorKind::PermissionDenied => Some(Self::Permission),
            ErrorKind::ReadOnlyFilesystem => Some(Self::ReadOnly),
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Some(Self::NoSpace),
            ErrorKind::TimedOut => Some(Self::Timeout),
            ErrorKind::Interrupted | ErrorKind::StaleNetworkFileHandle => Some(Self::Device),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_recognized_after_a_backend_has_turned_it_into_text() {
        for (code, fault) in [
            (libc::EMFILE, Some(HostFault::Descriptors)),
            (libc::ENFILE, Some(HostFault::Descriptors)),
            (libc::ENOMEM, Some(HostFault::Resources)),
            (libc::EAGAIN, Some(HostFault::Resources)),
            (libc::EACCES, Some(HostFault::Permission)),
            (libc::EROFS, Some(HostFault::ReadOnly)),
            (libc::EDQUOT, Some(HostFault::NoSpace)),
            (libc::ETIMEDOUT, Some(HostFault::Timeout)),
            (libc::EIO, Some(HostFault::Device)),
            (libc::ENOENT, None),
        ] {
            let error = io::Error::from_raw_os_error(code);
            let wrapped = [format!("heap.rs:7 -> {error}"), format!("no thread: {error:?}")].map(io::Error::other);
            assert_eq!([&error, &wrapped[0], &wrapped[1]].map(HostFault::of), [fault; 3], "{error}");
        }
        assert_eq!(HostFault::of(&io::Error::new(ErrorKind::InvalidData, "crc mismatch")), None);
    }
}
