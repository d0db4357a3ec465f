//! Observes what a drained member must hand off before it reports that it is down.

use polyarch_crdt::Dot;
use polyarch_model::cluster::catalog::{MemberStatus, SystemRecord, member_key};

use super::World;
use crate::invariants::{Checked, drained_hands_over};
use crate::registers::{FieldKey, Written};

impl World {
    /// Records a node's write sets when it learns of its drain, from a write set, a snapshot or its disk.
    pub(super) fn note_drain(&mut self, at: usize) {
        let history = self.history.node(at);
        match history.member_status(self.nodes[at].server_id) {
            Some(MemberStatus::Draining) => _ = self.drains[at].get_or_insert_with(|| history.staged().seen().clone()),
            _ => self.drains[at] = None,
        }
    }

    /// Checks a member record that a node has just written about itself.
    pub(super) fn check_handover(&mut self, at: usize, written: &Written) -> Checked {
        let server_id = self.nodes[at].server_id;
        let reports_down = status_in(written, server_id) == Some(MemberStatus::Down);
        let Some(had) =
            self.drains[at].as_ref().filter(|_| reports_down && self.history.node(at).just_wrote(written.dot))
        else {
            return Ok(());
        };
        let is_salvaging = self.nodes[at].process.as_ref().is_some_and(|process| process.salvaging.is_some());
        let waiting = self.evidence[at].waiting().iter().filter(|(_, waiting)| is_salvaging && !waiting.is_damaged);
        let had: Vec<Dot> = had.iter().chain(waiting.map(|(dot, _)| *dot)).collect();
        self.note_durable();
        let stays = |member: &usize| {
            let status = self.history.node(at).member_status(*member as u32 + 1);
            *member != self.member_of(at) && matches!(status, Some(MemberStatus::Active | MemberStatus::Joining))
        };
        let handoff_targets = (0..self.members()).filter(stays).map(|member| &self.ever_durable[member]);
        drained_hands_over::check(server_id, &had, handoff_targets)
    }
}

/// The status that a write set gives a member, if any.
fn status_in(written: &Written, server_id: u32) -> Option<MemberStatus> {
    let place = FieldKey::system(&member_key(server_id));
    let put = written.changes.iter().find(|change| change.place == place)?.put.as_ref()?;
    match SystemRecord::decode(put) {
        Ok(SystemRecord::Member(member)) => Some(member.status),
        _ => None,
    }
}
