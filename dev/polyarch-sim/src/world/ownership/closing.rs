//! The end of a run: after all faults every node must serve each kind of request, and then the history is checked.

use polyarch_model::api::Refusal;

use crate::coordination::model::Answer;
use crate::invariants::Checked;
use crate::ownership::invariants::{
    conditional_writes_are_ordered, owned_keys_do_not_conflict, requests_are_answered, responses_match_effects,
    writes_follow_their_session, writes_take_effect_once,
};
use crate::ownership::model::End;
use crate::ownership::workload::{ORDERS, Operation, Request};
use crate::world::faults::End as Stop;
use crate::world::{Event, World};

/// A key in a range.
const KEY: u64 = 1;

impl World {
    pub(in crate::world) fn begin_ownership_closing(&mut self) {
        if self.scenario.ownership.is_some() {
            let operations = vec![Operation::Put, Operation::PutOnce, Operation::Swap, Operation::Ids];
            self.ownership.closing = vec![operations; self.members()];
        }
    }

    /// Sends each idle node its next operation.
    pub(in crate::world) fn continue_ownership_closing(&mut self) {
        for at in 0..self.ownership.closing.len() {
            if self.is_removed_by_a_lost_write(at) {
                self.after(1, Event::Stop { at, boot: self.nodes[at].boot, how: Stop::Kill });
            } else if let (Some(&operation), None) = (self.ownership.closing[at].first(), self.pending_at(at)) {
                let request = self.ownership_request(at, operation, ORDERS, KEY);
                self.send_to_node(at, None, operation, request);
            }
        }
    }

    fn pending_at(&self, at: usize) -> Option<&Request> {
        self.ownership.pending.values().find(|pending| pending.at == at).map(|pending| &pending.request)
    }

    /// These errors are final in a healthy cluster too: the policy is `refuse`, the keyspace is unpinned, a range has no ids left, or another node
    /// has changed the counter.
    pub(super) fn note_closing_answer(&mut self, at: usize, operation: Operation, answer: &Answer) {
        use Refusal::{Changed, ConditionNotLocal, IdsExhausted, NotOwner};
        if let (
            Ok(_) | Err(NotOwner { .. } | ConditionNotLocal { .. } | Changed { .. } | IdsExhausted { .. }),
            Some(left),
        ) = (answer, self.ownership.closing.get_mut(at))
        {
            left.retain(|other| *other != operation);
        }
    }

    /// Checks that nothing is left to do.
    pub(in crate::world) fn check_ownership_closed(&self) -> Checked {
        let mut nodes = self.ownership.closing.iter().enumerate();
        nodes.try_for_each(|(at, left)| requests_are_answered::check(at as u32 + 1, left, self.pending_at(at)))
    }

    /// Checks the history when all nodes are equal.
    pub(in crate::world) fn check_ownership_history(&self) -> Checked {
        let end = End {
            model: &self.ownership.model,
            kept: self.history.node(0).durable().seen(),
            barriers_were_complete: self.barriers_were_complete(),
        };
        responses_match_effects::check(&end)?;
        writes_take_effect_once::check(&end)?;
        writes_follow_their_session::check_order(&end)?;
        owned_keys_do_not_conflict::check(&end)?;
        conditional_writes_are_ordered::check(&end)
    }
}
