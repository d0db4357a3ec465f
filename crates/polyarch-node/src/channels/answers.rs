//! The path of responses from the driver to client connections.

use std::collections::HashMap;
use std::mem;

use polyarch_model::api::{Refusal, Response};
use polyarch_protocol::RequestTag;
use tokio::sync::mpsc;

const RESERVED_ANSWERS_MAX: usize = 64;

/// A response on its way to a client's stream: the request's number on that stream, and the result.
pub(crate) type Answer = (u64, Result<Response, Refusal>);

/// Delivers consecutive responses to a stream together. If the first response woke the stream, it would send a packet
/// with only a few. Its client would then send only a few requests, which would need a sync of their own.
#[derive(Default)]
pub(crate) struct Outbox {
    streams: HashMap<u64, mpsc::UnboundedSender<Vec<Answer>>>,
    /// The stream of the last response, and its unsent responses.
    last: u64,
    unsent: Vec<Answer>,
}

impl Outbox {
    pub(crate) fn open(&mut self, stream: u64, sender: mpsc::UnboundedSender<Vec<Answer>>) {
        self.streams.insert(stream, sender);
    }

    pub(crate) fn close(&mut self, stream: u64) {
        self.streams.remove(&stream);
    }

    /// Queues a response, which is sent with the next [`Outbox::flush`] at the latest.
    pub(crate) fn push(&mut self, tag: RequestTag, result: Result<Response, Refusal>) {
        if tag.connection != self.last {
            self.flush();
            self.last = tag.connection;
        }
        self.unsent.push((tag.request, result));
    }

    pub(crate) fn flush(&mut self) {
        if self.unsent.is_empty() {
            return;
        }
        // The next stream probably gets about as many, so its list need not grow step by step.
        let next = Vec::with_capacity(self.unsent.len().min(RESERVED_ANSWERS_MAX));
        let answers = mem::replace(&mut self.unsent, next);
        if let Some(stream) = self.streams.get(&self.last) {
            // The client may have just disconnected.
            let _ = stream.send(answers);
        }
    }
}
