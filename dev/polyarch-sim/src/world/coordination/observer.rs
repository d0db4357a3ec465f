//! Observes what each replica receives, writes and responds, updates the model, and calls the invariants.

use std::collections::BTreeMap;
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_model::api::admin::{BarrierView, Command};
use polyarch_model::api::commit::Commit;
use polyarch_model::api::{Refusal, Response};
use polyarch_model::cluster::schema::Quiesce;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{Input, Now};

use super::{CONNECTION, Queued};
use crate::coordination::Outcome;
use crate::coordination::invariants::sweeper_deletes_only_garbage::Sweep;
use crate::coordination::invariants::{
    barrier_reaches_every_member, calls_are_answered, concern_is_durable, conditions_decide_writes,
    confirmed_has_everything, deadlines_follow_requests, quiesce_stops_writes,
};
use crate::coordination::model::{Answer, Handled, Since, Stored, is_accepted};
use crate::coordination::workload::Request;
use crate::invariants::{Checked, Violation};
use crate::registers::{Seen, Written};
use crate::world::{Phase, World};

/// The state of a node before its replica handles an input.
pub(in crate::world) struct Before {
    applied: usize,
    written: usize,
    /// The request, if the input is one, with its id.
    request: Option<(u64, Handled)>,
}

impl World {
    pub(in crate::world) fn observe_start(&mut self, at: usize, now: Now) {
        if !self.is_coordinating() {
            return;
        }
        let (server_id, nodes, on_disk) = (self.nodes[at].server_id, self.members(), self.on_disk());
        self.coordination.queued.retain(|_, queued| queued.server_id != server_id);
        self.coordination.handled.retain(|_, handled| handled.server_id != server_id);
        let node = &mut self.coordination.model.nodes[at];
        (node.clock_ms, node.is_confirmed, node.on_disk_at_start) = (0, false, on_disk);
        node.read_clock(now.wall_ms);
        node.members.clear();
        node.follow_members(self.history.node(at), nodes, Since::default());
    }

    fn on_disk(&self) -> BTreeMap<u32, Seen> {
        (0..self.members()).map(|at| (at as u32 + 1, self.history.node(at).durable().seen().clone())).collect()
    }

    /// Returns `None` in a replication scenario.
    pub(in crate::world) fn observe_input(&mut self, at: usize, input: &Input, now: Now) -> Option<Before> {
        self.scenario.coordination.as_ref()?;
        self.coordination.model.nodes[at].read_clock(now.wall_ms);
        let id = match input {
            Input::CreateKeyspace(tag, ..)
            | Input::Edit(tag, ..)
            | Input::Submit(tag, _)
            | Input::Administer(tag, ..) => (tag.connection == CONNECTION).then_some(tag.request),
            _ => None,
        };
        let queued = id.and_then(|id| self.coordination.queued.remove_entry(&id));
        let request = queued.map(|(id, queued)| (id, self.handling(at, queued)));
        let node = self.history.node(at);
        Some(Before { applied: node.order().len(), written: node.own().len(), request })
    }

    fn handling(&self, at: usize, Queued { server_id, request, read }: Queued) -> Handled {
        let (model, staged) = (&self.coordination.model, self.history.node(at).staged());
        let catalog = self.nodes[at].process.as_ref().map(|process| process.replica.catalog());
        let keyspace = request.keyspace().and_then(|name| catalog?.keyspace(name));
        let keyspace = keyspace.map(|(id, definition)| (id, definition.kind));
        let (clock_ms, seen) = (model.nodes[at].clock_ms, staged.seen().clone());
        let mut handled = Handled {
            server_id,
            request,
            at_us: self.now_us,
            clock_ms,
            on_disk: self.on_disk(),
            keyspace,
            is_quiesced: model.is_quiesced(&self.history, &seen, keyspace.map(|(id, _)| id), clock_ms),
            seen,
            read,
            before: Stored::default(),
            after: Stored::default(),
            written: None,
        };
        handled.before = self.stored(at, &handled);
        handled
    }

