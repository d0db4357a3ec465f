//! The directory of placements: the records by which members advertise the placements that they hold.
//!
//! **Architecture Invariant:** any member can write any of these records, so none grants access or deletes data.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::cluster::catalog::MemberStatus;

const KEY_PREFIX: &str = "placement/";

/// The holders of each placement, with the status that each has in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory {
    placements: BTreeMap<String, BTreeMap<u32, MemberStatus>>,
}

impl Directory {
    /// Whether no placement is advertised.
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty()
    }

    /// The names of the placements, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.placements.keys().map(String::as_str)
    }

    /// The holders of a placement, in order of server ids.
    pub fn holders(&self, placement: &str) -> impl Iterator<Item = (u32, MemberStatus)> {
        self.placements.get(placement).into_iter().flatten().map(|(server_id, status)| (*server_id, *status))
    }

    /// The status that a member advertises for a placement.
    pub fn status(&self, placement: &str, server_id: u32) -> Option<MemberStatus> {
        self.placements.get(placement)?.get(&server_id).copied()
    }

    /// Whether a member holds a placement from which it is not drained.
    pub fn needs(&self, server_id: u32) -> bool {
        self.placements.values().any(|holders| holders.get(&server_id).is_some_and(|status| !status.has_left()))
    }

    /// The number of holders, summed over all placements.
    pub fn records(&self) -> usize {
        self.placements.values().map(BTreeMap::len).sum()
    }

    /// Adds a record. Returns `None` if its key is invalid.
    pub(crate) fn read(&mut self, key: &[u8], status: MemberStatus) -> Option<()> {
        let (placement, server_id) = std::str::from_utf8(key).ok()?.strip_prefix(KEY_PREFIX)?.split_once('/')?;
        let server_id = server_id.parse().ok()?;
        if !is_placement_name(placement) || holder_key(placement, server_id) != key {
            return None;
        }
        self.placements.entry(placement.to_owned()).or_default().insert(server_id, status);
        Some(())
    }
}

/// The key of the system record that advertises a holder of a placement.
pub fn holder_key(placement: &str, server_id: u32) -> Bytes {
    format!("{KEY_PREFIX}{placement}/{server_id:010}").into()
}

/// Placements are named as clusters are.
pub fn is_placement_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= 63 && name.starts_with(is_alphanumeric) && name.chars().all(|c| is_alphanumeric(c) || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_in_its_one_spelling_is_read() {
        let mut directory = Directory::default();
        for key in ["placement/eu/7", "placement/../0000000007", "placement//0000000007", "placement/a/b/0000000007"] {
            assert_eq!(directory.read(key.as_bytes(), MemberStatus::Active), None, "{key}");
        }
        assert_eq!(directory.read(&holder_key("eu", 7), MemberStatus::Active), Some(()));
        assert_eq!(directory.holders("eu").collect::<Vec<_>>(), [(7, MemberStatus::Active)]);
    }

    #[test]
    fn a_drained_holder_is_not_needed() {
        let mut directory = Directory::default();
        directory.read(&holder_key("eu", 1), MemberStatus::Draining);
        directory.read(&holder_key("eu", 2), MemberStatus::Down);
        assert_eq!([1, 2, 3].map(|server_id| directory.needs(server_id)), [true, false, false]);
    }
}
