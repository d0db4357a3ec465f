//! The replica's peers: sessions, links, feeds, snapshots and recovery.

pub(super) mod clock_offset;
pub(super) mod digest_diff;
mod feeds;
pub(super) mod heartbeats;
pub(super) mod links;
pub(super) mod lost_writes;
pub(super) mod progress;
pub(super) mod quarantine;
pub(super) mod salvage;
pub(super) mod sessions;
pub(super) mod snapshots;
