//! The records that a server writes about its own wrong clock.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::Hlc;
use serde::{Deserialize, Serialize};

/// A server of release 0.8 has a clock that is far behind its own timestamps, so the deadlines that it sets may be too
/// early. The server extends them when its clock is set forward or it is upgraded, and then deletes this record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectClock {
    /// The server's last timestamp before such deadlines.
    pub since: Hlc,
    /// A recent reading of that clock, in Unix milliseconds.
    pub clock_ms: u64,
}

/// The records of all servers, by server id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The clocks that may be behind.
    pub suspect: BTreeMap<u32, SuspectClock>,
    /// For each server whose timestamps were reset, its greatest timestamp before that.
    pub resets: BTreeMap<u32, Hlc>,
}

/// The key of a server's [`SuspectClock`].
pub fn suspect_key(server_id: u32) -> Bytes {
    format!("clock-suspect/{server_id:010}").into()
}

/// The key of the record with which a server's timestamps start again from its clock.
pub fn reset_key(server_id: u32) -> Bytes {
    format!("clock-reset/{server_id:010}").into()
}
