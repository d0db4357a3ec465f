//! Admission control: limits on the memory that one client's requests and responses can use.
//!
//! A frame takes memory as its bytes come in, before anybody has looked at it. A client that begins long requests on many
//! streams of many connections, and ends none, would fill a node without being allowed anything. So each request has to
//! find room among those of its client before more than its first packets are read; the rest waits in the windows of
//! QUIC, which are bounded. A request that does not go on gives its room back with its connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_protocol::limits::wire;
use polyarch_transport::{FrameReader, FrameWriter, StreamError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Bytes of requests that all connections of one client may have with a node: those that are not yet whole, and those
/// that are not yet answered. Room for three of the longest.
const CLIENT_BYTES_MAX: usize = 64 << 20;
/// Streams of one client that may have answers ready at a time, each as much as [`hand_over`] takes at once. Those of
/// clients that read are ready for a moment.
const ANSWERING_MAX: usize = 32;
/// Room is given out in so many bytes.
const ROOM_UNIT_BYTES: usize = 1 << 10;
/// One client's connections that were closed for what it did are told so often at most.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// What is known of each client that was ever here: one for each certificate's name.
#[derive(Default)]
pub(crate) struct Clients {
    by_name: Mutex<HashMap<String, Arc<Client>>>,
}

impl Clients {
    pub(crate) fn of(&self, name: &str) -> Arc<Client> {
        self.by_name.lock().entry(name.to_owned()).or_insert_with(|| Arc::new(Client::new(name))).clone()
    }

    /// The bytes of all requests that are not yet answered, in whole units of room.
    pub(crate) fn request_bytes(&self) -> usize {
        let clients = self.by_name.lock();
        clients.values().map(|client| CLIENT_BYTES_MAX - client.room.available_permits() * ROOM_UNIT_BYTES).sum()
    }
}

/// What all connections of a client share.
pub(crate) struct Client {
    pub(crate) name: String,
    room: Arc<Semaphore>,
    answering: Semaphore,
    told: Mutex<Option<Instant>>,
}

impl Client {
    fn new(name: &str) -> Self {
        let room = Arc::new(Semaphore::new(CLIENT_BYTES_MAX / ROOM_UNIT_BYTES));
        Self { name: name.to_owned(), room, answering: Semaphore::new(ANSWERING_MAX), told: Mutex::default() }
    }

    /// To be held while answers are read from the disk and handed over.
    pub(crate) async fn answering(&self) -> SemaphorePermit<'_> {
        self.answering.acquire().await.expect("it is never closed")
    }

    /// Whether the log may have another line about it: a client is not to fill the disk with them.
    pub(crate) fn may_be_told(&self) -> bool {
        let mut told = self.told.lock();
        let is_due = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if is_due {
            *told = Some(Instant::now());
        }
        is_due
    }
}

/// The room of a request, given back when this is dropped. `None` for one that came whole with the first packets of
/// another while there was none left.
pub(crate) type Room = Option<OwnedSemaphorePermit>;

/// The requests on one stream of a client.
pub(crate) struct RequestReader {
    frames: FrameReader,
    client: Arc<Client>,
    /// For the request that is coming in.
    room: Room,
    stall_max: Duration,
}

impl RequestReader {
    pub(crate) fn new(frames: FrameReader, client: Arc<Client>, stall_max: Duration) -> Self {
        Self { frames, client, room: None, stall_max }
    }

    /// The next request, or `None` at the end of the stream. Cancel safe.
    ///
    /// # Errors
    /// What the client is told: why its connection is closed.
    pub(crate) async fn next(&mut self) -> Result<Option<(Bytes, Room)>, String> {
        let announced = self.frames.announced(wire::FRAME_BYTES_MAX).await;
        let Some(len) = announced.map_err(|error| error.to_string())? else { return Ok(None) };
        if self.room.is_none() {
            // What is there already takes no more memory by being answered, whatever else its client sends.
            if let Some(request) = self.try_next().map_err(|error| error.to_string())? {
                return Ok(Some(request));
            }
            let room = self.client.room.clone().acquire_many_owned(units(len)).await;
            self.room = Some(room.expect("it is never closed"));
        }
        match self.frames.next_unless_stalled(wire::FRAME_BYTES_MAX, self.stall_max).await {
            Ok(frame) => Ok(frame.map(|frame| (frame, self.room.take()))),
            Err(StreamError::Stalled { stall_max }) => {
                Err(format!("a request of {len} bytes did not go on for {stall_max:?}"))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// A request that came with the last one.
    pub(crate) fn try_next(&mut self) -> Result<Option<(Bytes, Room)>, StreamError> {
        let Some(frame) = self.frames.try_next(wire::FRAME_BYTES_MAX)? else { return Ok(None) };
        let room = self.client.room.clone().try_acquire_many_owned(units(frame.len())).ok();
        Ok(Some((frame, room)))
    }
}

/// Also a request of no length takes room: it takes up more than its bytes.
fn units(len: usize) -> u32 {
    // A frame is much shorter than 4 GiB.
    (1 + len / ROOM_UNIT_BYTES) as u32
}

/// Hands over what is queued, at the pace of whoever reads it.
///
/// # Errors
/// What the client is told, when it takes nothing for so long, or has gone.
pub(crate) async fn hand_over(writer: &mut FrameWriter, stall_max: Duration) -> Result<(), String> {
    writer.flush_unless_stalled(stall_max).await.map_err(|error| match error {
        StreamError::Stalled { stall_max } => format!("its answers were not read for {stall_max:?}"),
        error => error.to_string(),
    })
}
