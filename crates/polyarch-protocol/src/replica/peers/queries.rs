//! What the driver asks about the other members.

use std::borrow::Cow;

use polyarch_crdt::{AppliedSet, seeded_bug};
use polyarch_model::cluster::catalog::{Catalog, MemberStatus};

use super::Peers;

/// The state of the peers, with what a question compares it to.
pub(super) struct Queries<'a> {
    pub(super) state: &'a Peers,
    pub(super) server_id: u32,
    pub(super) catalog: &'a Catalog,
    pub(super) staged: &'a AppliedSet,
    pub(super) durable: &'a AppliedSet,
}

impl<'a> Queries<'a> {
    /// See [`Replica::all_members_have`](crate::Replica::all_members_have).
    pub(super) fn all_members_have(&self, applied: &AppliedSet) -> bool {
        let has = |server_id: u32| match self.applied_of(server_id) {
            Some(theirs) => theirs.includes_all(applied),
            None => seeded_bug("unknown-is-taken-for-all"),
        };
        self.catalog.present().into_iter().all(has)
    }

    /// See [`Replica::applied_of`](crate::Replica::applied_of).
    pub(super) fn applied_of(&self, server_id: u32) -> Option<Cow<'a, AppliedSet>> {
        if server_id == self.server_id {
            return Some(Cow::Borrowed(self.durable));
        }
        let linked = self.state.established().find(|(_, session)| session.server_id == server_id);
        let reported = linked.and_then(|(_, session)| session.heartbeat.as_ref());
        reported
            .map(|heartbeat| Cow::Borrowed(&heartbeat.applied))
            .or_else(|| self.state.progress.of(server_id, self.catalog.bases()).map(Cow::Owned))
    }

    /// See [`Replica::has_all_that_is_known`](crate::Replica::has_all_that_is_known).
    pub(super) fn has_all_that_is_known(&self) -> bool {
        // A node that knows no member, not even itself, has yet to receive data from others.
        let is_alone = self.catalog.present().iter().eq([&self.server_id]);
        let mut reported = self.state.established().filter_map(|(_, session)| session.heartbeat.as_ref()).peekable();
        is_alone || reported.peek().is_some() && reported.all(|heartbeat| self.staged.includes_all(&heartbeat.applied))
    }

    /// See [`Replica::is_missing_a_member`](crate::Replica::is_missing_a_member).
    pub(super) fn is_missing_a_member(&self) -> bool {
        let running = self.catalog.members().filter(|member| !member.status.has_left());
        let mut others = running.map(|member| member.server_id).filter(|id| *id != self.server_id);
        others.any(|id| !self.state.is_linked(id) && (self.state.dial.contains(&id) || !self.is_reachable(id)))
    }

    /// See [`Replica::is_behind_a_member`](crate::Replica::is_behind_a_member).
    pub(super) fn is_behind_a_member(&self) -> bool {
        let has = |theirs: &AppliedSet| self.durable.includes_all(theirs);
        if self.state.established().any(|(_, session)| !session.first_applied.as_ref().is_some_and(has)) {
            return true;
        }
        // The members in between may be catching up too.
        let members = self.catalog.members().map(|member| member.server_id);
        let mut distant = members.filter(|id| self.is_reachable(*id) && !self.state.is_linked(*id));
        distant.any(|id| self.applied_of(id).is_some_and(|theirs| !has(&theirs)))
    }

    fn is_reachable(&self, server_id: u32) -> bool {
        self.state.distances.hops(self.server_id, server_id).is_some()
    }

    /// See [`Replica::wants_seeds`](crate::Replica::wants_seeds).
    pub(super) fn wants_seeds(&self) -> bool {
        let me = self.server_id;
        let present = self.catalog.members().filter(|member| member.status != MemberStatus::Removed);
        let mut others = present.map(|member| member.server_id).filter(|id| *id != me).peekable();
        others.peek().is_none()
            || self.state.link_plan.unrelayed().next().is_some()
            || others.any(|id| self.state.distances.hops(me, id).is_none() && !self.state.cut.contains(&id))
    }
}
