//! The end of a run: after all faults, every barrier must succeed and the sweeper must finish.

use polyarch_model::api::Refusal;
use polyarch_model::api::admin::{Command, Release};
use polyarch_model::cluster::catalog::{MemberStatus, member_key};

use crate::coordination::invariants::{calls_are_answered, garbage_is_swept};
use crate::coordination::model::Handled;
use crate::coordination::workload::Request;
use crate::invariants::Checked;
use crate::registers::FieldKey;
use crate::world::faults::End;
use crate::world::{Event, World};

impl World {
    pub(in crate::world) fn begin_closing(&mut self) {
        if !self.is_coordinating() {
            return;
        }
        let commands = vec![Command::Confirm { without: Vec::new() }, Command::Barrier { keyspace: None }];
        self.coordination.closing = vec![commands; self.members()];
        self.coordination.healed_ms = self.nodes[0].clock.read(self.now_us);
    }

    /// Sends each idle node its next command. A quiesce that was set by a fast clock would outlast the run.
    pub(in crate::world) fn continue_closing(&mut self) {
        for at in 0..self.coordination.closing.len() {
            let Some(process) = &self.nodes[at].process else { continue };
            if self.is_removed_by_a_lost_write(at) {
                self.after(1, Event::Stop { at, boot: self.nodes[at].boot, how: End::Kill });
                continue;
            }
            let schema = process.replica.catalog().schema();
            let next = match schema.quiesces().is_empty() {
                true => self.coordination.closing[at].first().cloned(),
                false => Some(Command::Release(Release::All)),
            };
            if let Some(command) = next.filter(|_| self.coordination.waiting_at(at as u32 + 1).is_none()) {
                self.submit(at, Request::Administer(command), None);
            }
        }
    }

    /// Whether a process learned of its removal from a member that has since lost that write with its disk. No member
    /// can readmit it, so it rejects writes until it is restarted.
    pub(in crate::world) fn is_removed_by_a_lost_write(&self, at: usize) -> bool {
        let server_id = self.nodes[at].server_id;
        let refusal = self.nodes[at].process.as_ref().and_then(|process| process.replica.writes_refused());
        let place = FieldKey::system(&member_key(server_id));
        let lost = self.history.destroyed().filter_map(|dot| self.history.written(*dot));
        let mut changes = lost.flat_map(|written| &written.changes);
        refusal == Some(Refusal::MemberIs(MemberStatus::Removed))
            && self.history.node(at).member_status(server_id) != Some(MemberStatus::Removed)
            && changes.any(|change| change.place == place)
    }

    pub(super) fn note_closing_success(&mut self, at: usize, handled: &Handled) {
        if let (Request::Administer(command), Some(left)) = (&handled.request, self.coordination.closing.get_mut(at)) {
            left.retain(|other| other != command);
        }
    }

    /// Checks that nothing is left to do.
    pub(in crate::world) fn check_closed(&self) -> Checked {
        let nodes = || (1..).zip(&self.coordination.closing);
        nodes().try_for_each(|(id, left)| calls_are_answered::check(id, left, self.coordination.waiting_at(id)))?;
        nodes().try_for_each(|(id, _)| {
            garbage_is_swept::check(id, self.history.node(id as usize - 1).staged(), self.coordination.healed_ms)
        })
    }
}
