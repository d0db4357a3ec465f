//! Compaction of closed epochs into bases: when a base is published, which node publishes it, and how nodes adopt it.
//!
//! The reachable, writable member with the smallest server id publishes the next base when all of these hold:
//!
//! - At least 16 closed epochs are in no base (`Limits::base_epochs_min`).
//! - As far as the publisher knows, the reachable members have those epochs up to the same point.
//! - Those members have received the previous base.
//!
//! A base is identified by the GTID of its write set. Of two concurrent bases one wins, and the next base includes the
//! epochs of the other. An epoch in the base is replicated only if some node has more of it.
//!
//! Each kind of message uses the base differently:
//!
//! - A session token, and the dependencies of an epoch's first write set, omit the base's epochs. The remainder
//!   includes the base's write set or a later one of that origin, so it is equivalent even for peer protocol version 1,
//!   which has no bases.
//! - The set in a heartbeat must be exact. It therefore names the base, but only to a peer that is known to have that
//!   base.
//! - A flooded progress entry names the base. A member without that base underestimates the progress.
//!
//! **Architecture Invariant:** a node uses a base only after it has durably applied everything in it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use polyarch_crdt::{AppliedSet, Base, Dot, Origin, seeded_bug};
use polyarch_model::cluster::catalog::{self, BaseDefinition, Member, MemberStatus, SystemRecord};
use polyarch_model::limits::wire;
use polyarch_model::model::chain::ChainHead;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::Storage;

use super::write::catalog::system_change;
use super::{Now, Replica};

/// The maximum size of an epoch in the record of a base.
const CLOSED_EPOCH_BYTES: usize = 5 + 5 + 10 + 32;

impl<S: Storage> Replica<S> {
    /// Expresses the applied-sets relative to the newest base once that base is durable here. Outgoing messages name
    /// the base, and may refer only to durable state.
    pub(super) fn follow_bases(&mut self) {
        let Some(base) = self.catalog.bases().newest().cloned() else { return };
        let is_tried = self.is_own_base(&base) || self.invalid_base == Some(base.name());
        if is_tried || !self.durable.applied.includes(base.name()) {
            return;
        }
        let heads = self.frontier.heads.rebased(&base);
        let durable = self.durable.applied.rebased(&base);
        let (Some(heads), Some(durable)) = (heads, durable) else {
            // The base came in a snapshot, because `invalid_base_reason` checks those from feeds. This node continues
            // without it, and publishes no base on top of it.
            self.invalid_base = Some(base.name());
            return;
        };
        self.frontier.heads = heads;
        self.durable.applied = durable;
        for applied in self.peers.applied_sets_mut() {
            express_by(&base, applied);
        }
    }

    /// Why a due write set that publishes a base must not be applied. Sets and tokens that name a base rely on this
    /// rule: a node that has applied the base's write set has applied everything in the base. A correct publisher had
    /// applied all of that, so it is also applied here.
    pub(super) fn invalid_base_reason(&self, write_set: &WriteSet) -> Option<String> {
        let changes = write_set.changes.iter().filter(|change| change.keyspace == KeyspaceId::SYSTEM);
        let records = changes.filter_map(|change| SystemRecord::decode(change.effect.value()?).ok());
        let applied = self.frontier.heads.applied();
        let unapplied = records.filter_map(|record| match record {
            SystemRecord::Base(BaseDefinition { parent, closed }) => {
                let closed = closed.into_iter().map(|(origin, head)| Dot::new(origin, head.seq));
                closed.chain(parent).find(|dot| !applied.includes(*dot))
            }
            _ => None,
        });
        unapplied
            .into_iter()
            .next()
            .map(|dot| format!("the peer published a base that contains {dot}, which its server had not applied"))
    }

    /// Whether this node's applied-set is relative to this base.
    fn is_own_base(&self, base: &Arc<Base>) -> bool {
        self.durable.applied.base().is_some_and(|own| Arc::ptr_eq(own, base))
    }

    /// Expresses a peer's applied-set relative to this node's base, because the two sets are compared often.
    pub(super) fn express_by_own_base(&self, applied: &mut AppliedSet) {
        if let Some(base) = self.durable.applied.base() {
            express_by(base, applied);
        }
    }

    /// Publishes a base if there are enough closed epochs and this node is responsible.
    pub(super) fn publish_base_when_due(&mut self, now: Now) {
        let Some(definition) = self.base_due() else { return };
        // A storage failure is already logged, and no client waits for a response.
        let _ = self.write_changes(now, |name, _| {
            vec![system_change(catalog::base_key(name), Vec::new(), &SystemRecord::Base(definition))]
        });
    }

