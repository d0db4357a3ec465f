//! What clients are served: reads at once from the published state, writes through the driver.
//!
//! Each stream of a client is one pipeline. Answers go out in the order of the requests, and a
//! read waits for the writes before it on its stream, and for no other.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Field, Record, SessionToken};
use polyarch_protocol::catalog::{Catalog, FieldRules, KeyspaceKind};
use polyarch_protocol::client::{
    ClientRequest, ClientResponse, FieldRulesView, KeyspaceView, Refusal, Request, Response, ScanRequest,
};
use polyarch_protocol::conflict::{ConflictQuery, ConflictValueQuery};
use polyarch_protocol::edit::Explanation;
use polyarch_protocol::limits::wire;
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{
    Input, KeyspaceId, RecordKey, RequestTag, SnapshotRequest, elements_prefix, sets_prefix, split_element,
};
use polyarch_store::state::ScanRange;
use polyarch_transport::{CloseCode, Connection, FrameWriter};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use crate::answers::Answer;
use crate::authorize::Verb;
use crate::buckets;
use crate::config::Roles;
use crate::driver::{ToDriver, ToDriverSender};
use crate::merging::Merging;
use crate::metrics::Latencies;
use crate::requests::{Client, Clients, RequestReader, Room, hand_over};
use crate::show::{self, Shower, VIEW_BYTES};
use crate::snapshots::{Donor, give_up};
use crate::view::{Published, View};

/// Records of one page of a scan at most.
const PAGE_RECORDS_MAX: usize = 1_000;
/// Bytes of keys and values after which a page ends.
const PAGE_BYTES: usize = 1 << 20;
/// Bytes of answers that are queued before they are sent.
const FLUSH_BYTES: usize = 256 << 10;
/// Bytes of siblings that fit a frame, with room for their context.
pub(crate) const RECORD_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - (512 << 10);
/// How long the last answers may take to be delivered when the node stops.
const LAST_ANSWERS_MAX: Duration = Duration::from_secs(1);
/// The longest a request may ask the node to wait for a token.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Elements of a set that one answer holds at most.
const ELEMENTS_MAX: usize = 250_000;

/// What all client streams share.
pub(crate) struct Service {
    pub(crate) merging: Merging,
    pub(crate) view: Arc<View>,
    pub(crate) driver: ToDriverSender,
    pub(crate) roles: Roles,
    pub(crate) cluster_id: ClusterId,
    pub(crate) requests_max: usize,
    /// How long a client may take no answer, or leave a request unfinished.
    pub(crate) stall_max: Duration,
    pub(crate) clients: Clients,
    pub(crate) next_stream: AtomicU64,
    pub(crate) open_streams: watch::Sender<usize>,
    pub(crate) donor: Arc<Donor>,
    pub(crate) latencies: Arc<Latencies>,
    /// Reads that found a field with siblings.
    pub(crate) contested_reads: AtomicU64,
}

impl Service {
    /// Serves a client until its connection ends.
    pub(crate) async fn serve(self: Arc<Self>, connection: Connection) {
        let Some(client) = connection.identity().client_name().map(|name| self.clients.of(name.as_str())) else {
            connection.close(CloseCode::NONE, "not a client's certificate");
            return;
        };
        while let Ok((writer, reader)) = connection.accept_bi().await {
            let (service, client, connection) = (self.clone(), client.clone(), connection.clone());
            tokio::spawn(async move {
                let requests = RequestReader::new(reader, client.clone(), service.stall_max);
                if let Err(end) = service.serve_stream(client.clone(), writer, requests).await {
                    end.close(&connection, &client);
                }
            });
        }
    }

    /// Serves one stream. The first frame tells one of requests from one for a backup.
    async fn serve_stream(
        self: Arc<Self>,
        client: Arc<Client>,
        writer: FrameWriter,
        mut requests: RequestReader,
    ) -> Result<(), End> {
        match requests.next().await? {
            None => Ok(()),
            Some((frame, _)) if SnapshotRequest::is_kind(&frame) => {
                self.back_up(&client.name, &frame, writer).await;
                Ok(())
            }
            Some(first) => Stream::new(self, client, writer).run(first, requests).await,
        }
    }

