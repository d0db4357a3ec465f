//! No id is issued twice, over restarts, clock steps and changes of membership.
//!
//! After its disk was restored, a server may repeat Snowflake ids, and sequence ids that had no write concern. The owners
//! of a range count as one server, and one that was removed by force takes its last marks with it.

use std::collections::BTreeMap;

use polyarch_model::api::ranges::IdRequest;

use crate::invariants::{Checked, require};

/// The invariant's name.
pub const NAME: &str = "ids_are_unique";

/// Who issues ids.
#[derive(Debug, Clone, Copy)]
pub struct Issuer {
    /// The server, or 0 for the owners of ranges.
    pub server_id: u32,
    /// How often its disk was restored.
    pub restores: usize,
    /// Whether every barrier so far asked all members that could have writes.
    pub barriers_were_complete: bool,
}

/// The issued ids by keyspace, or `None` for Snowflake ids. Each has its issuer, and whether it must survive a restore.
#[derive(Debug, Default)]
pub struct Ids(BTreeMap<Option<String>, BTreeMap<u64, (Issuer, bool)>>);

impl Ids {
    /// Checks a response as it leaves.
    pub fn check(&mut self, issuer: Issuer, request: &IdRequest, ids: &[u64]) -> Checked {
        require(NAME, ids.len() == request.count as usize, || format!("{request:?} returns {ids:?}"))?;
        let issued = self.0.entry((!request.is_snowflake).then(|| request.keyspace.clone())).or_default();
        let is_replicated = !request.is_snowflake && request.concern.is_some();
        for id in ids {
            let Some((first, was_replicated)) = issued.insert(*id, (issuer, is_replicated)) else { continue };
            let is_restored = first.server_id == issuer.server_id && first.restores < issuer.restores;
            let has_lost_owner = issuer.server_id == 0 && !issuer.barriers_were_complete;
            require(
                NAME,
                has_lost_owner || (is_restored && !(was_replicated && issuer.barriers_were_complete)),
                || format!("node {} returns {id} for {request:?}, as node {} did", issuer.server_id, first.server_id),
            )?;
        }
        Ok(())
    }
}
