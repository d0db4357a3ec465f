//! The memory of one response, from its first read until its last byte is sent.
//!
//! The size of a response is unknown beforehand, and requests that waited with a part of theirs could wait for each other
//! for ever. A request that finds no memory is therefore interrupted: it drops what it has read, waits for more memory than
//! it needed, and runs again. Nothing interrupts a request that has written.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_model::api::{Refusal, Verb};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::Share;
use crate::problem::Problem;

/// The most that one response reserves. The routes limit what it reads.
const BYTES_MAX: usize = 64 << 20;
/// Each connection has this much without a reservation, so small reads never wait.
const SMALL_BYTES: usize = 32 << 10;
/// Only what exceeds this counts as large, so that a few large responses cannot hold up all others.
const LARGE_BYTES: usize = 512 << 10;
/// How long a request waits for memory before it is rejected.
const USER_WAIT_MAX: Duration = Duration::from_secs(10);
const JWT_WAIT_MAX: Duration = Duration::from_secs(2);
/// The error that ends an interrupted route. No client receives it.
const INTERRUPTED: Refusal = Refusal::Stopping;

pub(crate) struct Reservation {
    pub(crate) share: Arc<Share>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    permits: Permits,
    read_bytes: usize,
    has_written: bool,
    interruption: Option<Interruption>,
}

/// From each of the login's budgets.
type Permits = Option<[OwnedSemaphorePermit; 3]>;

pub(crate) enum Interruption {
    /// The request can run again once it has this many bytes.
    Memory(usize),
    Rejected(Problem),
}

/// The bytes of a response, which keep their reservation until the connection has sent them.
struct Unsent {
    bytes: Bytes,
    _permits: Permits,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Reservation {
    pub(crate) fn new(share: Arc<Share>) -> Self {
        Self { share, state: Mutex::default() }
    }

    /// Call it before each request to the node.
    pub(crate) fn admit(&self, verb: Verb) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if verb != Verb::Read && !state.has_written && state.interruption.is_none() {
            state.interruption = self.share.check_write().err().map(Interruption::Rejected);
            state.has_written = true;
        }
        state.check()
    }

    /// Reserves memory for a response of the node, and for its text.
    pub(crate) fn note_read(&self, bytes: usize) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        state.read_bytes += bytes;
        let needed_bytes = 2 * state.read_bytes;
        state.grow(&self.share, needed_bytes);
        state.check()
    }

    /// Ends an attempt, and passes on to `body` the memory that it needs.
    pub(crate) fn finish(&self, body: Bytes) -> Result<Bytes, Interruption> {
        let mut state = std::mem::take(&mut *self.state.lock());
        state.grow(&self.share, body.len());
        match state.interruption {
            Some(interruption) => Err(interruption),
            None => Ok(self.attach(state.permits, body)),
        }
    }

    /// Reserves memory for the text of a stream's page.
    pub(crate) fn note_page(&self, text: &str) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        state.grow(&self.share, text.len());
        state.check()
    }

    /// Like [`Reservation::finish`], for a page that has its memory.
    pub(crate) fn finish_page(&self, mut text: String) -> Bytes {
        text.shrink_to_fit();
        let state = std::mem::take(&mut *self.state.lock());
        self.attach(state.permits, text.into())
    }

    fn attach(&self, permits: Permits, body: Bytes) -> Bytes {
        self.share.login.usage().note_response(body.len());
        let Some(mut permits) = permits else { return body };
        for (permit, count) in permits.iter_mut().zip(counts(body.len())) {
            drop(permit.split(permit.num_permits().saturating_sub(count as usize)));
        }
        Bytes::from_owner(Unsent { bytes: body, _permits: Some(permits) })
    }

    /// Waits for the memory of the next attempt. Cancel safe.
    pub(crate) async fn wait(&self, bytes: usize) {
        if bytes <= SMALL_BYTES {
            return;
        }
        let take = |at: usize| self.share.responses[at].clone().acquire_many_owned(counts(bytes)[at]);
        let permits = [take(0).await, take(1).await, take(2).await];
        self.state.lock().permits = Some(permits.map(|permit| permit.expect("it is never closed")));
    }

    /// Like [`Reservation::wait`], for a request that can still be rejected.
    pub(crate) async fn wait_or_reject(&self, bytes: usize) -> Result<(), Problem> {
        if self.share.jwt.is_none() {
            let busy = |_| Problem::busy("this node is sending too many large responses; retry");
            return timeout(USER_WAIT_MAX, self.wait(bytes)).await.map_err(busy);
        }
        timeout(JWT_WAIT_MAX, self.wait(bytes)).await.map_err(|_| {
            let has_own = self.share.responses[0].available_permits() >= bytes.min(BYTES_MAX);
            let share = if has_own { "the memory that all JWTs have for responses" } else { "memory for responses" };
            self.share.reject(share, Duration::ZERO)
        })
    }
}

/// What a reservation takes from each budget.
fn counts(bytes: usize) -> [u32; 3] {
    let bytes = bytes.min(BYTES_MAX);
    [bytes, bytes.saturating_sub(LARGE_BYTES), bytes].map(|count| count as u32)
}

impl State {
    fn check(&self) -> Result<(), Refusal> {
        if self.interruption.is_some() { Err(INTERRUPTED) } else { Ok(()) }
    }

    fn grow(&mut self, share: &Share, bytes: usize) {
        let held_bytes = self.permits.as_ref().map_or(0, |[own, ..]| own.num_permits());
        if bytes.min(BYTES_MAX) <= held_bytes.max(SMALL_BYTES) || self.interruption.is_some() {
            return;
        }
        let take =
            |at: usize| share.responses[at].clone().try_acquire_many_owned(counts(bytes)[at] - counts(held_bytes)[at]);
        match ([0, 1, 2].map(take), &mut self.permits) {
            ([Ok(own), Ok(large), Ok(all)], None) => self.permits = Some([own, large, all]),
            ([Ok(own), Ok(large), Ok(all)], Some(held)) => {
                held.iter_mut().zip([own, large, all]).for_each(|(held, more)| held.merge(more));
            }
            _ if self.has_written => {}
            (_, None) => self.interruption = Some(Interruption::Memory(2 * bytes)),
            // It reads in several steps, so it may need any amount.
            (_, Some(_)) => self.interruption = Some(Interruption::Memory(16 * bytes)),
        }
    }
}
