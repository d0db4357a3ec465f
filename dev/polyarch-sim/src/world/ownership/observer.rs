//! Observes what each replica receives, writes and responds, updates the model, and calls the invariants.

use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_model::api::{ClientResponse, Refusal, Response};
use polyarch_model::cluster::catalog::member_key;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_model::model::range::Owner;
use polyarch_protocol::Input;

use super::{CONNECTIONS, Pending};
use crate::invariants::{Checked, Violation, nothing_leaves_before_durable, require};
use crate::ownership::Outcome;
use crate::ownership::invariants::ids_are_unique::Issuer;
use crate::ownership::invariants::{
    only_the_owner_writes, requests_are_answered, responses_match_effects, writes_follow_their_session,
};
use crate::ownership::model::Effect;
use crate::ownership::workload::{Label, Operation, Request};
use crate::registers::{FieldKey, Written};
use crate::world::{Phase, World};

/// The kind of input that a replica is handling.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Handling {
    /// A command that assigns owners without the present owner.
    Assignment,
    /// The end of a sync.
    Sync,
    #[default]
    Other,
}

impl World {
    /// The requests of a process end with it.
    pub(in crate::world) fn forget_ownership_requests(&mut self, at: usize) {
        self.ownership.pending.retain(|_, pending| pending.at != at);
    }

    pub(in crate::world) fn note_ownership_restore(&mut self, at: usize) {
        let started = || (0..self.members()).filter(|member| self.nodes[*member].boot > 0);
        let knows = |node: usize, member: usize| {
            let record = FieldKey::system(&member_key(member as u32 + 1));
            !self.history.node(node).durable().live_dots(&record).is_empty()
        };
        let is_settled = started().all(|node| node == at || started().all(|member| knows(node, member)));
        self.ownership.model.restored_during_join |= !is_settled;
        self.ownership.model.restores_us.push(self.now_us);
        self.replace_confirmation(at, None);
    }

    /// Examines an input before the replica handles it, or with `None` notes that the replica has handled it.
    pub(in crate::world) fn observe_ownership_input(&mut self, at: usize, input: Option<&Input>) {
        self.ownership.handling = match input {
            Some(Input::Durable(_)) => Handling::Sync,
            Some(Input::Submit(tag, _) | Input::Administer(tag, ..)) if CONNECTIONS.contains(&tag.connection) => {
                let pending = &self.ownership.pending[&tag.request];
                if self.waits_for_nobody(pending) {
                    self.nodes[at].process.iter_mut().for_each(|process| _ = process.unanswered.insert(*tag));
                }
                match pending.operation {
                    Operation::ForceMove | Operation::SetRanges | Operation::Pin => Handling::Assignment,
                    _ => Handling::Other,
                }
            }
            _ => Handling::Other,
        };
    }

    /// Whether `writes_wait_for_nobody` applies: to a plain write of keys that have no owner or are the node's own.
    fn waits_for_nobody(&self, pending: &Pending) -> bool {
        let Request::Write(index, commit) = &pending.request else { return false };
        let (model, seen) = (&self.ownership.model, self.history.node(pending.at).staged().seen());
        let (write, local) = (&model.writes[*index], [Owner::Anyone, Owner::Server(pending.at as u32 + 1)]);
        let is_local = write.keys().all(|key| local.contains(&model.owner(write.keyspace, key, seen)));
        pending.is_first && write.is_plain() && commit.concern.is_none() && is_local
    }

    /// Examines a write set that a replica has just written.
    pub(in crate::world) fn observe_ownership_write(&mut self, written: Rc<Written>) -> Checked {
        let (handling, dot) = (self.ownership.handling, written.dot);
        // A driver publishes right after a sync.
        require(nothing_leaves_before_durable::NAME, handling != Handling::Sync, || {
            format!("{dot} is written at the end of a sync that does not include it")
        })?;
        match self.ownership.model.note_settings(&written) {
            Some(keyspace) if handling == Handling::Assignment => {
                self.ownership.model.assignments.push((keyspace, written));
                self.count_ownership(Outcome::Reassigned);
            }
            Some(_) => self.count_ownership(Outcome::Moved),
            None => self.observe_write(written)?,
        }
        Ok(())
    }

