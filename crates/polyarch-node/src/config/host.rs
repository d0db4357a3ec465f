//! The limits of a host that a node cannot detect: `[host]`.

use std::num::NonZeroU32;

use serde::Deserialize;

use crate::host::memory::{self, MemoryUse};

/// `[host]`
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HostConfig {
    /// The memory that the process may use, in MiB: see `docs/deployment/configuration.md#memory-and-disk`. Default:
    /// the memory of the machine or control group.
    ///
    /// Set it if the host hides its limit, or if the node shares the memory with other programs. The node plans its
    /// caches, its indexes and its conversion to fjall with this number, but does not enforce it. A number above what
    /// the host reports has no effect.
    pub memory_mib: Option<NonZeroU32>,
}

impl HostConfig {
    /// The lower of the stated and the detected memory.
    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        memory::host_bytes().into_iter().chain(self.stated_bytes()).min()
    }

    /// A measurement whose limit is at most the stated one.
    pub(crate) fn measure_memory(&self) -> Option<MemoryUse> {
        let Some(stated_bytes) = self.stated_bytes() else { return MemoryUse::measure() };
        let measured = MemoryUse::measure().unwrap_or(MemoryUse { used_bytes: 0, limit_bytes: stated_bytes });
        Some(MemoryUse { limit_bytes: measured.limit_bytes.min(stated_bytes), ..measured })
    }

    fn stated_bytes(&self) -> Option<u64> {
        self.memory_mib.map(|mib| u64::from(mib.get()) << 20)
    }
}
