//! What a leadership keeps for the certified Redis databases. All of it ends with the leadership.

pub(super) mod clock;
pub(super) mod conversion;
pub(super) mod draft;
pub(super) mod receipts;
pub(super) mod sweep;

use crate::replica::Now;
use crate::replica::redis::Watches;
use clock::LeaderClock;
use conversion::Conversions;
use sweep::DatabaseSweep;

#[derive(Debug)]
pub(in crate::replica) struct Databases {
    pub(super) clock: LeaderClock,
    /// The watches of the clients of all nodes. A proposal aborts them, because later requests see it.
    pub(in crate::replica) watches: Watches,
    pub(in crate::replica) sweep: DatabaseSweep,
    pub(super) conversions: Conversions,
}

impl Databases {
    pub(super) fn new(now: Now) -> Self {
        Self {
            clock: LeaderClock::new(now),
            watches: Watches::default(),
            sweep: DatabaseSweep::default(),
            conversions: Conversions::default(),
        }
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        self.sweep.validate()
    }
}
