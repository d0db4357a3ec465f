//! Routing: where a request runs, the streams of requests that wait, and both ends of forwarding.
//!
//! [`Routing`] is the state. A [`Router`] borrows it with what it reads of the replica, and returns decisions and responses.
//! Only [`steps`] has the whole replica, and carries them out.

mod batches;
mod budget;
mod flight;
mod route;
mod script_texts;
mod served;
mod steps;
mod streams;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use polyarch_crdt::AppliedSet;
use polyarch_model::api::admin::CoordinationCounters;
use polyarch_model::api::ranges::RoutingCounts;
use polyarch_model::cluster::catalog::Catalog;
use polyarch_model::frontier::ContestedField;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::range::Owner;

use super::Ids;
use crate::api::forward::Submission;
use crate::replica::peers::Peers;
use crate::replica::{ReplicaConfig, StreamId};
use batches::Batches;
use budget::Budget;
pub(super) use route::{Route, Target};
use script_texts::ScriptTexts;
use served::Served;
pub(super) use streams::Queued;
use streams::Stream;

/// The requests that wait on this node or are at another member.
#[derive(Debug, Default)]
pub(in crate::replica) struct Routing {
    streams: BTreeMap<StreamId, Stream>,
    /// The number of received write sets when the streams were last checked. `None` if they are to be checked again.
    checked_at: Option<u64>,
    budget: Budget,
    served: Served,
    batches: Batches,
    script_texts: ScriptTexts,
    counts: BTreeMap<KeyspaceId, RoutingCounts>,
}

/// The routing state, with the rest of the replica that it needs.
struct Router<'a> {
    state: &'a mut Routing,
    ids: &'a mut Ids,
    counters: &'a mut CoordinationCounters,
    config: &'a ReplicaConfig,
    catalog: &'a Catalog,
    peers: &'a Peers,
    applied: &'a AppliedSet,
}

impl Routing {
    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// Makes the streams check again whether their requests can run.
    pub(super) fn wake(&mut self) {
        self.checked_at = None;
    }

    /// Drops the counts of keyspaces that no longer exist.
    pub(super) fn follow_keyspaces(&mut self, catalog: &Catalog) {
        self.counts.retain(|keyspace, _| catalog.kind(*keyspace).is_some());
    }

    pub(in crate::replica) fn counts(&self, keyspace: KeyspaceId) -> RoutingCounts {
        self.counts.get(&keyspace).copied().unwrap_or_default()
    }

    fn counts_mut(&mut self, keyspace: KeyspaceId) -> &mut RoutingCounts {
        self.counts.entry(keyspace).or_default()
    }

    /// Counts the conflicts on owned keys. An owner's writes never conflict with each other.
    pub(in crate::replica) fn count_conflicts(&mut self, catalog: &Catalog, writer: u32, contested: &[ContestedField]) {
        for ContestedField { key, others, .. } in contested.iter().filter(|field| !field.others.is_empty()) {
            let mut writers = others.iter().map(|(_, dot)| dot.origin.server_id).chain([writer]);
            if let Some(Owner::Server(owner)) =
                catalog.ownership(key.keyspace()).map(|held| held.owner(&key.logical_key()))
                && writers.any(|server_id| server_id != owner)
            {
                self.counts_mut(key.keyspace()).misrouted_conflicts += 1;
            }
        }
    }

    /// Checks what must hold between two inputs.
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.streams.is_empty() && !self.budget.is_unused() {
            return Err("memory is reserved although no request waits");
        }
        for (id, stream) in &self.streams {
            stream.validate(*id)?;
            if matches!(id, StreamId::Group(group) if !self.served.contains(*group)) {
                return Err("a forwarded request waits although its group has its response");
            }
        }
        self.batches.validate(self.streams.values().filter(|stream| stream.batch.is_some()).count())?;
        self.script_texts.validate()?;
        self.served.validate()
    }
}

/// The write sets that a request's session may have seen.
fn session_of(submission: &Submission, applied: &AppliedSet) -> AppliedSet {
    submission.seen.clone().unwrap_or_else(|| applied.beyond_base())
}
