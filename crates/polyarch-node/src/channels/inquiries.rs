//! Requests for the reports of other members, which travel over the links.

use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use polyarch_protocol::call::CallBody;
use tokio::sync::{mpsc, oneshot};

use super::call_router::CallRouter;

/// Further inquiries are dropped, and their senders time out.
const QUEUED_MAX: usize = 64;
const REQUEST_BYTES_MAX: usize = 256;

/// Its sender, its number and its frame.
pub(crate) type Inquiry = (u32, u64, Bytes);

#[derive(Default)]
pub(crate) struct Inquiries {
    sent: Mutex<HashMap<(u32, u64), oneshot::Sender<Bytes>>>,
    received: OnceLock<mpsc::Sender<Inquiry>>,
}

impl Inquiries {
    /// The inquiries of other members.
    pub(crate) fn listen(&self) -> mpsc::Receiver<Inquiry> {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        assert!(self.received.set(sender).is_ok(), "one task answers inquiries");
        receiver
    }

    pub(super) fn receive(&self, from: u32, number: u64, frame: &Bytes) -> bool {
        frame.len() <= REQUEST_BYTES_MAX
            && self.received.get().is_some_and(|queue| queue.try_send((from, number, frame.clone())).is_ok())
    }

    pub(super) fn complete(&self, from: u32, number: u64, frame: &Bytes) -> bool {
        self.sent.lock().remove(&(from, number)).is_some_and(|caller| caller.send(frame.clone()).is_ok())
    }
}

impl CallRouter {
    /// The response of a member, unless there is no route to it, or none arrives in time.
    pub(crate) async fn inquire(&self, member: u32, frame: Bytes, timeout: Duration) -> Option<Bytes> {
        let number = crate::random::random_u64();
        let (sender, response) = oneshot::channel();
        self.inquiries.sent.lock().retain(|_, caller| !caller.is_closed());
        self.inquiries.sent.lock().insert((member, number), sender);
        if !self.notify(member, CallBody::Inquiry(number, frame)) {
            return None;
        }
        tokio::time::timeout(timeout, response).await.ok()?.ok()
    }
}
