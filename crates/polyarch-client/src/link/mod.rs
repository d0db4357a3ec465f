//! A link: one connection to one node, one stream on it, and the requests that await responses.
//!
//! ```text
//! callers ── push ──> [ queued ] ── writer task ──> [ sent ] ── reader task ──> callers
//!                        one flush for all             responses arrive in this order
//! ```
//!
//! A request is `queued` until the writer task takes it. Until then it can be cancelled without effect. Afterwards it
//! is `sent`, even if its bytes are still buffered: if the link ends now, the outcome is unknown.
//!
//! Each sent request must have one entry in `sent`, or responses would be matched to the wrong requests. An entry
//! therefore outlives a cancelled caller, whose response is read and discarded.

pub(crate) mod embedded;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use polyarch_model::api::{ClientRequest, ClientResponse, Refusal, Response, WireLayout};
use polyarch_model::limits::wire::{FRAME_BYTES_MAX, LARGE_FRAME_BYTES_MAX};
use polyarch_transport::{CloseCode, CloseReason, Connection, FrameReader, FrameWriter, StreamError};
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::deadline::{Deadline, Sample};

/// The default limit of unanswered requests.
pub(crate) const IN_FLIGHT_DEFAULT: u32 = 1_024;

/// The size of one flush. Requests beyond it stay queued and can still be cancelled.
const FLUSH_BYTES: usize = 256 << 10;

/// A request takes one of the link's permits, plus one for each multiple of this size.
const BYTES_PER_PERMIT: usize = 64 << 10;

/// A full packet carries at least this much of a request.
const PACKET_PAYLOAD_BYTES_MIN: usize = 1_000;

/// The maximum number of responses that are read before their callers are woken.
const ANSWERS_PER_BATCH: usize = 256;

/// The close code for an invalid response.
const CLOSE_PROTOCOL: CloseCode = CloseCode::new(1);

/// One connection to a node, on which requests are pipelined. Dropping the link closes the connection.
#[derive(Debug)]
pub(crate) struct Link {
    requests: Arc<Requests>,
    /// `None` for a node in this process.
    connection: Option<Connection>,
    server_id: Option<u32>,
    layout: WireLayout,
}

/// A node's response to a request.
pub(crate) type Answer = Result<Response, Refusal>;

/// Why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// The link ended before the request was sent.
    NotSent(Arc<str>),
    /// The link ended after the request was sent.
    Lost(Arc<str>),
    /// The node sent an invalid response, and the link was closed.
    Garbled(Arc<str>),
    /// The deadline passed, and the request was not sent.
    TimedOutUnsent,
    /// The deadline passed after the request was sent.
    TimedOutSent,
    /// The request has this many bytes, which exceeds the frame limit. It was not sent.
    TooLong(usize),
}

impl Link {
    /// Opens the stream and starts its two tasks.
    pub(crate) async fn open(connection: Connection, in_flight_max: u32) -> Result<Self, CloseReason> {
        let (writer, reader) = connection.open_bi().await?;
        let requests = Arc::new(Requests::new(in_flight_max));
        tokio::spawn(write_requests(writer, Arc::clone(&requests)));
        tokio::spawn(read_answers(reader, Ender(Arc::clone(&requests), connection.clone())));
        let server_id = connection.identity().server_id();
        let layout = WireLayout::of_protocol(connection.version());
        Ok(Self { requests, server_id, layout, connection: Some(connection) })
    }

    /// Whether the link accepts requests.
    pub(crate) fn is_open(&self) -> bool {
        self.requests.is_open.load(Ordering::Acquire)
    }

