//! What every handler of the write path reads, and the checks that need nothing else.

use std::borrow::Cow;

use polyarch_crdt::{AppliedSet, CausalContext, Dot, Hlc, Origin, Record, SealedContext, SessionToken, seeded_bug};
use polyarch_model::api::causes::SupersedeError;
use polyarch_model::api::{Refusal, Written};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceDefinition};
use polyarch_model::cluster::certification::COPY_SUFFIX;
use polyarch_model::frontier::Frontier;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

use super::WritePath;
use crate::replica::ReplicaConfig;
use crate::replica::redis::RequestLimits;

/// The scope for which a context is sealed. The context is valid for no other record.
pub fn context_scope<'a>(
    cluster_id: &'a [u8; 16],
    record_key: &'a polyarch_model::model::keyspace::RecordKey,
) -> [&'a [u8]; 2] {
    [cluster_id, record_key.as_bytes()]
}

/// The staged state without its records.
#[derive(Clone, Copy)]
pub(in crate::replica) struct WriteView<'a> {
    pub(super) state: &'a WritePath,
    pub(super) config: &'a ReplicaConfig,
    pub(super) catalog: &'a Catalog,
    pub(super) applied: &'a AppliedSet,
    /// The greatest timestamp that was ever applied, also if this node's timestamps have not followed it.
    pub(super) applied_hlc: Hlc,
    pub(super) redis_limits: &'a RequestLimits,
}

impl<'a> WriteView<'a> {
    #[inline]
    pub(super) fn new(
        state: &'a WritePath,
        config: &'a ReplicaConfig,
        catalog: &'a Catalog,
        frontier: &'a Frontier,
        redis_limits: &'a RequestLimits,
    ) -> Self {
        Self { state, config, catalog, applied: frontier.heads.applied(), applied_hlc: frontier.hlc, redis_limits }
    }

    /// Rejects a request that needs the time, such as one with a lifetime, while the node has lost it.
    pub(in crate::replica) fn check_knows_time(&self) -> Result<(), Refusal> {
        if !self.state.time().is_lost() {
            return Ok(());
        }
        let behind_ms = self.state.clock.last().millis().saturating_sub(self.state.wall_ms());
        Err(Refusal::ClockBehind { server_id: self.config.server_id, behind_ms })
    }

    /// Whether writes leave the expired values that they find, because another member may have renewed them.
    pub(in crate::replica) fn keeps_expired(&self) -> bool {
        self.catalog.members().nth(1).is_some()
    }

    pub(in crate::replica) fn keyspace_id(&self, name: &str) -> Result<KeyspaceId, Refusal> {
        self.definition(name).map(|(id, _)| id)
    }

    pub(super) fn definition(&self, name: &str) -> Result<(KeyspaceId, &'a KeyspaceDefinition), Refusal> {
        self.catalog.keyspace(name).ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned()))
    }

    /// Whether the keyspace of this name is certified.
    pub(in crate::replica) fn is_certified(&self, name: &str) -> bool {
        self.catalog.keyspace(name).is_some_and(|(id, _)| self.catalog.certification().certifies(id))
    }

    pub(in crate::replica) fn is_redis(&self, name: &str) -> bool {
        self.catalog.keyspace(name).is_some_and(|(id, _)| id.is_redis())
    }

    /// Rejects `feature` for a certified keyspace.
    pub(in crate::replica) fn check_not_certified(&self, name: &str, feature: &str) -> Result<(), Refusal> {
        if self.is_certified(name) {
            return Err(Refusal::NotForCertified { keyspace: name.to_owned(), feature: feature.to_owned() });
        }
        Ok(())
    }

    /// Rejects a change of a database that is being replaced with a certified copy, or of that copy.
    #[inline]
    pub(super) fn check_not_converting(&self, keyspace: KeyspaceId) -> Result<(), Refusal> {
        if self.catalog.certification().is_converting(keyspace) {
            return Err(Refusal::Converting(self.catalog.name_of(keyspace).trim_end_matches(COPY_SUFFIX).to_owned()));
        }
        Ok(())
    }

    /// Rejects a client's write to a quiesced keyspace, or to a database that is being converted.
    #[inline]
    pub(in crate::replica) fn check_not_quiesced(&self, keyspace: KeyspaceId) -> Result<(), Refusal> {
        self.check_not_converting(keyspace)?;
        let schema = self.catalog.schema();
        if schema.quiesces().is_empty() || seeded_bug("quiesced-takes-writes") {
            return Ok(());
        }
        let now_ms = self.state.quiesce_ms();
        schema.quiesced_until(Some(keyspace), now_ms).map_or(Ok(()), |until_ms| {
            Err(Refusal::Quiesced { keyspace: self.catalog.name_of(keyspace), remaining_ms: until_ms - now_ms })
        })
    }

    /// The dot of the next write set. Before the first one of the process, only its sequence number is known.
    pub(super) fn next_dot(&self) -> Dot {
        let origin = self.state.open_origin().unwrap_or(Origin::RESERVED);
        Dot::new(origin, self.applied.seq(origin) + 1)
    }

    pub(super) fn visible_part(&self, record: Record) -> Record {
        match record.visible(self.state.wall_ms()) {
            Cow::Owned(visible) => visible,
            Cow::Borrowed(_) => record,
        }
    }

    pub(in crate::replica) fn open_context(
        &self,
        context: &SealedContext,
        record_key: &RecordKey,
    ) -> Result<CausalContext, Refusal> {
        let cluster_id = self.config.cluster_id.to_bytes();
        let scope = context_scope(&cluster_id, record_key);
        let opened = context.open(self.catalog.cluster_keys(), &scope)?;
        // No node can have returned a dot that this process has not written yet.
        let own = self.state.open_origin();
        let unwritten = opened.iter().find(|dot| Some(dot.origin) == own && !self.applied.includes(*dot));
        match unwritten {
            Some(dot) => Err(SupersedeError::Unwritten { dot }.into()),
            None => Ok(opened),
        }
    }

    /// The response to a write without effect. Its token covers all that this node has applied.
    pub(in crate::replica) fn nothing_written(&self) -> Written {
        let token = SessionToken { seen: self.applied.beyond_base() };
        Written { dot: None, hlc: None, token: token.to_bytes().into() }
    }
}