    fn observe_write(&mut self, written: Rc<Written>) -> Checked {
        let mut changes = written.changes.iter().filter(|change| change.place.key.keyspace().is_of_clients());
        let Some(label) = changes.find_map(|change| Label::parse(change.put.as_ref()?)) else { return Ok(()) };
        self.note(format_args!("write {} takes effect as {}", label.write, written.dot));
        let (model, own) = (&self.ownership.model, Owner::Server(written.dot.origin.server_id));
        let write = &model.writes[label.write];
        only_the_owner_writes::check(model, write, &written)?;
        writes_follow_their_session::check(write, &written)?;
        let owners = || write.keys().map(|key| (key, model.owner(write.keyspace, key, &written.saw)));
        let owned = owners().filter(|(_, owner)| *owner == own);
        let owned = owned.map(|(key, _)| RecordKey::new(write.keyspace, key.to_string().as_bytes())).collect();
        if owners().any(|(_, owner)| owner != own && owner != Owner::Anyone) {
            self.count_ownership(Outcome::Misrouted);
        }
        let now = self.nodes[written.dot.origin.server_id as usize - 1].now(self.now_us);
        let effect = Effect { write: label.write, count: label.count, written, at_us: self.now_us, now, owned };
        self.ownership.model.effects.push(effect);
        Ok(())
    }

    /// Examines a response as it leaves the node.
    pub(in crate::world) fn observe_ownership_answer(&mut self, at: usize, response: &ClientResponse) -> Checked {
        let (id, answer) = (response.id, &response.result);
        let twice = || Violation::new(requests_are_answered::NAME, format!("request {id} gets a second response"));
        let pending = self.ownership.pending.remove(&id).ok_or_else(twice)?;
        match answer {
            Ok(_) => self.note(format_args!("request {id} succeeds")),
            Err(refusal) => self.note(format_args!("request {id} fails: {refusal}")),
        }
        self.note_closing_answer(at, pending.operation, answer);
        match (&pending.request, answer) {
            (Request::Write(index, _), Ok(Response::Written(written))) => {
                responses_match_effects::check_acknowledged(&self.ownership.model, *index, written.dot)?;
                self.note_durable();
                // The GTID of a forwarded write is durable on its owner, and need not have arrived here.
                if !written.dot.is_some_and(|dot| self.ever_durable.iter().any(|durable| durable.includes(dot))) {
                    self.check_leaving_answer(at, response)?;
                }
                written.dot.into_iter().for_each(|dot| self.note_acknowledged(at, *index, dot));
            }
            (Request::Ids(request), Ok(Response::Ids { ids, .. })) => {
                let (restores, barriers_were_complete) = (self.restores_of(at), self.barriers_were_complete());
                let mut issuer = Issuer { server_id: at as u32 + 1, restores, barriers_were_complete };
                if !request.is_snowflake && request.keyspace != crate::ownership::workload::UNOWNED {
                    issuer = Issuer { server_id: 0, restores: self.ownership.model.restores_us.len(), ..issuer };
                }
                self.ownership.ids.check(issuer, request, ids)?;
                let is_after_restore = restores > 0 && !request.is_snowflake;
                self.count_ownership(if is_after_restore { Outcome::IdsAfterRestore } else { Outcome::IdsIssued });
            }
            (Request::Write(index, _), Err(refusal)) => {
                let is_ruled_out = responses_match_effects::rules_out_effect(refusal);
                self.ownership.model.writes[*index].possible_effects -= usize::from(is_ruled_out);
                outcome_of(refusal).into_iter().for_each(|outcome| self.count_ownership(outcome));
            }
            _ => {}
        }
        if answer.is_ok() && self.phase == Phase::Safety {
            self.continue_failover(pending);
        }
        Ok(())
    }

    fn note_acknowledged(&mut self, at: usize, index: usize, dot: Dot) {
        self.history.acked(dot);
        let (write, writer) = (&mut self.ownership.model.writes[index], dot.origin.server_id as usize - 1);
        let outcome = match (write.acknowledged.insert(dot), write.commit.conditions.is_empty()) {
            (false, _) => Outcome::Replayed,
            (true, false) if self.restores_of(writer) > 0 => Outcome::SwappedAfterRestore,
            (true, false) => Outcome::Swapped,
            (true, true) if writer != at => Outcome::Forwarded,
            (true, true) => return,
        };
        self.count_ownership(outcome);
    }
}

fn outcome_of(refusal: &Refusal) -> Option<Outcome> {
    Some(match refusal {
        Refusal::OutcomeUnknown { .. } => Outcome::OutcomeUnknown,
        Refusal::OwnerUnreachable { .. } => Outcome::OwnerUnreachable,
        Refusal::NotOwner { .. } => Outcome::NotOwner,
        Refusal::NoOwner { .. } => Outcome::NoOwner,
        Refusal::SeveralOwners { .. } => Outcome::SeveralOwners,
        Refusal::Changed { .. } => Outcome::SwapFailed,
        Refusal::Unconfirmed { .. } => Outcome::Unconfirmed,
        Refusal::RetryTooLate => Outcome::RetryTooLate,
        _ => return None,
    })
}