    /// Assigns the request an id, sends it and waits for the response. Dropping the future cancels an unsent request.
    pub(crate) async fn call(
        &self,
        request: &mut ClientRequest,
        deadline: &mut Deadline,
    ) -> Result<Answer, Unanswered> {
        request.id = self.requests.next_id.fetch_add(1, Ordering::Relaxed);
        match request.encode_as(self.layout) {
            Ok(frame) => self.exchange(request.id, frame, deadline).await,
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    async fn exchange(&self, id: u64, frame: Vec<u8>, deadline: &mut Deadline) -> Result<Answer, Unanswered> {
        if frame.len() > FRAME_BYTES_MAX {
            return Err(Unanswered::TooLong(frame.len()));
        }
        let permits = self.requests.permits_for(frame.len());
        let permit = match self.requests.permits.try_acquire_many(permits) {
            Ok(permit) => permit,
            Err(_) => match deadline.wait(self.requests.permits.acquire_many(permits), || self.sample(id)).await {
                Some(Ok(permit)) => permit,
                Some(Err(_closed)) => return Err(self.requests.not_sent()),
                None => return Err(Unanswered::TimedOutUnsent),
            },
        };
        let (caller, answer) = oneshot::channel();
        self.requests.push(Queued { entry: Entry { id, permits, bytes: frame.len(), caller }, frame })?;
        // The permits are released when the response arrives or the request is cancelled.
        permit.forget();
        let mut waiting = Waiting { requests: &self.requests, id, is_answered: false };
        match deadline.wait(answer, || self.sample(id)).await {
            Some(answer) => {
                waiting.is_answered = true;
                answer.unwrap_or_else(|_| Err(Unanswered::Lost("the client's runtime shut down".into())))
            }
            None => {
                waiting.is_answered = true;
                Err(match self.requests.take_back(id) {
                    true => Unanswered::TimedOutUnsent,
                    false => Unanswered::TimedOutSent,
                })
            }
        }
    }

    /// The link's traffic, for the deadline of the request with this id.
    fn sample(&self, id: u64) -> Sample {
        let queues = self.requests.queues();
        let Some(connection) = &self.connection else { return Sample::of_responses(queues.responses) };
        let mut request_frames = 0;
        for entry in queues.sent.iter().chain(queues.queued.iter().map(|queued| &queued.entry)) {
            request_frames += 1 + (entry.bytes / PACKET_PAYLOAD_BYTES_MIN) as u64;
            if entry.id == id {
                break;
            }
        }
        drop(queues);
        Sample { frames: connection.stream_frames(), request_frames, delay_max: connection.delay_max() }
    }

    /// The server id in the node's certificate.
    pub(crate) fn server_id(&self) -> Option<u32> {
        self.server_id
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.connection().map_or(Duration::ZERO, Connection::round_trip)
    }

    pub(crate) fn connection(&self) -> Option<&Connection> {
        self.connection.as_ref()
    }

    /// Closes the link because a response does not match its request.
    pub(crate) fn end_garbled(&self, cause: &str) {
        self.requests.end(&End::Garbled(cause.into()));
        if let Some(connection) = &self.connection {
            connection.close(CLOSE_PROTOCOL, cause);
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.requests.end(&End::Lost("the client closed the connection".into()));
        if let Some(connection) = &self.connection {
            connection.close(CloseCode::NONE, "");
        }
    }
}

/// A guard that cancels an unsent request when its caller is dropped.
struct Waiting<'a> {
    requests: &'a Requests,
    id: u64,
    is_answered: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.requests.take_back(self.id);
        }
    }
}

/// The pending requests of one link.
#[derive(Debug)]
struct Requests {
    next_id: AtomicU64,
    /// Each request holds permits from before it is queued until its response arrives.
    permits: Semaphore,
    permits_max: u32,
    queues: Mutex<Queues>,
    /// Notified when a request is queued or the link ends.
    changed: Notify,
    /// A copy of `queues.end.is_none()` that can be read without the lock.
    is_open: AtomicBool,
}

#[derive(Debug, Default)]
struct Queues {
    queued: VecDeque<Queued>,
    sent: VecDeque<Entry>,
    /// The number of responses so far.
    responses: u64,
    /// Set once; from then on nothing is queued.
    end: Option<End>,
}

#[derive(Debug)]
struct Queued {
    entry: Entry,
    frame: Vec<u8>,
}