    /// Sends an operator all that this node has.
    async fn back_up(&self, name: &str, frame: &[u8], mut writer: FrameWriter) {
        match self.roles.of(name) {
            Some(Verb::Administer) => self.donor.clone().serve(frame, writer, format!("client {name}")).await,
            _ => {
                let refusal = Refusal::Forbidden { name: name.to_owned(), verb: Verb::Administer.to_string() };
                give_up(&mut writer, refusal.to_string()).await;
            }
        }
    }
}

/// Why a stream ends its connection.
enum End {
    /// The node stops.
    Stopping,
    /// What the client did, or how the connection was lost.
    Client(String),
}

impl From<String> for End {
    fn from(reason: String) -> Self {
        Self::Client(reason)
    }
}

impl End {
    fn close(self, connection: &Connection, client: &Client) {
        let reason = match self {
            Self::Stopping => return connection.close(CloseCode::NONE, "the node is stopping"),
            Self::Client(reason) => reason,
        };
        // One that is open was not lost.
        if connection.close_reason().is_none() && client.may_be_told() {
            let (client, address) = (&client.name, connection.remote_address());
            warn!(%client, %address, %reason, "closing a client's connection");
        }
        connection.close(CloseCode::NONE, &reason);
    }
}

/// One stream of a client.
struct Stream {
    service: Arc<Service>,
    client: Arc<Client>,
    writer: FrameWriter,
    /// This stream's number towards the driver.
    number: u64,
    answers: mpsc::UnboundedReceiver<Vec<Answer>>,
    /// Requests that go to the driver together, before this stream waits for anything.
    unsent: Vec<Input>,
    /// Requests not yet answered, in order.
    pending: VecDeque<Pending>,
    next_tag: u64,
    /// A request that waits until its session's token is reached; nothing behind it is read.
    held: Option<Held>,
    advanced: watch::Receiver<u64>,
}

/// A request that is not answered yet.
enum Pending {
    /// With the driver, under this tag; a write since then.
    Sent { tag: u64, id: u64, written_since: Option<Instant>, _room: Room },
    /// A read that came then, due once it is first.
    Read(ClientRequest, Instant, Room),
    /// To be asked once it is first: its answer may be long, and is to wait for nobody.
    Report { tag: u64, id: u64, question: Question, room: Room },
    /// An answer that waits for those before it.
    Ready(ClientResponse),
}

/// What has a long answer.
enum Question {
    Driver(ToDriver),
    /// Of the conflict ledger, which is read on a thread beside.
    Conflicts(ConflictQuery),
    ConflictValue(ConflictValueQuery),
}

struct Held {
    request: ClientRequest,
    room: Room,
    token: SessionToken,
    until: Instant,
}

impl Stream {
    fn new(service: Arc<Service>, client: Arc<Client>, writer: FrameWriter) -> Self {
        let number = service.next_stream.fetch_add(1, Ordering::Relaxed);
        let (sender, answers) = mpsc::unbounded_channel();
        // A driver that has stopped answers nothing, which the stream then finds out.
        let _ = service.driver.send(ToDriver::OpenClient(number, sender));
        let advanced = service.view.advanced();
        let pending = VecDeque::new();
        Self {
            service,
            client,
            writer,
            number,
            answers,
            unsent: Vec::new(),
            pending,
            next_tag: 0,
            held: None,
            advanced,
        }
    }

    async fn run(mut self, first: (Bytes, Room), mut requests: RequestReader) -> Result<(), End> {
        self.service.open_streams.send_modify(|open| *open += 1);
        let result = match self.receive_batch(first, &mut requests) {
            Ok(()) => self.serve(&mut requests).await,
            Err(error) => Err(error.into()),
        };
        // What came before a bad frame is taken, however the bytes were parted on their way.
        self.send_requests();
        self.service.open_streams.send_modify(|open| *open -= 1);
        let _ = self.service.driver.send(ToDriver::CloseClient(self.number));
        result
    }

    async fn serve(&mut self, requests: &mut RequestReader) -> Result<(), End> {
        let mut answers = Vec::new();
        loop {
            self.send_requests();
            self.send_answers().await?;
            let may_read = self.may_read();
            let held_until = self.held.as_ref().map(|held| held.until);
            tokio::select! {
                biased;
                // Without anything pending too: so a stream that is idle hears that the driver has ended.
                received = self.answers.recv_many(&mut answers, 1_024) => {
                    if received == 0 {
                        return self.stop().await;
                    }
                    self.answered(answers.drain(..).flatten());
                }
                request = requests.next(), if may_read => match request? {
                    Some(first) => self.receive_batch(first, requests)?,
                    None => return self.finish().await,
                },
                _ = self.advanced.changed(), if self.held.is_some() => {}
                () = sleep_until(held_until.unwrap_or_else(Instant::now)), if held_until.is_some() => {}
            }
            self.release_held();
        }
    }

