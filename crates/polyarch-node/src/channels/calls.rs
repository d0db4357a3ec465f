//! The queue of routed calls for one link.

use std::sync::Arc;

use polyarch_protocol::call::Call;
use polyarch_protocol::limits::wire;
use polyarch_protocol::peer::PeerMessage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::link::Control;

/// Bytes of calls that may wait for a link.
const QUEUED_BYTES_MAX: usize = 2 * wire::FRAME_BYTES_MAX;
/// The least that a call counts for, which limits their number.
const CALL_BYTES_MIN: usize = 4 << 10;
/// The most that a call counts for, so that large calls leave space for others.
const CALL_BYTES_MAX: usize = QUEUED_BYTES_MAX / 5;

/// An encoded call, and its share of the queue.
pub(crate) type QueuedCall = (Vec<u8>, OwnedSemaphorePermit);

/// The sending end of the queue.
#[derive(Debug, Clone)]
pub(crate) struct CallQueue {
    calls: mpsc::UnboundedSender<QueuedCall>,
    free_bytes: Arc<Semaphore>,
    /// The link's control queue, for urgent calls.
    control: mpsc::Sender<Control>,
}

impl CallQueue {
    pub(crate) fn new(control: mpsc::Sender<Control>) -> (Self, mpsc::UnboundedReceiver<QueuedCall>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        (Self { calls, free_bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)), control }, receiver)
    }

    /// Whether the link has not ended.
    pub(crate) fn is_open(&self) -> bool {
        !self.calls.is_closed()
    }

    pub(crate) fn send(&self, call: Box<Call>) {
        // Calls may use half of the control queue, because the link is closed when that is full.
        let is_urgent = call.is_urgent() && self.control.capacity() > self.control.max_capacity() / 2;
        let message = PeerMessage::Call(call);
        if is_urgent {
            // The link may have ended.
            let _ = self.control.try_send(Control::Message(message));
        } else {
            self.push(message.encode());
        }
    }

    /// Queues a frame, or drops it if the queue is full: every caller repeats its call or has a deadline.
    fn push(&self, frame: Vec<u8>) {
        let bytes = frame.len().clamp(CALL_BYTES_MIN, CALL_BYTES_MAX);
        if frame.len() <= wire::LARGE_FRAME_BYTES_MAX
            && let Ok(share) = self.free_bytes.clone().try_acquire_many_owned(bytes as u32)
        {
            // The link may have ended.
            let _ = self.calls.send((frame, share));
        }
    }
}
