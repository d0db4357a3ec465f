//! Upgrade levels.
//!
//! A cluster's level is the newest release that all of its members are known to run. It only rises.

/// A cluster's upgrade level. Its number is the oldest peer protocol that members may speak. Stored data without the
/// record has level 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(u32);

impl Level {
    /// The level of the previous release, 0.9. A node raises a lower level to this one before it writes anything else.
    pub const FLOOR: Self = Self(9);
    /// The level of this release, 0.10. A new cluster has it, and a finished upgrade sets it.
    pub const NEWEST: Self = Self(10);

    /// The level with this number in the system record `Level`.
    pub const fn from_number(number: u32) -> Self {
        Self(number)
    }

    /// The number in the system record `Level`.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The format version of data directories and backups. A release rejects the formats of later levels, because it
    /// would misread their records.
    pub const fn data_format(self) -> u32 {
        match self.0 {
            ..3 => 1,
            3 => 2,
            4 => 3,
            5 => 4,
            6 => 5,
            7 => 6,
            8 => 7,
            9 => 8,
            10.. => 9,
        }
    }
}
