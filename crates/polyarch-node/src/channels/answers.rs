//! The path of responses from the driver to client connections.

use std::collections::HashMap;
use std::mem;

use polyarch_protocol::RequestTag;
use polyarch_protocol::client::{Refusal, Response};
use tokio::sync::mpsc;

/// An answer on its way to a client's stream: the request's number there, and the result.
pub(crate) type Answer = (u64, Result<Response, Refusal>);

/// Gives a stream the answers together that follow each other. One that was woken by the first would send a packet for a
/// few of them, its client would ask for a few, and those would take a sync of their own.
#[derive(Default)]
pub(crate) struct Outbox {
    streams: HashMap<u64, mpsc::UnboundedSender<Vec<Answer>>>,
    /// The stream that was answered last, and what it was not sent yet.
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

    /// Takes an answer, which is sent with the next [`Outbox::flush`] at the latest.
    pub(crate) fn push(&mut self, tag: RequestTag, result: Result<Response, Refusal>) {
        if tag.connection != self.last {
            self.flush();
            self.last = tag.connection;
        }
        self.unsent.push((tag.request, result));
    }

    pub(crate) fn flush(&mut self) {
        let answers = mem::take(&mut self.unsent);
        if !answers.is_empty()
            && let Some(stream) = self.streams.get(&self.last)
        {
            // A client that has just gone no longer listens.
            let _ = stream.send(answers);
        }
    }
}
