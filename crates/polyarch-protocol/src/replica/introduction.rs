//! The condition under which a joining member becomes active.
//!
//! A barrier waits only for the members that its caller knows, so it can miss a new one. The new member therefore waits
//! for a *witness*: an active member that has its record. It then applies all that the witness had. A barrier that reaches
//! the witness later learns of the new member, and what an earlier barrier spread has reached the new member.

use std::collections::BTreeMap;

use polyarch_crdt::AppliedSet;
use polyarch_model::cluster::catalog::{MemberStatus, member_key};
use polyarch_model::storage::Storage;

use super::Replica;

/// The witnesses of a joining member, each with what it had applied when it first reported the member's record.
#[derive(Debug, Default)]
pub(super) struct Witnesses(BTreeMap<u32, AppliedSet>);

impl<S: Storage> Replica<S> {
    /// Whether this joining member has applied all that a witness had, or no member can be its witness.
    pub(super) fn is_introduced(&mut self) -> bool {
        let own = self.config.server_id;
        let Ok(record) = self.held(&member_key(own)) else { return false };
        let active = self.catalog.members().filter(|member| member.status == MemberStatus::Active);
        let active: Vec<u32> = active.map(|member| member.server_id).collect();
        for server_id in &active {
            let Some(theirs) = self.applied_of(*server_id) else { continue };
            // Under load the newest report may never be reached. But a restored witness has lost some of the first one.
            let is_known = self.membership.witnesses.0.get(server_id).is_some_and(|had| theirs.includes_all(had));
            if !is_known && record.iter().all(|dot| theirs.includes(*dot)) {
                let had = theirs.into_owned();
                self.membership.witnesses.0.insert(*server_id, had);
            }
        }
        let applied = self.frontier.heads.applied();
        let mut reports = active.iter().filter_map(|server_id| self.membership.witnesses.0.get(server_id));
        active.is_empty() || reports.any(|had| applied.includes_all(had))
    }
}