    fn may_read(&self) -> bool {
        self.held.is_none() && self.pending.len() < self.service.requests_max
    }

    /// Sends all answers that are due, some at a time.
    async fn send_answers(&mut self) -> Result<(), String> {
        while matches!(self.pending.front(), Some(Pending::Ready(_) | Pending::Read(..) | Pending::Report { .. })) {
            let client = self.client.clone();
            let _turn = client.answering().await;
            self.report().await;
            self.answer_ready();
            hand_over(&mut self.writer, self.service.stall_max).await?;
        }
        Ok(())
    }

    /// Asks for a report, if that is first, and waits for it.
    async fn report(&mut self) {
        let (tag, id, question, room) = match self.pending.pop_front() {
            Some(Pending::Report { tag, id, question, room }) => (tag, id, question, room),
            Some(other) => return self.pending.push_front(other),
            None => return,
        };
        let pending = match question {
            Question::Driver(message) => self.sent(tag, id, room, message),
            Question::Conflicts(query) => self.read_ledger(tag, id, room, move |service| service.conflicts(&query)),
            Question::ConflictValue(query) => {
                self.read_ledger(tag, id, room, move |service| service.conflict_value(&query))
            }
        };
        self.pending.push_front(pending);
        while matches!(self.pending.front(), Some(Pending::Sent { .. })) {
            // One that has ended is noticed by whoever waits for the next answer.
            let Some(answers) = self.answers.recv().await else { return };
            self.answered(answers);
        }
    }

    /// The client sends no more: answers what is pending, then ends the stream.
    async fn finish(&mut self) -> Result<(), End> {
        while !self.pending.is_empty() {
            let Some(answers) = self.answers.recv().await else { return self.stop().await };
            self.answered(answers);
            self.send_answers().await?;
        }
        Ok(self.writer.finish().await.map_err(|error| error.to_string())?)
    }

    /// The driver has ended. It answered all that it took; what it did not take was not done.
    async fn stop(&mut self) -> Result<(), End> {
        for pending in &mut self.pending {
            if let Pending::Sent { id, .. } | Pending::Report { id, .. } = *pending {
                *pending = Pending::Ready(ClientResponse { id, result: Err(Refusal::Stopping) });
            }
        }
        let last_answers = async {
            self.send_answers().await?;
            self.writer.finish().await.map_err(|error| error.to_string())?;
            self.writer.delivered().await.map_err(|error| error.to_string())
        };
        // A client that does not take them learns nothing more from this node.
        let _ = tokio::time::timeout(LAST_ANSWERS_MAX, last_answers).await;
        Err(End::Stopping)
    }

