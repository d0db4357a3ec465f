//! The steps of clients. Their requests enter a process's queue directly, without network delay or loss.

use polyarch_model::api::admin::Command;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_protocol::{Input, RequestTag, Submission, Work};

use super::{CONNECTIONS, Pending};
use crate::ownership::model::Write;
use crate::ownership::workload::{COUNTERS, ORDERS, Operation, Request, TIMEOUT_MS, Turn, draw_key, key_in, retry};
use crate::registers::{FieldKey, Seen};
use crate::world::{Drawn, World};

/// Most retries repeat one of this many newest writes.
const RECENT_WRITES: usize = 6;

impl World {
    pub(in crate::world) fn ownership_step(&mut self, client: usize) {
        if self.rng.chance(self.scenario.switch_permille.max(50)) {
            self.clients[client].home = self.rng.index(self.members());
        }
        let (at, step) = (self.clients[client].home, self.step_of(client));
        let (Some(_), Some(settings)) = (&self.nodes[at].process, &self.scenario.ownership) else { return };
        if settings.clock_permille > 0 && self.rng.chance(settings.clock_permille) {
            let change = self.change_all_clocks();
            return self.has_happened(Drawn::Step(step), change);
        }
        let (keyspace, key) = (self.rng.weighted(&[(ORDERS, 1), (COUNTERS, 1)]), draw_key(&mut self.rng));
        let operation = match self.rng.weighted(&settings.operations) {
            _ if self.needs_ranges(keyspace) => Operation::SetRanges,
            // Without a present owner it would be a forced move.
            Operation::Move if !self.has_ranges(keyspace, &[self.history.node(at).published().seen()]) => {
                Operation::Put
            }
            operation => operation,
        };
        let request = self.ownership_request(at, operation, keyspace, key);
        self.has_happened(Drawn::Step(step), format!("client {client}, node {}: {request}", at + 1));
        self.report.operations += 1;
        // Behind a request that waits, the others of its connection would only time out.
        let client = self.rng.chance(500).then_some(client);
        self.send_to_node(at, client, operation, request);
    }

    fn id_of_keyspace(&self, name: &str) -> KeyspaceId {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name).expect("the founder has created it").id
    }

    fn has_ranges(&self, keyspace: &str, seen: &[&Seen]) -> bool {
        self.ownership.model.assignments_in(self.id_of_keyspace(keyspace), seen) > 0
    }

    /// Continues a failover whose last request has succeeded. The former owner may not have learned of it yet.
    pub(super) fn continue_failover(&mut self, Pending { at, operation, request, .. }: Pending) {
        match (operation, request) {
            (Operation::ForceMove, Request::Administer(Command::MoveRange { keyspace, range, .. }))
                if keyspace == ORDERS =>
            {
                let Some(key) = key_in(&range) else { return };
                let request = self.ownership_request(at, Operation::PutAfterFailover, ORDERS, key);
                self.send_to_node(at, None, Operation::PutAfterFailover, request);
            }
            (Operation::PutAfterFailover, Request::Write(write, commit)) => {
                (0..self.members()).for_each(|at| self.send_to_node(at, None, Operation::Retry, retry(write, &commit)));
            }
            _ => {}
        }
    }

    /// Whether no node has ranges for a keyspace, and no request for them is waiting.
    fn needs_ranges(&self, keyspace: &str) -> bool {
        let seen: Vec<&Seen> = (0..self.members()).map(|at| self.history.node(at).staged().seen()).collect();
        !self.has_ranges(keyspace, &seen)
            && self.ownership.pending.values().all(|pending| pending.operation != Operation::SetRanges)
    }

    pub(super) fn ownership_request(
        &mut self,
        at: usize,
        operation: Operation,
        keyspace: &'static str,
        key: u64,
    ) -> Request {
        if operation == Operation::Retry {
            let all = &self.ownership.retriable;
            // Older writes can have lost their receipts only after a long wait.
            let is_recent = self.rng.chance(if self.nodes[at].clock.skipped_ms > 0 { 400 } else { 800 });
            let first = if is_recent { all.len().saturating_sub(RECENT_WRITES) } else { 0 };
            if let Some(write) = self.rng.pick(&all[first..]) {
                return retry(*write, &self.ownership.model.writes[*write].commit);
            }
        }
        let (node, history) = (&self.nodes[at], self.history.node(at));
        let counter = RecordKey::new(self.id_of_keyspace(COUNTERS), key.to_string().as_bytes());
        let values = history.published().live(&FieldKey { key: counter, field: polyarch_crdt::FieldPath::opaque() });
        let mut turn = Turn {
            server_id: node.server_id,
            members: node.process.iter().flat_map(|process| process.catalog.present()).collect(),
            clock_ms: node.clock.read(self.now_us),
            write: self.ownership.model.writes.len(),
            keyspace,
            key,
            counter: values.into_iter().max_by_key(|shown| (shown.hlc, shown.dot.origin)).map(|shown| shown.value),
            rng: &mut self.rng,
        };
        turn.request(operation)
    }

    /// Queues a request on a client's connection, or on a new one. Its session has seen all that the node has published.
    pub(super) fn send_to_node(&mut self, at: usize, client: Option<usize>, operation: Operation, request: Request) {
        let Some(published) = self.nodes[at].process.as_ref().map(|process| process.published.clone()) else { return };
        self.requests_made += 1;
        let (id, new, boot) = (self.requests_made, CONNECTIONS.start + self.requests_made, self.nodes[at].boot);
        let connection =
            client.map_or(new, |client| *self.ownership.connections.entry((client, at, boot)).or_insert(new));
        self.note(format_args!("request {id} to node {}: {request}", at + 1));
        if let Request::Write(index, commit) = &request {
            if *index == self.ownership.model.writes.len() {
                self.ownership.retriable.extend(commit.idempotency.map(|_| *index));
                self.ownership.model.writes.push(Write {
                    commit: (**commit).clone(),
                    keyspace: self.id_of_keyspace(&commit.edits[0].keyspace),
                    connection,
                    seen: Seen::from(&published),
                    possible_effects: 0,
                    is_retried: false,
                    acknowledged: Default::default(),
                });
            } else {
                self.ownership.model.writes[*index].is_retried = true;
            }
            self.ownership.model.writes[*index].possible_effects += 1;
        }
        let tag = RequestTag { connection, request: id };
        let (seen, wait_ms) = (self.rng.chance(700).then_some(published), self.rng.weighted(&[(0, 1), (1_000, 1)]));
        let submit = |work| Input::Submit(tag, Box::new(Submission { work, login: None, seen, wait_ms }));
        let input = match request.clone() {
            Request::Write(_, commit) => submit(Work::Commit(*commit)),
            Request::Ids(ids) => submit(Work::Ids(ids)),
            Request::Administer(command) => Input::Administer(tag, command, TIMEOUT_MS),
        };
        self.push_input(at, input, None);
        self.ownership.pending.insert(id, Pending { at, operation, request, is_first: connection == new });
    }
}