    /// The staged state of the key that a request concerns.
    fn stored(&self, at: usize, handled: &Handled) -> Stored {
        let key = handled.keyspace.zip(handled.request.key()).map(|((id, _), key)| RecordKey::new(id, key));
        key.map(|key| Stored::of(self.history.node(at).staged(), &key)).unwrap_or_default()
    }

    /// Examines what a replica has applied and written while it handled an input.
    pub(in crate::world) fn observe_effects(&mut self, at: usize, before: Before) -> Checked {
        let node = self.history.node(at);
        let own = node.own()[before.written..].iter().filter_map(|dot| self.history.written(*dot));
        let mut own: Vec<Rc<Written>> = own.cloned().collect();
        let has_applied = node.order().len() > before.applied;
        let clock_ms = self.coordination.model.nodes[at].clock_max_ms;
        self.coordination.model.written_by_ms.extend(own.iter().map(|written| (written.dot, clock_ms)));
        if let Some((id, mut handled)) = before.request {
            if !own.is_empty() {
                handled.written = Some(own.remove(0));
            }
            handled.after = self.stored(at, &handled);
            self.observe_request(at, &handled)?;
            self.coordination.handled.insert(id, handled);
        }
        own.iter().for_each(|written| self.coordination.schemas.note_deferred(written));
        match has_applied {
            true => self.observe_applied(at)?,
            false => self.observe_confirmation(at)?,
        }
        own.iter().try_for_each(|written| self.observe_background_write(at, written))
    }

    /// Examines a node that has applied write sets or installed a snapshot.
    pub(in crate::world) fn observe_applied(&mut self, at: usize) -> Checked {
        let Some(process) = self.nodes[at].process.as_ref().filter(|_| self.is_coordinating()) else { return Ok(()) };
        let (history, node) = (self.history.node(at), &mut self.coordination.model.nodes[at]);
        node.follow_members(history, self.scenario.nodes, Since { at_us: self.now_us, clock_ms: node.clock_max_ms });
        if !process.replica.has_failed() {
            let (seen, catalog) = (history.staged().seen(), process.replica.catalog());
            self.coordination.schemas.check_catalog(at as u32 + 1, seen, catalog)?;
        }
        self.observe_confirmation(at)
    }

    fn observe_confirmation(&mut self, at: usize) -> Checked {
        let is_confirmed = self.nodes[at].process.as_ref().is_some_and(|process| process.replica.is_confirmed_by_all());
        let node = &mut self.coordination.model.nodes[at];
        if is_confirmed && !std::mem::replace(&mut node.is_confirmed, true) {
            confirmed_has_everything::check(at as u32 + 1, node, self.history.node(at).staged().seen())?;
            if node.was_restored {
                self.count_outcome(Outcome::ConfirmedAfterRestore);
            }
        }
        Ok(())
    }

    fn observe_request(&mut self, at: usize, handled: &Handled) -> Checked {
        if self.coordination.schemas.note(handled, self.history.node(at).staged())? {
            self.count_outcome(Outcome::CreatedTwice);
        }
        let (Request::Administer(command), Some(written)) = (&handled.request, &handled.written) else { return Ok(()) };
        match command {
            Command::Quiesce { for_ms, .. } => {
                let (keyspace, until_ms) = (handled.keyspace.map(|(id, _)| id), handled.clock_ms + for_ms);
                self.coordination.model.quiesces.insert(written.dot, Quiesce { keyspace, until_ms });
            }
            Command::Drop { .. } | Command::Truncate { .. } => self.count_outcome(Outcome::Dropped),
            Command::Alter { .. } => self.count_outcome(Outcome::Altered),
            _ => {}
        }
        Ok(())
    }

    fn observe_background_write(&mut self, at: usize, written: &Written) -> Checked {
        let model = &self.coordination.model;
        let grace_ms = self.scenario.coordination.as_ref().map_or(0, |settings| settings.config.expiry_grace_ms);
        let is_grace_over = self.now_us / 1_000 >= grace_ms;
        let outcomes = Sweep { at, written, is_grace_over, model, history: &self.history }.check()?;
        outcomes.into_iter().for_each(|outcome| self.count_outcome(outcome));
        Ok(())
    }