    fn base_due(&self) -> Option<BaseDefinition> {
        let reachable = self.reachable();
        if !self.is_first_of(&reachable) {
            return None;
        }
        let beyond = self.durable.applied.beyond_base();
        let ended = beyond.iter().filter(|last| self.is_closed(*last, &[])).count();
        if ended < self.config.limits.base_epochs_min || !self.is_publisher(&reachable) {
            return None;
        }
        // Computed once for all epochs, because the set of an unlinked member is rebuilt on each call.
        let known: Vec<Cow<'_, AppliedSet>> = reachable.iter().filter_map(|id| self.applied_of(*id)).collect();
        let mut closed: Vec<(Origin, ChainHead)> = beyond
            .iter()
            .filter(|last| self.is_closed(*last, &known))
            .map(|last| (last.origin, self.frontier.heads.head(last.origin)))
            .collect();
        if closed.len() < self.config.limits.base_epochs_min {
            return None;
        }
        let fitting = self.config.limits.write_set_bytes_max / 2 / CLOSED_EPOCH_BYTES;
        closed.truncate(wire::BASE_EPOCHS_MAX.min(fitting));
        if seeded_bug("base-of-unapplied") {
            closed.iter_mut().for_each(|(_, head)| head.seq += 1);
        }
        Some(BaseDefinition { parent: self.durable.applied.base().map(|base| base.name()), closed })
    }

    /// Whether this node does the cluster's background work: it publishes bases and sweeps.
    pub(super) fn is_caretaker(&self) -> bool {
        self.is_publisher(&self.reachable())
    }

    /// The members that are reachable over any links, including this node.
    fn reachable(&self) -> BTreeSet<u32> {
        let mut reachable = self.reachable_servers();
        let present = self.catalog.present();
        reachable.retain(|id| present.contains(id));
        reachable
    }

    /// Whether this node publishes the next base. The publisher is the reachable, writable member with the smallest
    /// server id. It must have caught up with its peers, and publishes one base at a time. Both sides of a partition
    /// may publish a base; the next base then includes the epochs of the loser.
    fn is_publisher(&self, reachable: &BTreeSet<u32>) -> bool {
        let status = self.catalog.member(self.config.server_id).map(|member| member.status);
        self.is_first_of(reachable)
            && status == Some(MemberStatus::Active)
            && self.admission().check_writable().is_ok()
            && self.newest_base_is_known(reachable)
            && self
                .peers
                .established()
                .all(|(_, session)| session.first_applied.as_ref().is_some_and(|first| self.has(first)))
    }

    fn is_first_of(&self, reachable: &BTreeSet<u32>) -> bool {
        let takes_writes = |member: &&Member| member.status.takes_writes() && reachable.contains(&member.server_id);
        let first = self.catalog.members().find(takes_writes).map(|member| member.server_id);
        first == Some(self.config.server_id)
    }

    fn has(&self, applied: &AppliedSet) -> bool {
        self.durable.applied.includes_all(applied)
    }

    /// Whether the newest base has reached all reachable members whose progress is known.
    fn newest_base_is_known(&self, reachable: &BTreeSet<u32>) -> bool {
        let Some(newest) = self.catalog.bases().newest() else { return true };
        let knows = |id: &u32| self.applied_of(*id).is_none_or(|applied| applied.includes(newest.name()));
        self.is_own_base(newest) && reachable.iter().all(knows)
    }

    /// Whether an epoch has ended at `last`, on this node and, as far as known, on all others.
    ///
    /// A newer epoch of the same server proves only that the server adds no more writes. An offline disk may still have
    /// more of the epoch, which then continues beyond the base. A base therefore need not wait for offline members.
    fn is_closed(&self, last: Dot, known: &[Cow<'_, AppliedSet>]) -> bool {
        let is_newest = self.frontier.newest_epoch(last.origin.server_id) == Some(last.origin);
        let is_open = self.writes.open_origin() == Some(last.origin);
        let is_staged = self.frontier.heads.applied().seq(last.origin) > last.seq;
        let is_agreed = || known.iter().all(|applied| applied.seq(last.origin) == last.seq);
        !is_newest && !is_open && !is_staged && !self.peers.is_paused(last.origin) && is_agreed()
    }
}

fn express_by(base: &Arc<Base>, applied: &mut AppliedSet) {
    if let Some(expressed) = applied.rebased(base) {
        *applied = expressed;
    }
}
