//! The budget of file descriptors. Storage comes first, because a failed open stops the log until a restart.

use polyarch_store::host::{descriptor_limit, raise_descriptor_limit, raise_descriptor_limit_by};

use crate::error::StartError;

/// The lowest limit that a node works with. sled keeps about 85 files open, and twice as many while a state store is
/// replaced.
const LIMIT_MIN: usize = 256;
/// Descriptors that connections to the metrics port and the gateways never get.
const RESERVED: usize = LIMIT_MIN - 32;
/// The most connections to the metrics port.
const METRICS_MAX: usize = 256;
/// What the store of each placement may use, by its backend.
pub(crate) const PLACEMENT_IN_SLED: usize = 192;
pub(crate) const PLACEMENT_IN_FJALL: usize = 72;
/// The table files that fjall keeps open for a placement, which has two state stores during a snapshot merge.
pub(crate) const PLACEMENT_TABLES: usize = PLACEMENT_IN_FJALL / 3;

/// Raises the process's soft limit, and fails if it is still too low.
pub(crate) fn ensure_enough() -> Result<(), StartError> {
    match raise_descriptor_limit() {
        limit @ ..LIMIT_MIN => Err(StartError::Descriptors { limit, needed: LIMIT_MIN }),
        _ => Ok(()),
    }
}

/// Like [`ensure_enough`], for a process whose placements and gateways may use this many descriptors.
pub(crate) fn ensure_for_placements(of_placements: usize, of_gateways: usize) -> Result<(), StartError> {
    let limit = raise_descriptor_limit_by(of_placements);
    let needed = LIMIT_MIN + METRICS_MAX + of_placements + of_gateways;
    if limit < needed { Err(StartError::Descriptors { limit, needed }) } else { Ok(()) }
}

/// How many descriptors unauthenticated connections may use. fjall's share also grows with the limit.
pub(crate) fn for_metrics() -> usize {
    (descriptor_limit().saturating_sub(RESERVED) / 3).clamp(1, METRICS_MAX)
}

/// How many descriptors all gateways together may use: what the placements, the metrics port and fjall's quarter leave.
pub(crate) fn for_gateways(of_placements: usize) -> usize {
    let limit = descriptor_limit();
    let left = limit.saturating_sub(of_placements);
    left.saturating_sub(RESERVED + left / 4 + for_metrics())
}
