//! The clients and their state, and the node's read path that serves them.

use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::marker::Rank;
use polyarch_crdt::register::Register;
use polyarch_crdt::{
    AppliedSet, CausalContext, Dot, FieldPath, Record, SealedContext, SessionToken, Sibling, counter, seeded_bug,
};
use polyarch_model::api::documents::RecordRead;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::{
    ClientRequest, ClientResponse, RecordView, Refusal, Request, Response, SiblingView, Supersede,
};
use polyarch_model::api::{Read, Write};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::model::keyspace::RecordKey;
use polyarch_protocol::{Input, RequestTag, context_scope};

use super::{CLUSTER, Event, Phase, World};
use crate::client_history::{Answer, Asked, Change, Key, Operation, Over, Value};
use crate::history::{IntendedChange, Intent, Replaces};
use crate::invariants::{
    Checked, Violation, context_matches_values, lww_winner_is_greatest, nothing_leaves_before_durable,
    register_shows_unsuperseded, session_never_goes_back,
};
use crate::node::WaitingRequest;
use crate::registers::{FieldKey, Seen, Shown, values};
use crate::rng::Rng;
use crate::workloads::{Turn, Workload};

/// The timeout of a client's request.
const TIMEOUT_US: u64 = 1_500_000;
/// The time of a read. These clients set no deadlines.
const ANY_TIME_MS: u64 = 0;

/// The result of a read.
#[derive(Debug, Clone)]
pub(super) struct Remembered {
    /// The context as the client holds it.
    sealed: SealedContext,
    /// The writes it saw.
    dots: Vec<Dot>,
    /// The rank of the latest value that it returned.
    latest: Option<Rank>,
}

/// A session with the cluster.
pub(super) struct Client {
    rng: Rng,
    pub(super) home: usize,
    /// The client's workload.
    pub(super) workload: Workload,
    values: u64,
    pub(super) token: AppliedSet,
    seen: Seen,
    pending: BTreeMap<u64, Pending>,
    /// The last response, for scripts.
    pub(super) answered: Option<Result<Response, Refusal>>,
}

/// A request in flight.
#[derive(Debug)]
struct Pending {
    /// Its number in the clients' history.
    operation: usize,
    at: usize,
    /// What the session had seen when it sent the request, if the request carried the token.
    seen: Option<Seen>,
    intent: Option<Intent>,
}

impl Client {
    pub(super) fn new(home: usize, mut rng: Rng, workloads: &[(Workload, u64)]) -> Self {
        Self {
            workload: rng.weighted(workloads),
            rng,
            home,
            values: 0,
            token: AppliedSet::new(),
            seen: Seen::default(),
            pending: BTreeMap::new(),
            answered: None,
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.pending.is_empty()
    }

    fn forget_session(&mut self) {
        self.token = AppliedSet::new();
        self.seen = Seen::default();
    }
}

impl World {
    pub(super) fn client_steps(&mut self, client: usize) -> Checked {
        if self.phase != Phase::Safety {
            return Ok(());
        }
        let delay_us = match self.rng.chance(self.scenario.burst_permille) {
            true => self.rng.below(300),
            false => self.between(self.scenario.think_us),
        };
        self.after(delay_us, Event::Step { client });
        // Fork a stream for this step, so that it does not depend on the earlier steps.
        self.clients[client].rng = self.rng.fork();
        let pipeline = match self.clients[client].workload.keeps_its_session() {
            true => 1,
            false => self.scenario.pipeline,
        };
        let is_due = self.clients[client].pending.len() < pipeline;
        if is_due && self.case.keeps_step(self.step_of(client)) {
            if self.is_coordinating() {
                return self.coordination_step(client);
            }
            if self.scenario.redis.is_some() {
                return self.redis_step(client);
            }
            if self.scenario.rules.is_some() {
                return self.rules_step(client);
            }
            match self.scenario.ownership {
                Some(_) => self.ownership_step(client),
                None => self.client_asks(client),
            }
        }
        Ok(())
    }

    fn client_asks(&mut self, client: usize) {
        let step = self.step_of(client).step;
        let Client { rng, home, workload, values, .. } = &mut self.clients[client];
        let (scenario, history) = (&self.scenario, &self.client_history);
        let asked = workload.next(&mut Turn { client, step, rng, scenario, history, home, values });
        self.send_request(client, asked);
    }

