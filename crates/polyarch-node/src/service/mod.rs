//! What clients are served: reads from the published state (`reads.rs`), writes through the driver.
//!
//! Each stream of a client is one pipeline. Answers go out in the order of the requests, and a
//! read waits for the writes before it on its stream, and for no other.

pub(crate) mod admission;
pub(crate) mod authorize;
pub(crate) mod conflicts;
pub(crate) mod merge;
pub(crate) mod reads;
pub(crate) mod render;
pub(crate) mod rule_check;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, SessionToken};
use polyarch_protocol::client::{ClientRequest, ClientResponse, Refusal, Request, Response};
use polyarch_protocol::conflict::{ConflictQuery, ConflictValueQuery};
use polyarch_protocol::peer::ClusterId;
use polyarch_protocol::{Input, RequestTag, SnapshotRequest};
use polyarch_transport::{CloseCode, Connection, FrameWriter};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use crate::channels::answers::Answer;
use crate::channels::{ToDriver, ToDriverSender};
use crate::config::Roles;
use crate::latency::Latencies;
use crate::peers::snapshots::{Donor, give_up};
use crate::service::admission::{Client, Clients, RequestReader, Room, hand_over};
use crate::service::authorize::Verb;
use crate::service::merge::Merging;
use crate::service::reads::{RangeRead, Read};
use crate::view::View;

/// Bytes of answers that are queued before they are sent.
const FLUSH_BYTES: usize = 256 << 10;
/// How long the last answers may take to be delivered when the node stops, in addition to a few round trips.
const LAST_ANSWERS_MAX: Duration = Duration::from_secs(1);
/// The longest a request may ask the node to wait for a token.
const WAIT_MAX: Duration = Duration::from_secs(60);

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
    /// A read that was first and turned out to read a key range.
    Range { id: u64, read: RangeRead, since: Instant, _room: Room },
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
        while self.pending.front().is_some_and(|first| !matches!(first, Pending::Sent { .. })) {
            let client = self.client.clone();
            let _turn = client.answering().await;
            self.report().await;
            self.read_range().await;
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

    /// Queues the response to a range read, if one is first. Only this stream waits for it.
    async fn read_range(&mut self) {
        let first = self.pending.pop_front_if(|first| matches!(first, Pending::Range { .. }));
        let Some(Pending::Range { id, read, since, _room }) = first else { return };
        let response = self.service.clone().read_range(id, read).await;
        self.service.latencies.reads.note(since.elapsed());
        self.writer.queue(&response);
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
        let delivery_max = LAST_ANSWERS_MAX + 4 * self.writer.connection().round_trip();
        let last_answers = async {
            self.send_answers().await?;
            self.writer.finish().await.map_err(|error| error.to_string())?;
            self.writer.delivered().await.map_err(|error| error.to_string())
        };
        // A client that does not take them learns nothing more from this node.
        let _ = tokio::time::timeout(delivery_max, last_answers).await;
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
                Some(Pending::Read(ClientRequest { id, request, .. }, since, _room)) => {
                    let result = match self.service.read(request) {
                        Ok(Read::Range(read)) => {
                            return self.pending.push_front(Pending::Range { id, read, since, _room });
                        }
                        Ok(Read::Done(response)) => Ok(response),
                        Err(refusal) => Err(refusal),
                    };
                    self.service.latencies.reads.note(since.elapsed());
                    ClientResponse { id, result }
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
