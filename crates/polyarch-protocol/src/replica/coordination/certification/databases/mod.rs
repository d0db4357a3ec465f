//! What a leadership keeps for the certified Redis databases. Only the [`clock`] outlasts it.

pub(super) mod clock;
pub(super) mod conversion;
pub(super) mod draft;
pub(super) mod receipts;
pub(super) mod sweep;

use crate::replica::redis::Watches;
use conversion::Conversions;
use sweep::DatabaseSweep;

#[derive(Debug, Default)]
pub(in crate::replica) struct Databases {
    /// The watches of the clients of all nodes. A proposal aborts them, because later requests see it.
    pub(in crate::replica) watches: Watches,
    pub(in crate::replica) sweep: DatabaseSweep,
    pub(super) conversions: Conversions,
}

impl Databases {
    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        self.sweep.validate()
    }
}