    pub(super) fn send_request(&mut self, client: usize, asked: Asked) {
        let (request, intent) = self.in_protocol(&asked);
        self.note_asked(client, &asked);
        self.requests_made += 1;
        let id = self.requests_made;
        let session = &mut self.clients[client];
        let has_token = session.rng.chance(self.scenario.token_permille) || session.workload.keeps_its_session();
        let token = SessionToken { seen: session.token.clone() };
        let wait_ms = session.rng.weighted(&[(0, 1), (100, 2), (2_000, 3)]);
        let frame =
            ClientRequest { id, wait_ms, token: has_token.then(|| token.to_bytes().into()), home: None, request };
        let home = session.home;
        let at = self.one_of_twins(home);
        let (node, at_us) = (self.nodes[at].server_id, self.now_us);
        let operation = self.client_history.record_request(Operation {
            client,
            at_us,
            node,
            has_token,
            asked,
            answer: Answer::Unknown,
        });
        let session = &mut self.clients[client];
        let pending = Pending { operation, at, seen: has_token.then(|| session.seen.clone()), intent };
        session.pending.insert(id, pending);
        let is_lost = session.rng.chance(self.scenario.lost_permille);
        self.after(TIMEOUT_US, Event::GiveUp { client, request: id });
        if !is_lost {
            let delay_us = self.between(self.scenario.delay_us);
            let frame = frame.encode().into();
            self.after(delay_us, Event::Request { at, client, request: id, frame });
        }
    }

    /// The protocol's request, and the intent if it is a write.
    fn in_protocol(&self, asked: &Asked) -> (Request, Option<Intent>) {
        let changes = match asked {
            Asked::Get(Key { keyspace, name, .. }) => {
                let key = Bytes::copy_from_slice(name.as_bytes());
                return (Request::get(*keyspace, key), None);
            }
            Asked::Increment(key) => {
                let (place, _) = self.place(key);
                let edit = edit(key, &place, Action::Increment(1), Supersede::Held);
                return (vec![edit].into(), Some(Intent::Increment(place.key)));
            }
            Asked::Write(changes) => changes,
        };
        let (mut edits, mut intended) = (Vec::new(), Vec::new());
        for Change { key, put, over } in changes {
            let (place, kind) = self.place(key);
            let put = put.as_ref().map(|value| Bytes::copy_from_slice(value.as_bytes()));
            let (supersede, replaces) = match over {
                Over::Held if kind == KeyspaceKind::Mv => (Supersede::all(), Replaces::Held),
                Over::Held => (Supersede::Held, Replaces::Held),
                Over::Nothing => (Supersede::Nothing, Replaces::Nothing),
                Over::Shown(read) => {
                    let Remembered { sealed, dots, latest } = &self.contexts[read];
                    (Supersede::Shown(sealed.clone()), Replaces::Shown { dots: dots.clone(), latest: *latest })
                }
            };
            let action = match (kind, &put) {
                (KeyspaceKind::Doc, put) => {
                    Action::SetFields(vec![FieldEdit { path: place.field.clone(), put: put.clone() }])
                }
                (_, Some(value)) => Action::Put(value.clone()),
                (_, None) => Action::Delete,
            };
            edits.push(edit(key, &place, action, supersede));
            intended.push(IntendedChange { place, kind, put, replaces });
        }
        (edits.into(), Some(Intent::Changes(intended)))
    }

    /// The register and the keyspace kind of a client's key.
    fn place(&self, key: &Key) -> (FieldKey, KeyspaceKind) {
        let keyspace = self.keyspaces.iter().find(|keyspace| keyspace.name == key.keyspace);
        let keyspace = keyspace.expect("clients begin when there are keyspaces");
        let record_key = RecordKey::new(keyspace.id, key.name.as_bytes());
        (FieldKey { key: record_key, field: FieldPath::from(&*key.field) }, keyspace.kind)
    }

