use super::format::SEGMENT_BYTES_MAX;

/// The settings of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The size of a segment at which the next one begins. A single frame can exceed it. Default 64 MiB, at most 1 GiB.
    pub segment_bytes: u64,
    /// The step by which a segment's file grows. Zeros are written ahead of the frames, so that most syncs change no
    /// metadata. The next sync has to write the zeros too, which takes 8 ms for 4 MiB, so the steps are small. A step
    /// never extends beyond the segment's size. Default 1 MiB.
    pub allocate_bytes: u64,
    /// The disk space that the log leaves free, if the free space is known. It is reserved for checkpoints, and for
    /// files that must be written before any can be removed. Default 0.
    pub reserve_bytes: u64,
    /// The bytes of the latest durable frames that are cached for readers. Default 16 MiB.
    pub tail_bytes_max: usize,
    /// The bytes between two seek points (marks) in memory. Each segment also begins with one on disk. Default 1 MiB.
    pub mark_bytes: u64,
    /// The most seek points in memory, excluding those at segment starts. The oldest are dropped first. Default 256.
    pub marks_max: usize,
    /// A random number for a new log; an existing log keeps its own. It prevents a client from writing a value that
    /// recovery would mistake for a frame, so no client or peer may know it. Default 0, which is for tests only.
    pub salt: u32,
    /// Faults that a simulator enables to check that it detects them.
    #[cfg(feature = "seeded-bugs")]
    pub bugs: LogBugs,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            allocate_bytes: 1 << 20,
            reserve_bytes: 0,
            tail_bytes_max: 16 << 20,
            mark_bytes: 1 << 20,
            marks_max: 256,
            salt: 0,
            #[cfg(feature = "seeded-bugs")]
            bugs: LogBugs::default(),
        }
    }
}

impl LogConfig {
    pub(super) fn validated(mut self) -> Self {
        self.segment_bytes = self.segment_bytes.min(SEGMENT_BYTES_MAX);
        self.allocate_bytes = self.allocate_bytes.min(self.segment_bytes).max(1);
        self
    }
}

/// Faults that a simulation must detect. Unreachable from any shipped binary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg(feature = "seeded-bugs")]
pub struct LogBugs {
    /// A sync writes, reports success, and does not sync.
    pub no_sync: bool,
    /// Recovery does not rewrite and sync data that may be only in the page cache.
    pub no_sync_at_recovery: bool,
    /// Recovery treats valid frames after an invalid one as part of the log.
    pub ends_late_after_torn_group: bool,
    /// A full disk is treated as a failed disk.
    pub full_is_failed: bool,
}

/// The enabled faults. A build without the feature has none.
#[cfg(feature = "seeded-bugs")]
impl LogConfig {
    pub(super) fn skips_sync(&self) -> bool {
        self.bugs.no_sync
    }

    pub(super) fn skips_recovery_sync(&self) -> bool {
        self.bugs.no_sync_at_recovery
    }

    pub(super) fn ends_late(&self) -> bool {
        self.bugs.ends_late_after_torn_group
    }

    pub(super) fn treats_full_as_failed(&self) -> bool {
        self.bugs.full_is_failed
    }
}

#[cfg(not(feature = "seeded-bugs"))]
impl LogConfig {
    pub(super) fn skips_sync(&self) -> bool {
        false
    }

    pub(super) fn skips_recovery_sync(&self) -> bool {
        false
    }

    pub(super) fn ends_late(&self) -> bool {
        false
    }

    pub(super) fn treats_full_as_failed(&self) -> bool {
        false
    }
}
