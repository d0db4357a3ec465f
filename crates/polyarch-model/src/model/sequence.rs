//! The arithmetic of sequence and Snowflake ids. Two servers never get the same id, without any agreement.

use serde::{Deserialize, Serialize};

/// The start of Snowflake time: 2020-01-01T00:00:00Z, in Unix milliseconds.
pub const SNOWFLAKE_EPOCH_MS: u64 = 1_577_836_800_000;
/// The greatest server id that fits in a Snowflake id.
pub const SNOWFLAKE_SERVER_ID_MAX: u32 = (1 << SERVER_BITS) - 1;

const TIME_BITS: u32 = 41;
const SERVER_BITS: u32 = 10;
const COUNTER_BITS: u32 = 12;

/// How a keyspace divides its sequence ids among servers. It is fixed when the keyspace is created.
///
/// Servers form groups of `increment`, and each group has `span` consecutive ids, which its servers take in turns. With an
/// increment of 3, servers 1 to 3 issue 1, 4, 7 and 2, 5, 8 and 3, 6, 9, and server 4 begins at `span + 1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequence {
    /// The difference between consecutive ids of one server. Default 16.
    pub increment: u64,
    /// The number of ids of a group of servers; at least `increment`. Default 2^40.
    pub span: u64,
}

impl Default for Sequence {
    fn default() -> Self {
        Self { increment: 16, span: 1 << 40 }
    }
}

impl Sequence {
    /// How many ids each server has. 0 if the settings are invalid.
    pub fn capacity(self) -> u64 {
        self.span.checked_div(self.increment).unwrap_or(0)
    }

    /// The id with this index, counted from 0, of a server. `None` if the server has no more, or the id exceeds 64 bits.
    pub fn id(self, server_id: u32, index: u64) -> Option<u64> {
        let server = u64::from(server_id).checked_sub(1).filter(|_| index < self.capacity())?;
        let within_span = server % self.increment + 1 + index * self.increment;
        (server / self.increment).checked_mul(self.span)?.checked_add(within_span)
    }

    /// The server and the index of an id, if any server has it.
    pub fn position(self, id: u64) -> Option<(u32, u64)> {
        let group = id.checked_sub(1)?.checked_div(self.span)?;
        let within_span = (id - 1) % self.span;
        let index = within_span.checked_div(self.increment).filter(|index| *index < self.capacity())?;
        let server = group.checked_mul(self.increment)?.checked_add(within_span % self.increment + 1)?;
        Some((server.try_into().ok()?, index))
    }
}

/// The index of the first Snowflake id of a millisecond.
pub fn snowflake_index(wall_ms: u64) -> u64 {
    wall_ms.saturating_sub(SNOWFLAKE_EPOCH_MS).min(1 << TIME_BITS) << COUNTER_BITS
}

/// 41 bits of milliseconds, 10 of server id and 12 of counter. `None` if the server id or the time does not fit.
pub fn snowflake_id(server_id: u32, index: u64) -> Option<u64> {
    let (millis, counter) = (index >> COUNTER_BITS, index & ((1 << COUNTER_BITS) - 1));
    let fits = server_id <= SNOWFLAKE_SERVER_ID_MAX && millis < 1 << TIME_BITS;
    fits.then(|| (millis << SERVER_BITS | u64::from(server_id)) << COUNTER_BITS | counter)
}