    pub(super) fn request_arrives(&mut self, at: usize, client: usize, request: u64, frame: Bytes) -> Checked {
        if self.nodes[at].process.is_none() {
            return Ok(());
        }
        if self.nodes[at].paused_until_us > self.now_us {
            let left_us = self.nodes[at].paused_until_us - self.now_us;
            self.after(left_us, Event::Request { at, client, request, frame });
            return Ok(());
        }
        let decoded =
            ClientRequest::decode(&frame).map_err(|error| Violation::new("messages_decode", error.to_string()))?;
        let intent = self.clients[client].pending.get(&request).and_then(|pending| pending.intent.clone());
        let waiting = WaitingRequest {
            tag: RequestTag { connection: client as u64, request },
            frame,
            deadline_us: self.now_us + u64::from(decoded.wait_ms) * 1_000,
            intent,
        };
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        process.waiting.push(waiting);
        self.serve_waiting(at)
    }

    /// Serves the requests that need wait no longer.
    pub(super) fn serve_waiting(&mut self, at: usize) -> Checked {
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        for waiting in std::mem::take(&mut process.waiting) {
            self.serve(at, waiting)?;
        }
        Ok(())
    }

    fn serve(&mut self, at: usize, waiting: WaitingRequest) -> Checked {
        let decoded = ClientRequest::decode(&waiting.frame)
            .map_err(|error| Violation::new("messages_decode", error.to_string()))?;
        let token = decoded.token.as_deref().map(SessionToken::from_bytes).transpose();
        let token = token.map_err(|error| Violation::new("messages_decode", error.to_string()))?.unwrap_or_default();
        let tag = waiting.tag;
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(()) };
        if !process.published.includes_all(&token.seen) && !seeded_bug("token-not-waited-for") {
            if self.now_us < waiting.deadline_us {
                process.waiting.push(waiting);
                return Ok(());
            }
            let missing = token.seen.since(&process.published).to_string();
            let result = Err(Refusal::Behind { missing });
            self.answer(tag, &ClientResponse { id: tag.request, result });
            return Ok(());
        }
        self.unless_history_only(self.check_session(at, tag))?;
        match decoded.request {
            Request::Write(Write::Batch(batch)) => {
                self.push_input(at, Input::Edit(tag, batch.into_edits(), None), waiting.intent);
            }
            Request::Read(Read::Get { .. }) => {
                // A client that has timed out gets no response.
                if let Some(key) = self.key_asked_for(tag) {
                    let result = self.read(at, &key)?;
                    self.answer(tag, &ClientResponse { id: tag.request, result });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The key of a pending read. It includes the field, whereas the request names only the document.
    fn key_asked_for(&self, tag: RequestTag) -> Option<Key> {
        let pending = self.clients[tag.connection as usize].pending.get(&tag.request)?;
        match &self.client_history.operations()[pending.operation].asked {
            Asked::Get(key) => Some(key.clone()),
            _ => None,
        }
    }

    fn check_session(&self, at: usize, tag: RequestTag) -> Checked {
        let pending = self.clients[tag.connection as usize].pending.get(&tag.request);
        match pending.and_then(|pending| pending.seen.as_ref()) {
            Some(seen) => {
                session_never_goes_back::check(self.nodes[at].server_id, seen, self.history.node(at).published().seen())
            }
            None => Ok(()),
        }
    }

    /// Reads the published state, as the real node does. For a document it reads one field, as `explain` returns it.
    pub(super) fn read(&mut self, at: usize, key: &Key) -> Result<Result<Response, Refusal>, Violation> {
        let Some(process) = self.nodes[at].process.as_mut() else { return Ok(Err(Refusal::Stopping)) };
        let catalog = process.catalog.clone();
        let Some((id, definition)) = catalog.keyspace(key.keyspace) else {
            return Ok(Err(Refusal::UnknownKeyspace(key.keyspace.to_owned())));
        };
        let kind = definition.kind;
        let place = FieldKey { key: RecordKey::new(id, key.name.as_bytes()), field: FieldPath::from(&*key.field) };
        let record = process.reader.get(&place.key);
        let record = record.map_err(|error| Violation::new(register_shows_unsuperseded::NAME, error.to_string()))?;
        let shown: Vec<SiblingView> = match kind.of_register() {
            Some(kind) => Register::at(&record, ANY_TIME_MS).shown(kind).map(view).collect(),
            None if kind == KeyspaceKind::Counter => counter::shown(&record).iter().map(view).collect(),
            None => record.siblings(&place.field).iter().map(view).collect(),
        };
        let mut context = context_of(&record, kind);
        if seeded_bug("context-apart-from-values") {
            use polyarch_model::storage::Storage;
            // The seeded bug reads the context in a second step, from another state.
            if let Ok(record) = process.replica.storage_mut().record(&place.key) {
                context = context_of(&record, kind);
            }
        }
        let cluster_id = CLUSTER.to_bytes();
        let scope = context_scope(&cluster_id, &place.key);
        let context = catalog.cluster_keys().sealing().map(|key| context.seal(key, &scope));
        let token = SessionToken { seen: process.published.clone() }.to_bytes().into();
        let response = Response::Record(RecordView { siblings: shown, context }.into(), token);
        self.unless_history_only(self.check_read(at, &place, kind, &response))?;
        Ok(Ok(response))
    }

    fn check_read(&self, at: usize, place: &FieldKey, kind: KeyspaceKind, response: &Response) -> Checked {
        let Response::Record(RecordRead { view: record, .. }, _) = response else { return Ok(()) };
        if kind == KeyspaceKind::Counter {
            // A counter's value is not a value that a client wrote. The history checkers check it.
            return Ok(());
        }
        let server_id = self.nodes[at].server_id;
        let published = self.history.node(at).published();
        let live = published.live(place);
        for sibling in &record.siblings {
            self.history.supersessions.check(server_id, published.seen(), place, sibling.dot)?;
        }
        match kind {
            KeyspaceKind::Lww => lww_winner_is_greatest::check(server_id, &record.siblings, &live)?,
            _ => {
                let siblings = record.siblings.iter().map(|sibling| Shown {
                    dot: sibling.dot,
                    hlc: sibling.hlc,
                    value: sibling.value.clone(),
                });
                let shown: Vec<Shown> = siblings.collect();
                register_shows_unsuperseded::check(server_id, "read", place, &shown, &values(&live))?;
            }
        }
        if let Some(sealed) = &record.context {
            let named = self.open_context(place, sealed)?;
            let expected = if values(&live).is_empty() { Vec::new() } else { published.live_dots(place) };
            context_matches_values::check(server_id, &named, &expected)?;
        }
        Ok(())
    }

    /// The dots of a sealed context, which a client cannot see.
    fn open_context(&self, place: &FieldKey, sealed: &SealedContext) -> Result<Vec<Dot>, Violation> {
        let mut keys = polyarch_crdt::ClusterKeys::default();
        keys.insert(self.cluster_key.clone());
        let cluster_id = CLUSTER.to_bytes();
        let opened = sealed.open(&keys, &context_scope(&cluster_id, &place.key));
        let opened = opened.map_err(|error| Violation::new(context_matches_values::NAME, error.to_string()))?;
        Ok(opened.dots(&place.field).to_vec())
    }

    /// Sends a response.
    pub(super) fn answer(&mut self, tag: RequestTag, response: &ClientResponse) {
        let client = tag.connection as usize;
        if self.rng.chance(self.scenario.lost_permille) {
            return;
        }
        let delay_us = self.between(self.scenario.delay_us);
        let frame = response.encode().into();
        self.after(delay_us, Event::Answer { client, request: tag.request, frame });
    }

    pub(super) fn answer_arrives(&mut self, client: usize, request: u64, frame: &Bytes) -> Checked {
        let response =
            ClientResponse::decode(frame).map_err(|error| Violation::new("messages_decode", error.to_string()))?;
        let Some(pending) = self.clients[client].pending.remove(&request) else { return Ok(()) };
        let server_id = self.nodes[pending.at].server_id;
        self.report.operations += 1;
        *self.report.workloads.entry(self.clients[client].workload).or_default() += 1;
        if self.phase == Phase::Scripted {
            self.clients[client].answered = Some(response.result.clone());
        }
        let (answer, has_context) =
            in_words(&self.client_history.operations()[pending.operation].asked, &response.result);
        self.client_history.record_response(pending.operation, answer, has_context);
        match response.result {
            Ok(Response::Written(written)) => {
                self.take_token(client, &written.token)?;
                if let Some(dot) = written.dot {
                    self.history.acked(dot);
                    self.trace.note(
                        self.now_us,
                        format_args!("client {client} is told by node {server_id} that {dot} is written"),
                    );
                }
            }
            Ok(Response::Record(RecordRead { view: record, .. }, token)) => {
                self.take_token(client, &token)?;
                self.note_read(client, server_id, pending.operation, record)?;
            }
            Ok(_) => {}
            Err(refusal) => {
                self.trace.note(self.now_us, format_args!("client {client} is refused by node {server_id}: {refusal}"));
                let is_lost = matches!(refusal, Refusal::Behind { .. }) && self.clients[client].rng.chance(300);
                if is_lost {
                    self.clients[client].forget_session();
                    self.client_history.begins_session(client);
                }
            }
        }
        Ok(())
    }

    /// Records the values that a client read, and the dots of their context.
    fn note_read(&mut self, client: usize, server_id: u32, operation: usize, record: RecordView) -> Checked {
        let Asked::Get(key) = &self.client_history.operations()[operation].asked else { return Ok(()) };
        let (place, kind) = self.place(key);
        let values: Vec<_> = record.siblings.iter().map(|s| (s.dot, String::from_utf8_lossy(&s.value))).collect();
        self.trace.note(self.now_us, format_args!("client {client} is shown by node {server_id}: {key} = {values:?}"));
        if kind == KeyspaceKind::Mv && record.siblings.len() > 1 {
            let shown = record.siblings.iter().map(|sibling| (place.clone(), sibling.dot));
            self.siblings_shown.entry(server_id).or_default().extend(shown);
        }
        if let Some(sealed) = record.context {
            let dots = match kind {
                // The context also names the markers, and the losers of an `lww` record.
                KeyspaceKind::Lww | KeyspaceKind::Mv => self.open_context(&place, &sealed)?,
                _ => record.siblings.iter().map(|sibling| sibling.dot).collect(),
            };
            let latest = record.siblings.iter().map(|sibling| (sibling.hlc, sibling.dot)).max();
            self.contexts.insert(operation, Remembered { sealed, dots, latest });
        }
        Ok(())
    }

    /// Adds a response's token to the session. Some node must have synced what the token names.
    fn take_token(&mut self, client: usize, token: &[u8]) -> Checked {
        let token =
            SessionToken::from_bytes(token).map_err(|error| Violation::new("messages_decode", error.to_string()))?;
        let seen = Seen::from(&token.seen);
        if seen == Seen::default() {
            return Err(Violation::new(nothing_leaves_before_durable::NAME, "a token names nothing"));
        }
        let session = &mut self.clients[client];
        session.token.join(&token.seen);
        session.seen.join(&seen);
        Ok(())
    }

    pub(super) fn give_up(&mut self, client: usize, request: u64) -> Checked {
        self.clients[client].pending.remove(&request);
        Ok(())
    }
}

fn edit(key: &Key, place: &FieldKey, action: Action, supersede: Supersede) -> Edit {
    Edit { keyspace: key.keyspace.to_owned(), key: place.key.key_bytes(), action, supersede }
}

fn context_of(record: &Record, kind: KeyspaceKind) -> CausalContext {
    match kind.of_register() {
        Some(kind) => Register::at(record, ANY_TIME_MS).full_context(kind),
        None => CausalContext::of(record),
    }
}

fn view(sibling: &Sibling) -> SiblingView {
    SiblingView { dot: sibling.dot, hlc: sibling.hlc, value: sibling.value.clone() }
}

/// A response as a client library returns it, and whether it has a context.
pub(super) fn in_words(asked: &Asked, result: &Result<Response, Refusal>) -> (Answer, bool) {
    match result {
        Ok(Response::Record(RecordRead { view: record, .. }, _)) if matches!(asked, Asked::Get(key) if key.is_counter()) =>
        {
            let number = record.siblings.first().and_then(|shown| std::str::from_utf8(&shown.value).ok()?.parse().ok());
            (Answer::Counted(number.unwrap_or(0)), false)
        }
        Ok(Response::Written(written)) => (Answer::Written(written.dot.zip(written.hlc)), false),
        Ok(Response::Record(RecordRead { view: record, .. }, _)) => {
            let values = record.siblings.iter().map(|sibling| Value {
                dot: sibling.dot,
                hlc: sibling.hlc,
                text: String::from_utf8_lossy(&sibling.value).into_owned(),
            });
            (Answer::Shown(values.collect()), record.context.is_some())
        }
        // This is the only error that leaves the outcome of a write unknown.
        Err(Refusal::StorageFailed(_)) | Ok(_) => (Answer::Unknown, false),
        Err(_) => (Answer::Refused, false),
    }
}