    /// Examines a response as it leaves the node.
    pub(in crate::world) fn observe_answer(&mut self, at: usize, id: u64, answer: &Answer) -> Checked {
        let handled = self.coordination.handled.remove(&id);
        let twice = || Violation::new(calls_are_answered::NAME, format!("request {id} gets a second response"));
        let handled = handled.ok_or_else(twice)?;
        match answer {
            Ok(_) => self.note(format_args!("request {id} succeeds: {:?}", handled.written.as_ref().map(|w| w.dot))),
            Err(refusal) => self.note(format_args!("request {id} fails: {refusal}")),
        }
        self.note_durable();
        quiesce_stops_writes::check(&handled, answer)?;
        match (&handled.request, answer) {
            (_, Err(Refusal::Quiesced { .. })) => self.count_outcome(Outcome::WritePaused),
            (_, Err(Refusal::MembersMissing { .. })) => self.count_outcome(Outcome::BarrierFailed),
            (_, Ok(Response::Barrier(view))) => self.observe_barrier(at, &handled, view)?,
            (Request::Administer(Command::Rename { .. }), Ok(Response::Written(written))) => {
                self.observe_rename(at, &handled, written.dot)?;
            }
            (Request::Commit(commit), _) => self.observe_commit(at, &handled, commit, answer)?,
            _ => {}
        }
        match answer {
            Ok(response) if self.phase == Phase::Safety => {
                let next = handled.request.follow_up(response, &mut self.rng);
                next.into_iter().for_each(|request| self.submit(at, request, None));
            }
            Ok(_) => self.note_closing_success(at, &handled),
            Err(_) => {}
        }
        Ok(())
    }

    fn observe_rename(&mut self, at: usize, handled: &Handled, gtid: Option<Dot>) -> Checked {
        self.count_outcome(Outcome::Renamed);
        let (Some((id, _)), Some(gtid)) = (handled.keyspace, gtid) else { return Ok(()) };
        let mut members = self.coordination.model.nodes[at].members_since(handled.at_us);
        members.retain(|member| handled.on_disk.contains_key(member));
        self.coordination.schemas.check_renamed(id, gtid, &members, &self.history)
    }

    fn observe_barrier(&mut self, at: usize, handled: &Handled, view: &BarrierView) -> Checked {
        let (model, reports) = (&self.coordination.model, &view.members);
        let (members, durable) = (model.nodes[at].members_since(handled.at_us), self.history.node(at).durable().seen());
        barrier_reaches_every_member::check(handled, view, &members, durable, &self.ever_durable)?;
        self.coordination.proofs.check(handled, reports, model, &self.history, &mut self.digests)?;
        self.count_outcome(Outcome::BarrierPassed);
        if reports.iter().all(|report| report.is_quiesced && report.digest == reports[0].digest) {
            self.count_outcome(Outcome::QuiesceProved);
        }
        Ok(())
    }

    fn observe_commit(&mut self, at: usize, handled: &Handled, commit: &Commit, answer: &Answer) -> Checked {
        if is_accepted(answer) {
            deadlines_follow_requests::check(handled, commit)?;
        }
        if let Some(condition) = commit.conditions.first() {
            conditions_decide_writes::check(handled, &condition.check, answer)?;
            match answer {
                Ok(_) => self.count_outcome(Outcome::ConditionHeld),
                Err(Refusal::Changed { .. }) => self.count_outcome(Outcome::ConditionFailed),
                Err(_) => {}
            }
        }
        if let Some(concern) = commit.concern.filter(|_| is_accepted(answer)) {
            let members = self.coordination.model.nodes[at].members_since(handled.at_us).len();
            concern_is_durable::check(handled, concern, answer, members, &self.ever_durable)?;
            self.count_outcome(if answer.is_ok() { Outcome::ConcernMet } else { Outcome::ConcernMissed });
        }
        Ok(())
    }
}
