//! The marker of a delete: a sibling of a register's values that is no value.
//!
//! A marker is stored in the field of the values, so contexts, snapshots and the conflict ledger treat it like any other
//! sibling. Its bytes are a prefix that no client may write, and a [`Marker`] in postcard. Nodes write markers from
//! upgrade level 10.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Dot, Hlc, Sibling, append_encoded};

/// The first bytes of every marker. No text and no JSON begins with them.
pub const PREFIX: &[u8] = b"\xff\x9c\x41\xe7deleted\0";

/// The place of a write in the order of an `lww` keyspace.
pub type Rank = (Hlc, Dot);

/// What a delete does to concurrent values. It is stored, so a change of the keyspace's kind changes no read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Marker {
    /// It hides none.
    Listed,
    /// It hides those that are older than the delete.
    Latest,
    /// It hides those that are older than this one, which is the latest that the delete has replaced.
    Replacing(Rank),
}

impl Marker {
    /// The stored bytes.
    pub fn encode(self) -> Bytes {
        let mut bytes = PREFIX.to_vec();
        append_encoded(&self, &mut bytes);
        bytes.into()
    }

    /// Reads stored bytes. Returns `None` for a value. A marker of an unknown form hides nothing.
    pub fn decode(stored: &[u8]) -> Option<Self> {
        Some(postcard::from_bytes(stored.strip_prefix(PREFIX)?).unwrap_or(Self::Listed))
    }

    /// The rank with which the marker in a sibling competes, if it does.
    pub(crate) fn rank(self, sibling: &Sibling) -> Option<Rank> {
        match self {
            Self::Listed => None,
            Self::Latest => Some((sibling.hlc, sibling.dot)),
            Self::Replacing(rank) => Some(rank),
        }
    }
}

/// Whether stored bytes are a marker.
#[inline]
pub fn is_marker(stored: &[u8]) -> bool {
    stored.starts_with(PREFIX)
}

/// Whether two siblings of one field agree: they are equal values, or both are markers.
#[inline]
pub fn agree(one: &[u8], other: &[u8]) -> bool {
    one == other || (is_marker(one) && is_marker(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    #[test]
    fn the_stored_forms_are_frozen() {
        let dot = Dot { origin: Origin { server_id: 2, epoch: 3 }, seq: 4 };
        let forms: [(Marker, &[u8]); 3] = [
            (Marker::Listed, b"\xff\x9c\x41\xe7deleted\0\x00"),
            (Marker::Latest, b"\xff\x9c\x41\xe7deleted\0\x01"),
            (Marker::Replacing((Hlc::new(0, 1), dot)), b"\xff\x9c\x41\xe7deleted\0\x02\x01\x02\x03\x04"),
        ];
        for (marker, stored) in forms {
            assert_eq!(marker.encode(), stored);
            assert_eq!(Marker::decode(stored), Some(marker));
        }
    }
}
