//! The part of a run that only [Redis scenarios](crate::redis) have. Requests enter a process's queue directly.

use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Record;
use polyarch_model::api::Response;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_protocol::{Input, RequestTag, Work};
use polyarch_redis::{Command, Invocation, Part, Source, SourcePage, Transaction};
use polyarch_store::state::{ScanBudget, ScanRange, StateError};

use super::{Drawn, Phase, World};
use crate::coordination::model::Answer;
use crate::disk::SimStateReader;
use crate::invariants::{Checked, require};
use crate::redis::workload::{self, PERMANENT};
use crate::redis::{Outcome, invariants, lifetimes, queues};
use crate::registers::FieldKey;

/// The connection of all requests of a Redis scenario.
pub(super) const CONNECTION: u64 = u64::MAX - 2;

/// The state of a node before its replica handles an input.
pub(super) struct Before {
    written: usize,
    /// The commands of the input.
    commands: Vec<Command>,
    /// The last of them, whether or not they are typed.
    last: Option<Invocation>,
    /// The number of their request.
    serial: Option<u64>,
}

impl World {
    pub(super) fn redis_step(&mut self, client: usize) -> Checked {
        if self.rng.chance(self.scenario.switch_permille.max(50)) {
            self.clients[client].home = self.rng.index(self.members());
        }
        let (at, step) = (self.clients[client].home, Drawn::Step(self.step_of(client)));
        let (Some(_), Some(settings)) = (&self.nodes[at].process, &self.scenario.redis) else { return Ok(()) };
        if settings.has_wrong_clocks || self.rng.chance(300) {
            let commands = if settings.has_wrong_clocks {
                self.lifetimes.request(self.requests_made + 1, self.nodes[at].clock.read(self.now_us), &mut self.rng)
            } else {
                queues::commands(self.requests_made, self.now_us, &mut self.rng)
            };
            self.has_happened(step, format!("client {client}, node {}: {commands:?}", at + 1));
            let work = Work::Commands(Commands::in_database(DatabaseId::default(), commands).expect("they are few"));
            self.send_redis_input(at, |tag| Input::Submit(tag, Box::new(work.into())));
        } else {
            let steps = 0..self.rng.weighted(&[(1, 4), (3, 1)]);
            let commands =
                steps.flat_map(|_| workload::commands(self.rng.weighted(&settings.steps), self.now_us, &mut self.rng));
            let commands: Vec<Command> = commands.collect();
            self.has_happened(step, format!("client {client}, node {}: {commands:?}", at + 1));
            self.send_commands(at, commands);
        }
        self.check_redis(at)
    }

    fn send_commands(&mut self, at: usize, commands: Vec<Command>) {
        self.note(format_args!("request to node {}: {commands:?}", at + 1));
        let mode = if commands.len() == 1 { Mode::Single } else { Mode::Transaction };
        let invocations = commands.iter().map(|command| (DatabaseId::default(), command.to_invocation())).collect();
        let work = Work::Commands(Commands::of(mode, invocations));
        self.typed_commands.insert(self.requests_made + 1, commands);
        self.send_redis_input(at, |tag| Input::Submit(tag, Box::new(work.into())));
    }

    fn send_redis_input(&mut self, at: usize, input: impl FnOnce(RequestTag) -> Input) {
        self.requests_made += 1;
        self.report.operations += 1;
        self.push_input(at, input(RequestTag { connection: CONNECTION, request: self.requests_made }), None);
    }

    /// Returns `None` in other scenarios.
    pub(super) fn observe_redis_input(&mut self, at: usize, input: &Input, wall_ms: u64) -> Option<Before> {
        self.scenario.redis.as_ref()?;
        let serial = if let Input::Submit(tag, _) = input { Some(tag.request) } else { None };
        self.lifetimes.note_input(at, wall_ms, serial, self.history.node(at).staged().seen());
        let (commands, last) = match input {
            Input::Submit(tag, submission) if let Work::Commands(request) = &submission.work => (
                self.typed_commands.remove(&tag.request).unwrap_or_default(),
                request.invocations().last().map(|(_, last)| last.clone()),
            ),
            _ => (Vec::new(), None),
        };
        Some(Before { written: self.history.node(at).own().len(), commands, last, serial })
    }