#[derive(Debug)]
struct Entry {
    id: u64,
    permits: u32,
    bytes: usize,
    caller: oneshot::Sender<Result<Answer, Unanswered>>,
}

/// How a link ended.
#[derive(Debug, Clone)]
enum End {
    Lost(Arc<str>),
    Garbled(Arc<str>),
}

impl Requests {
    fn new(in_flight_max: u32) -> Self {
        Self {
            next_id: AtomicU64::new(1),
            permits: Semaphore::new(in_flight_max as usize),
            permits_max: in_flight_max,
            queues: Mutex::default(),
            changed: Notify::new(),
            is_open: AtomicBool::new(true),
        }
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn permits_for(&self, frame_bytes: usize) -> u32 {
        u32::try_from(1 + frame_bytes / BYTES_PER_PERMIT)
            .map_or(self.permits_max, |permits| permits.min(self.permits_max))
    }

    fn push(&self, request: Queued) -> Result<(), Unanswered> {
        let mut queues = self.queues();
        if let Some(end) = &queues.end {
            return Err(Unanswered::NotSent(end.cause()));
        }
        let was_empty = queues.queued.is_empty();
        queues.queued.push_back(request);
        drop(queues);
        // Otherwise the first queued request has already woken the writer.
        if was_empty {
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Cancels a request if it is still queued, and returns whether it was.
    fn take_back(&self, id: u64) -> bool {
        let mut queues = self.queues();
        let Some(at) = queues.queued.iter().position(|queued| queued.entry.id == id) else {
            return false;
        };
        let taken = queues.queued.remove(at);
        drop(queues);
        self.permits.add_permits(taken.map_or(0, |queued| queued.entry.permits as usize));
        true
    }

    /// Moves about [`FLUSH_BYTES`] of requests from `queued` to `sent`, and appends their frames to `frames`. Returns
    /// `false` once the link has ended.
    fn take_for_sending(&self, frames: &mut Vec<Vec<u8>>) -> bool {
        let mut queues = self.queues();
        if queues.end.is_some() {
            return false;
        }
        let mut bytes = 0;
        while bytes < FLUSH_BYTES
            && let Some(Queued { entry, frame }) = queues.queued.pop_front()
        {
            bytes += frame.len();
            frames.push(frame);
            queues.sent.push_back(entry);
        }
        true
    }

    /// Delivers responses to their callers. Fails if a response is out of order.
    fn answer(&self, answers: &mut Vec<ClientResponse>) -> Result<(), Arc<str>> {
        let mut callers = Vec::with_capacity(answers.len());
        let mut failure = None;
        {
            let mut queues = self.queues();
            queues.responses += answers.len() as u64;
            for answer in answers.drain(..) {
                match queues.sent.pop_front() {
                    Some(entry) if entry.id == answer.id => callers.push((entry, answer.result)),
                    other => {
                        failure = Some(out_of_step(answer.id, other.as_ref()));
                        // Its caller is notified of the closed link together with the later callers.
                        other.into_iter().for_each(|entry| queues.sent.push_front(entry));
                        break;
                    }
                }
            }
        }
        let permits: usize = callers.iter().map(|(entry, _)| entry.permits as usize).sum();
        for (entry, result) in callers {
            // An error means that the caller was dropped.
            let _ = entry.caller.send(Ok(result));
        }
        self.permits.add_permits(permits);
        failure.map_or(Ok(()), Err)
    }

    /// Stops accepting requests. Requests that were sent can still receive responses.
    fn end_queue(&self, end: End) {
        let mut queues = self.queues();
        let end = queues.end.get_or_insert(end).clone();
        let queued = std::mem::take(&mut queues.queued);
        drop(queues);
        self.is_open.store(false, Ordering::Release);
        self.permits.close();
        self.changed.notify_one();
        for request in queued {
            let _ = request.entry.caller.send(Err(Unanswered::NotSent(end.cause())));
        }
    }

    /// Ends the link and fails all pending requests.
    fn end(&self, end: &End) {
        self.end_queue(end.clone());
        let sent = std::mem::take(&mut self.queues().sent);
        for entry in sent {
            let _ = entry.caller.send(Err(end.after_sending()));
        }
    }

    fn not_sent(&self) -> Unanswered {
        let end = self.queues().end.clone();
        Unanswered::NotSent(end.map_or_else(|| "the connection is closed".into(), |end| end.cause()))
    }
}

impl End {
    fn cause(&self) -> Arc<str> {
        match self {
            Self::Lost(cause) | Self::Garbled(cause) => Arc::clone(cause),
        }
    }

    fn after_sending(&self) -> Unanswered {
        match self {
            Self::Lost(cause) => Unanswered::Lost(Arc::clone(cause)),
            Self::Garbled(cause) => Unanswered::Garbled(Arc::clone(cause)),
        }
    }
}

fn out_of_step(id: u64, due: Option<&Entry>) -> Arc<str> {
    match due {
        Some(due) => format!("received a response to request {id}, expected request {}", due.id).into(),
        None => format!("received a response to request {id}, which was not sent").into(),
    }
}

/// Writes the queued requests in batches.
///
/// Yielding first to collect more requests costs more than it saves on a single-threaded runtime. The connection's own
/// task assembles packets later, so a packet already combines several flushes.
async fn write_requests(mut writer: FrameWriter, requests: Arc<Requests>) {
    let mut frames = Vec::new();
    loop {
        requests.changed.notified().await;
        loop {
            if !requests.take_for_sending(&mut frames) {
                return;
            }
            frames.drain(..).for_each(|frame| writer.queue(&frame));
            if writer.queued_bytes() == 0 {
                break;
            }
            if let Err(error) = writer.flush().await {
                // The reader continues, because earlier responses may still be in transit.
                return requests.end_queue(End::Lost(error.to_string().into()));
            }
        }
    }
}

/// Reads responses, and wakes their callers in batches.
async fn read_answers(mut reader: FrameReader, ender: Ender) {
    let mut answers = Vec::new();
    let end = loop {
        let next = reader.next(LARGE_FRAME_BYTES_MAX).await;
        let failure = read_batch(&mut reader, next, &mut answers);
        // Responses that arrived before the failure are still delivered.
        let answered = ender.0.answer(&mut answers);
        match answered.map_err(End::Garbled).and(failure) {
            Ok(()) => {}
            Err(end) => break end,
        }
    };
    if let End::Garbled(cause) = &end {
        ender.1.close(CLOSE_PROTOCOL, cause);
    }
    ender.0.end(&end);
}

fn read_batch(
    reader: &mut FrameReader,
    first: Result<Option<bytes::Bytes>, StreamError>,
    answers: &mut Vec<ClientResponse>,
) -> Result<(), End> {
    let mut frame =
        first.map_err(|error| stream_end(&error))?.ok_or_else(|| End::Lost("the node closed the stream".into()))?;
    loop {
        let answer = ClientResponse::decode(&frame)
            .map_err(|error| End::Garbled(format!("invalid response: {error}").into()))?;
        answers.push(answer);
        if answers.len() >= ANSWERS_PER_BATCH {
            return Ok(());
        }
        match reader.try_next(LARGE_FRAME_BYTES_MAX).map_err(|error| stream_end(&error))? {
            Some(next) => frame = next,
            None => return Ok(()),
        }
    }
}

fn stream_end(error: &StreamError) -> End {
    match error {
        StreamError::Frame(polyarch_transport::FrameError::TooLarge { .. }) => End::Garbled(error.to_string().into()),
        _ => End::Lost(error.to_string().into()),
    }
}

/// Fails the pending requests when the reader task ends for any reason, including runtime shutdown.
struct Ender(Arc<Requests>, Connection);

impl Drop for Ender {
    fn drop(&mut self) {
        self.0.end(&End::Lost("the client's runtime shut down".into()));
        self.1.close(CloseCode::NONE, "");
    }
}