    /// Takes a frame and those that came with it.
    fn receive_batch(&mut self, first: (Bytes, Room), requests: &mut RequestReader) -> Result<(), String> {
        self.receive(first)?;
        while self.may_read() {
            match requests.try_next() {
                Ok(Some(request)) => self.receive(request)?,
                Ok(None) => break,
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(())
    }

    fn receive(&mut self, (frame, room): (Bytes, Room)) -> Result<(), String> {
        let request = match ClientRequest::decode(&frame) {
            Ok(request) => request,
            Err(error) => {
                let id = ClientRequest::peek_id(&frame).ok_or_else(|| error.to_string())?;
                let refusal = Refusal::Malformed(error.to_string());
                self.pending.push_back(Pending::Ready(ClientResponse { id, result: Err(refusal) }));
                return Ok(());
            }
        };
        let id = request.id;
        if let Err(refusal) = self.service.roles.authorize(&self.client.name, &request.request) {
            self.pending.push_back(Pending::Ready(ClientResponse { id, result: Err(refusal) }));
            return Ok(());
        }
        match request.token.as_deref().map(SessionToken::from_bytes).transpose() {
            Err(_) => self.pending.push_back(Pending::Ready(ClientResponse { id, result: Err(Refusal::Token) })),
            Ok(Some(token)) if !self.has_reached(&token) => {
                let until = Instant::now() + Duration::from_millis(u64::from(request.wait_ms)).min(WAIT_MAX);
                self.held = Some(Held { request, room, token, until });
            }
            Ok(_) => self.start(request, room),
        }
        Ok(())
    }

    fn has_reached(&self, token: &SessionToken) -> bool {
        self.service.view.published().applied.includes_all(&token.seen)
    }

    /// Lets a held request go on once its token is reached, or refuses it once it is late.
    fn release_held(&mut self) {
        let Some(held) = self.held.take() else { return };
        if self.has_reached(&held.token) {
            return self.start(held.request, held.room);
        }
        if Instant::now() < held.until {
            self.held = Some(held);
            return;
        }
        let missing = missing(&held.token.seen, &self.service.view.published().applied);
        let response = ClientResponse { id: held.request.id, result: Err(Refusal::Behind { missing }) };
        self.pending.push_back(Pending::Ready(response));
    }

    fn start(&mut self, request: ClientRequest, room: Room) {
        let request_tag = RequestTag { connection: self.number, request: self.next_tag };
        let id = request.id;
        let input = match request.request {
            Request::Get { .. }
            | Request::Explain { .. }
            | Request::GetFieldRules { .. }
            | Request::Scan(_)
            | Request::ScanBuckets(_)
            | Request::ListKeyspaces => {
                self.pending.push_back(Pending::Read(request, Instant::now(), room));
                return;
            }
            Request::Write(write) => Input::Write(request_tag, write),
            Request::Edit(edit) => Input::Edit(request_tag, edit),
            Request::Review(review) => Input::Review(request_tag, self.client.name.clone(), review),
            Request::SetFieldRules { .. } | Request::CheckMergeRule { .. } => {
                return self.check_rules(id, room, request.request);
            }
            Request::Conflicts(query) => return self.ask_later(id, room, Question::Conflicts(query)),
            Request::ConflictValue(query) => return self.ask_later(id, room, Question::ConflictValue(query)),
            Request::CreateKeyspace { name, kind } => Input::CreateKeyspace(request_tag, name, kind),
            Request::Status => return self.report_later(id, room, Input::Status(request_tag).into()),
            Request::Condition => return self.report_later(id, room, Input::Condition(request_tag).into()),
            Request::RetryOrigin { origin } => Input::RetryOrigin(request_tag, origin),
            Request::Digest => return self.report_later(id, room, Input::Digest(request_tag).into()),
            Request::CutLink { server_id } => Input::CutLink(request_tag, server_id),
            Request::HealLink { server_id } => Input::HealLink(request_tag, server_id),
            Request::SetTopology(topology) => Input::SetTopology(request_tag, topology),
            Request::ChangeMember { server_id, change } => Input::ChangeMember(request_tag, server_id, change),
            Request::ChainHash { dot } => return self.send_on(id, room, ToDriver::ChainHash(request_tag, dot)),
            Request::Events { limit } => {
                return self.report_later(id, room, ToDriver::Events(request_tag, limit as usize));
            }
            Request::Alarms => return self.report_later(id, room, ToDriver::Alarms(request_tag)),
            Request::ConflictRates => return self.report_later(id, room, Input::ConflictRates(request_tag).into()),
        };
        let written_since = matches!(input, Input::Write(..) | Input::Edit(..) | Input::Review(..)).then(Instant::now);
        self.pending.push_back(Pending::Sent { tag: self.next_tag, id, written_since, _room: room });
        self.next_tag += 1;
        self.unsent.push(input);
    }

    /// Hands over what came together, which then shares a sync.
    fn send_requests(&mut self) {
        if !self.unsent.is_empty() {
            // A driver that has ended answers nothing, which the stream then finds out.
            let _ = self.service.driver.send(ToDriver::Requests(std::mem::take(&mut self.unsent)));
        }
    }

    /// Hands the driver a question that is not for the replica.
    fn send_on(&mut self, id: u64, room: Room, message: ToDriver) {
        self.send_requests();
        let tag = self.next_tag;
        self.next_tag += 1;
        self.pending.push_back(self.sent(tag, id, room, message));
    }

    fn sent(&self, tag: u64, id: u64, room: Room, message: ToDriver) -> Pending {
        match self.service.driver.send(message) {
            Ok(()) => Pending::Sent { tag, id, written_since: None, _room: room },
            Err(_) => Pending::Ready(ClientResponse { id, result: Err(Refusal::Stopping) }),
        }
    }

    /// Looks for a breach of the law, beside, and then hands the rules on or says what was found.
    fn check_rules(&mut self, id: u64, room: Room, request: Request) {
        self.send_requests();
        let tag = RequestTag { connection: self.number, request: self.next_tag };
        self.next_tag += 1;
        self.pending.push_back(Pending::Sent { tag: tag.request, id, written_since: None, _room: room });
        let service = self.service.clone();
        tokio::task::spawn_blocking(move || {
            let message = match request {
                Request::SetFieldRules { keyspace, rules } => match service.check_field_rules(&keyspace, rules) {
                    Ok(rules) => Input::SetFieldRules(tag, keyspace, rules).into(),
                    Err(refusal) => ToDriver::Answered(tag, Err(refusal)),
                },
                Request::CheckMergeRule { rule, keyspace } => {
                    let checked = service.check_merge_rule(&rule, keyspace.as_deref());
                    ToDriver::Answered(tag, checked.map(|()| Response::Done))
                }
                _ => return,
            };
            // A driver that has ended answers nothing, which the stream then finds out.
            let _ = service.driver.send(message);
        });
    }

    fn read_ledger(
        &self,
        tag: u64,
        id: u64,
        room: Room,
        answer: impl FnOnce(&Service) -> Result<Response, Refusal> + Send + 'static,
    ) -> Pending {
        let (service, connection) = (self.service.clone(), self.number);
        tokio::task::spawn_blocking(move || {
            let answer = answer(&service);
            // A driver that has ended answers nothing, which the stream then finds out.
            let _ = service.driver.send(ToDriver::Answered(RequestTag { connection, request: tag }, answer));
        });
        Pending::Sent { tag, id, written_since: None, _room: room }
    }

    fn report_later(&mut self, id: u64, room: Room, message: ToDriver) {
        self.ask_later(id, room, Question::Driver(message));
    }

    fn ask_later(&mut self, id: u64, room: Room, question: Question) {
        let tag = self.next_tag;
        self.next_tag += 1;
        self.pending.push_back(Pending::Report { tag, id, question, room });
    }

    fn answered(&mut self, answers: impl IntoIterator<Item = Answer>) {
        let (now, mut last) = (Instant::now(), 0);
        for (answered, result) in answers {
            // Nearly all come in the order of their requests.
            let mut places = (last..self.pending.len()).chain(0..last);
            let sent = places.find(|at| matches!(self.pending[*at], Pending::Sent { tag, .. } if tag == answered));
            if let Some(at) = sent
                && let Pending::Sent { id, written_since, .. } = self.pending[at]
            {
                if let Some(since) = written_since {
                    self.service.latencies.writes.note(now - since);
                }
                self.pending[at] = Pending::Ready(ClientResponse { id, result });
                last = at;
            }
        }
    }

    /// Queues answers that no other has to go before, up to about [`FLUSH_BYTES`].
    fn answer_ready(&mut self) {
        while self.writer.queued_bytes() < FLUSH_BYTES {
            let response = match self.pending.pop_front() {
                None => return,
                Some(Pending::Ready(response)) => response,
                Some(Pending::Read(request, since, _room)) => {
                    let response = self.service.read(request);
                    self.service.latencies.reads.note(since.elapsed());
                    response
                }
                Some(sent) => {
                    self.pending.push_front(sent);
                    return;
                }
            };
            self.writer.queue(&response.encode());
        }
    }
}

impl Service {
    fn read(&self, request: ClientRequest) -> ClientResponse {
        let result = match request.request {
            Request::Get { keyspace, key } => self.get(&keyspace, &key),
            Request::Explain { keyspace, key } => self.explain(&keyspace, &key),
            Request::GetFieldRules { keyspace } => self.field_rules(&keyspace),
            Request::Scan(scan) => self.scan(&scan),
            Request::ScanBuckets(scan) => buckets::page(&self.view, &scan).map(Response::Buckets),
            Request::ListKeyspaces => Ok(Response::Keyspaces(keyspaces(&self.view.published().catalog))),
            _ => Err(Refusal::Malformed("not a read".to_owned())),
        };
        ClientResponse { id: request.id, result }
    }

    fn get(&self, keyspace: &str, key: &[u8]) -> Result<Response, Refusal> {
        let found = self.resolve(keyspace)?;
        if found.kind == KeyspaceKind::Set {
            return self.get_set(found.keyspace, key);
        }
        let record_key = RecordKey::new(found.keyspace, key);
        let record = self.view.records.get(&record_key).map_err(|error| Refusal::Unreadable(error.to_string()))?;
        // After the record, so that the token includes it, and the rules are those that the token speaks of.
        let Published { token, catalog, .. } = self.view.published();
        check_fits(bytes_of(&record))?;
        if record.fields().iter().any(Field::is_in_conflict) {
            self.contested_reads.fetch_add(1, Ordering::Relaxed);
        }
        let found = Found { catalog, ..found };
        Ok(Response::Record { record: self.shower(&found).record(&record_key, &record), token })
    }

    /// All elements of a set, as far as they fit an answer.
    fn get_set(&self, keyspace: KeyspaceId, key: &[u8]) -> Result<Response, Refusal> {
        let range = ScanRange::prefix(keyspace, &elements_prefix(key));
        let elements = self.view.records.scan(&range, ELEMENTS_MAX + 1);
        let elements = elements.map_err(|error| Refusal::Unreadable(error.to_string()))?;
        let token = self.view.published().token;
        let bytes = elements.iter().map(|(key, _)| VIEW_BYTES + key.key().len()).sum();
        if elements.len() > ELEMENTS_MAX || check_fits(bytes).is_err() {
            return Err(Refusal::Document(
                "the set is too large for one answer; read it page by page: `scan`".to_owned(),
            ));
        }
        let record = show::set(elements.iter().filter_map(element_of));
        Ok(Response::Record { record, token })
    }

    fn explain(&self, keyspace: &str, key: &[u8]) -> Result<Response, Refusal> {
        let found = self.resolve(keyspace)?;
        if found.kind == KeyspaceKind::Set {
            let Response::Record { record, token } = self.get_set(found.keyspace, key)? else {
                return Err(Refusal::Unreadable("it is no set".to_owned()));
            };
            let fields = show::explained_set(record);
            return Ok(Response::Explained(Box::new(Explanation { kind: found.kind, fields, token })));
        }
        let record_key = RecordKey::new(found.keyspace, key);
        let record = self.view.records.get(&record_key).map_err(|error| Refusal::Unreadable(error.to_string()))?;
        let Published { token, catalog, .. } = self.view.published();
        // Each value may be there twice: as a sibling, and as what is shown.
        check_fits(2 * bytes_of(&record))?;
        let found = Found { catalog, ..found };
        let fields = self.shower(&found).explained(&record);
        Ok(Response::Explained(Box::new(Explanation { kind: found.kind, fields, token })))
    }

    fn field_rules(&self, keyspace: &str) -> Result<Response, Refusal> {
        let Found { keyspace, catalog, .. } = self.resolve(keyspace)?;
        let rules = FieldRules { rules: catalog.field_rules(keyspace).to_vec() };
        let names: BTreeSet<&str> = rules.rules.iter().map(|rule| rule.rule.as_str()).collect();
        let disagreements = names.iter().map(|name| ((*name).to_owned(), catalog.members_without(name)));
        let disagreements = disagreements.filter(|(_, members)| !members.is_empty()).collect();
        let (known, merged) = (self.merging.known(), self.merging.merged());
        let version = catalog.field_rules_version(keyspace);
        let view = FieldRulesView { version, hash: rules.hash(), rules, disagreements, known, merged };
        Ok(Response::FieldRules(Box::new(view)))
    }

    fn scan(&self, scan: &ScanRequest) -> Result<Response, Refusal> {
        let found = self.resolve(&scan.keyspace)?;
        let limit = (scan.limit as usize).clamp(1, PAGE_RECORDS_MAX);
        let is_set = found.kind == KeyspaceKind::Set;
        let range = match is_set {
            true => ScanRange::prefix(found.keyspace, &sets_prefix(&scan.prefix)),
            false => ScanRange::prefix(found.keyspace, &scan.prefix),
        };
        let range = match &scan.after {
            // Behind a set's key means behind its elements; a page ends at one of them.
            Some(after) if is_set && split_element(after).is_none() => {
                range.after(RecordKey::new(found.keyspace, &[&sets_prefix(after)[..], &[0, 2]].concat()))
            }
            Some(after) => range.after(RecordKey::new(found.keyspace, after)),
            None => range,
        };
        let records = self.view.records.scan(&range, limit).map_err(|error| Refusal::Unreadable(error.to_string()))?;
        let token = self.view.published().token;
        let shower = self.shower(&found);
        let (mut page, mut bytes, mut last) = (Vec::new(), 0, None);
        let found_all = records.len() < limit;
        let mut cut_short = false;
        for (record_key, record) in records {
            let len = bytes_of(&record);
            if bytes + len > PAGE_BYTES && !page.is_empty() {
                cut_short = true;
                break;
            }
            check_fits(len).map_err(|_| too_long(&record_key, len))?;
            last = Some(record_key.key_bytes());
            // Of a set each element is an entry under the set's key.
            let (key, shown) = match split_element(record_key.key()).filter(|_| is_set) {
                Some((set, element)) => (set.into(), show::set([(element, &*record)])),
                None => (record_key.key_bytes(), shower.record(&record_key, &record)),
            };
            if !shown.siblings.is_empty() {
                bytes += record_key.key().len() + len;
                page.push((key, shown));
            }
        }
        let next = if found_all && !cut_short { None } else { last };
        Ok(Response::Page { records: page, next, token })
    }

    pub(crate) fn resolve(&self, name: &str) -> Result<Found, Refusal> {
        let catalog = self.view.published().catalog;
        let found = catalog.keyspace(name).map(|(id, definition)| (id, definition.kind));
        let (keyspace, kind) = found.ok_or_else(|| Refusal::UnknownKeyspace(name.to_owned()))?;
        Ok(Found { keyspace, kind, catalog })
    }

    fn shower<'a>(&'a self, found: &'a Found) -> Shower<'a> {
        let Found { keyspace, kind, catalog } = found;
        Shower { catalog, merging: &self.merging, cluster_id: self.cluster_id, keyspace: *keyspace, kind: *kind }
    }
}

/// A keyspace that a request names.
pub(crate) struct Found {
    pub(crate) keyspace: KeyspaceId,
    kind: KeyspaceKind,
    catalog: Arc<Catalog>,
}

/// An element of a set, of the record that it is.
fn element_of((key, record): &(RecordKey, Arc<Record>)) -> Option<(&[u8], &Record)> {
    split_element(key.key()).map(|(_, element)| (element, &**record))
}

/// Bytes of a record's values, and of what an answer says of its fields: their names in the document and twice in the
/// context, with a hash and dots.
fn bytes_of(record: &Record) -> usize {
    let field = |field: &polyarch_crdt::Field| {
        let values: usize = field.siblings().iter().map(|sibling| sibling.value.len()).sum();
        let name = field.path().as_str().len();
        values + if name == 0 { 0 } else { 3 * (name + VIEW_BYTES) + field.siblings().len() * VIEW_BYTES }
    };
    record.fields().iter().map(field).sum()
}

fn check_fits(len: usize) -> Result<(), Refusal> {
    match len > RECORD_BYTES_MAX {
        true => Err(Refusal::RecordTooLong { len: len as u64, max: RECORD_BYTES_MAX as u64 }),
        false => Ok(()),
    }
}

/// Of one that stands in the way of a scan: its key, to do something about it.
fn too_long(record_key: &RecordKey, len: usize) -> Refusal {
    let (key, len, max) = (record_key.key_bytes(), len as u64, RECORD_BYTES_MAX as u64);
    Refusal::RecordOfScanTooLong { key, len, max }
}

fn keyspaces(catalog: &Catalog) -> Vec<KeyspaceView> {
    let view = |(id, definition, by_name): (_, &polyarch_protocol::catalog::KeyspaceDefinition, _)| KeyspaceView {
        id,
        name: definition.name.clone(),
        kind: definition.kind,
        by_name,
    };
    catalog.keyspaces().map(view).collect()
}

/// The write sets that `wanted` has and `applied` has not, in words; a few of them.
fn missing(wanted: &AppliedSet, applied: &AppliedSet) -> String {
    let lacking = wanted.since(applied);
    let shown: Vec<String> = lacking.iter().take(3).map(|dot| dot.to_string()).collect();
    let more = lacking.len().saturating_sub(shown.len());
    match more {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
