//! The steps of clients. Their requests enter a process's queue directly, without network delay or loss.

use bytes::Bytes;
use polyarch_crdt::CausalContext;
use polyarch_crdt::register::Register;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{RequestTag, context_scope};

use super::{CONNECTION, Queued};
use crate::coordination::invariants::deadlines_follow_requests;
use crate::coordination::model::{Stored, Value};
use crate::coordination::workload::{NAMES, Operation, Read, Request, Turn};
use crate::invariants::{Checked, Violation};
use crate::world::{CLUSTER, Drawn, World};

/// Of 1,000 steps whose keyspace does not exist, those that create it.
const CREATE_PERMILLE: u64 = 200;

impl World {
    pub(in crate::world) fn coordination_step(&mut self, client: usize) -> Checked {
        if self.rng.chance(self.scenario.switch_permille.max(50)) {
            self.clients[client].home = self.rng.index(self.members());
        }
        let (at, step) = (self.clients[client].home, self.step_of(client));
        let (Some(process), Some(settings)) = (&self.nodes[at].process, &self.scenario.coordination) else {
            return Ok(());
        };
        let (name, usual_kind) = NAMES[self.rng.index(NAMES.len())];
        let key = Bytes::from(format!("k{}", self.rng.index(self.scenario.keys)));
        let kind = process.catalog.keyspace(name).map(|(_, definition)| definition.kind);
        let operation = match self.rng.weighted(&settings.operations) {
            _ if kind.is_none() && self.rng.chance(CREATE_PERMILLE) => Operation::Create,
            operation => operation,
        };
        let read = self.coordination.reads.get(&(name.to_owned(), key.clone()));
        let mut turn = Turn {
            rng: &mut self.rng,
            settings,
            nodes: self.scenario.nodes,
            keyspace: name.to_owned(),
            kind: kind.unwrap_or(usual_kind),
            key: key.clone(),
            unique: step.to_string(),
            read,
        };
        let (request, read) = (turn.request(operation), read.cloned());
        let words = request.as_ref().map_or_else(|| format!("{operation:?} {name}"), Request::to_string);
        self.has_happened(Drawn::Step(step), format!("client {client}, node {}: {words}", at + 1));
        self.report.operations += 1;
        match (operation, request) {
            (_, Some(request)) => {
                self.submit(at, request, read);
                Ok(())
            }
            (Operation::Watch, None) => self.watch(client, at, name),
            (_, None) => self.read_visible(at, name, key),
        }
    }

    /// Queues a request. `read` is the read whose context it may have.
    pub(super) fn submit(&mut self, at: usize, request: Request, read: Option<Read>) {
        self.requests_made += 1;
        let (id, server_id) = (self.requests_made, self.nodes[at].server_id);
        self.note(format_args!("request {id} to node {server_id}: {request}"));
        self.push_input(at, request.input(RequestTag { connection: CONNECTION, request: id }), None);
        self.coordination.queued.insert(id, Queued { server_id, request, read });
    }

    fn read_visible(&mut self, at: usize, name: &str, key: Bytes) -> Checked {
        let Some(process) = &self.nodes[at].process else { return Ok(()) };
        let catalog = &process.catalog;
        let (Some((id, definition)), Some(secret)) = (catalog.keyspace(name), catalog.cluster_keys().sealing()) else {
            return Ok(());
        };
        let (record_key, clock_ms) = (RecordKey::new(id, &key), self.coordination.model.nodes[at].clock_ms);
        let record = process.reader.get(&record_key);
        let record = record.map_err(|error| Violation::new(deadlines_follow_requests::NAME, error.to_string()))?;
        let context = match definition.kind.of_register() {
            Some(kind) => Register::at(&record, clock_ms).full_context(kind),
            None => CausalContext::of(&record.visible(clock_ms)).with_expiries(&record.expiry_dots()),
        };
        let record = record.visible(clock_ms);
        let mut values = Vec::new();
        for field in record.fields() {
            let (path, siblings) = (field.path(), field.siblings().iter());
            values.extend(siblings.map(|s| Value {
                field: path.clone(),
                dot: s.dot,
                hlc: s.hlc,
                bytes: s.value.clone(),
            }));
        }
        let stored = Stored::of(self.history.node(at).published(), &record_key);
        let expected = stored.visible(clock_ms);
        let companions = stored.companions(clock_ms);
        deadlines_follow_requests::check_read(at as u32 + 1, &values, &expected)?;
        let context = context.seal(secret, &context_scope(&CLUSTER.to_bytes(), &record_key));
        self.coordination.reads.insert((name.to_owned(), key), Read { context, values, companions });
        Ok(())
    }
}