    /// No key has an owner and no delete is large, so commands run when they are received. Other writes are the sweeper's.
    pub(super) fn observe_redis_writes(&mut self, at: usize, before: &Before) {
        let own = self.history.node(at).own()[before.written..].iter().filter_map(|dot| self.history.written(*dot));
        for written in own.filter(|one| one.changes.iter().any(|change| change.place.key.keyspace().is_redis())) {
            before.commands.iter().for_each(|command| self.redis.note(command, written));
            self.queues.note(before.last.as_ref(), written);
            self.lifetimes.note_write(before.serial, written);
            for change in written.changes.iter().filter(|_| self.phase == Phase::Safety) {
                let outcome = match (Part::of(&change.place.field), &change.put) {
                    (Some(Part::Marks), Some(_)) => Outcome::Marked,
                    (Some(Part::Marks), None) => Outcome::SweptMark,
                    (Some(Part::Ttl), None) if before.last.is_none() => Outcome::SweptDeadline,
                    _ => continue,
                };
                *self.report.redis_outcomes.entry(outcome).or_default() += 1;
            }
        }
    }

    pub(super) fn observe_redis_answer(&mut self, serial: u64, answer: &Answer) -> Checked {
        let Ok(Response::Replies(result)) = answer else { return Ok(()) };
        self.note(format_args!("{:?} replies {:?}", result.written.dot, result.values));
        result.written.dot.into_iter().for_each(|dot| self.history.acked(dot));
        self.lifetimes.check(serial, &result.values)
    }

    pub(super) fn check_indexes(&mut self, at: usize) -> Checked {
        let agree = self.nodes[at].process.as_mut().is_none_or(|process| process.replica.indexes_agree_with_records());
        require(queues::INDEXES_EQUAL_SCANS, agree, || format!("an index of node {} differs from its records", at + 1))
    }

    /// Reads all keys from a node's published records.
    pub(super) fn check_redis(&self, at: usize) -> Checked {
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let Ok(Some(keyspace)) = DatabaseId::default().resolve(&process.catalog) else { return Ok(()) };
        // At time 0, expired keys are checked too.
        let read = |command: Command| {
            let reply = Transaction::read_only(0).run_typed(Published(&process.reader, keyspace), &command);
            reply.expect("these scenarios do not damage the state store")
        };
        let (server_id, published) = (self.nodes[at].server_id, self.history.node(at).published());
        invariants::check_markers(server_id, published)?;
        invariants::check_sums(server_id, &self.redis, published.seen(), read)?;
        let mut discarded = Transaction::read_only(0);
        self.queues.check(server_id, published.seen(), |mut invocation| {
            let reply = discarded.run(Published(&process.reader, keyspace), &mut invocation);
            reply.expect("these scenarios do not damage the state store")
        })?;
        invariants::check_deadlines(server_id, read)
    }

    /// Deletes the permanent keys once the others are swept. All nodes must be equal.
    pub(super) fn continue_redis_closing(&mut self) -> Checked {
        let stored = || invariants::stored(self.history.node(0).staged());
        let keys: Vec<Bytes> =
            PERMANENT.into_iter().chain(queues::KEYS).chain(lifetimes::KEYS).map(Bytes::from).collect();
        let is_permanent = |place: &FieldKey| keys.iter().any(|key| key[..] == *place.key.logical_key());
        if stored().all(is_permanent)
            && stored()
                .any(|place| matches!(Part::of(&place.field), Some(Part::Value | Part::Totals | Part::Marker(_))))
        {
            (0..self.members()).try_for_each(|at| self.check_redis(at))?;
            self.send_commands(0, vec![Command::Delete(keys)]);
        }
        Ok(())
    }

    pub(super) fn check_redis_closed(&self) -> Checked {
        (0..self.members()).try_for_each(|at| invariants::check_swept(at as u32 + 1, self.history.node(at).staged()))
    }
}

/// The published records of a Redis database.
pub(crate) struct Published<'a>(pub(crate) &'a SimStateReader, pub(crate) KeyspaceId);

impl Source for Published<'_> {
    type Error = StateError;

    fn get(&mut self, key: &[u8]) -> Result<Record, StateError> {
        self.0.get(&RecordKey::new(self.1, key)).map(Arc::unwrap_or_clone)
    }

    fn scan(&mut self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<SourcePage, StateError> {
        self.0.scan(&ScanRange::prefix_after(self.1, prefix, after), ScanBudget::records(limit)).map(SourcePage::from)
    }

    fn reserve(&mut self, _: usize) -> Result<(), StateError> {
        Ok(())
    }
}
