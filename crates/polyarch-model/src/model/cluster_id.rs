//! The identity of a cluster or a placement.

use serde::{Deserialize, Serialize};

/// A cluster's identity, generated randomly at its initialization.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

impl ClusterId {
    /// The id's bytes, as contexts are sealed with them.
    pub fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The id of a placement in the cluster with this id. Members that create it concurrently derive the same id.
    pub fn of_placement(self, name: &str) -> Self {
        let hash = blake3::derive_key("polyarch placement id", &[&self.to_bytes(), name.as_bytes()].concat());
        Self(u128::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))).with_check()
    }

    /// Whether this is the id of a placement. A random id looks like one with a probability of 2⁻⁴⁸.
    pub fn is_of_placement(self) -> bool {
        self == self.with_check()
    }

    /// Replaces the last 6 bytes with a hash of the others.
    fn with_check(self) -> Self {
        let mut bytes = self.to_bytes();
        let (name, check) = bytes.split_at_mut(10);
        check.copy_from_slice(&blake3::derive_key("polyarch placement id check", name)[..6]);
        Self(u128::from_be_bytes(bytes))
    }
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
