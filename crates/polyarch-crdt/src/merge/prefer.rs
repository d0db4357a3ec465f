//! The built-in rule `prefer:3,1`, which selects a value by the server that wrote it.
//!
//! The name of a stored or custom rule has no colon, so no such rule can have a name with [`PREFER_PREFIX`].

use std::cmp::Reverse;

use serde_json::Value;

use super::{Candidate, FieldMerge};

/// The start of the names `prefer:first` and `prefer:3,1`.
pub const PREFER_PREFIX: &str = "prefer:";
/// The most servers in one rule.
const SERVERS_MAX: usize = 64;

/// Server ids, the most preferred first.
pub(super) struct PreferredServers(Vec<u32>);

impl PreferredServers {
    /// `None` unless the name lists distinct server ids.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let mut servers = Vec::new();
        for text in name.strip_prefix(PREFER_PREFIX)?.split(',') {
            let server_id: u32 = text.parse().ok()?;
            if text.starts_with(['0', '+']) || servers.contains(&server_id) || servers.len() == SERVERS_MAX {
                return None;
            }
            servers.push(server_id);
        }
        Some(Self(servers))
    }
}

impl FieldMerge for PreferredServers {
    /// Servers that are not listed share the last rank. Within a rank, the latest write wins.
    fn merge(&self, _path: &str, candidates: &[Candidate]) -> Option<Value> {
        let rank = |one: &Candidate| self.0.iter().position(|id| *id == one.server_id()).unwrap_or(self.0.len());
        let best = candidates.iter().max_by_key(|one| (Reverse(rank(one)), one.hlc, one.dot))?;
        Some(best.value.clone())
    }
}
