//! The queue of routed calls for one link.

use std::sync::Arc;

use polyarch_model::limits::wire;
use polyarch_protocol::call::Call;
use polyarch_protocol::peer::PeerMessage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::link::Control;

/// Bytes of calls that may wait for a link.
const QUEUED_BYTES_MAX: usize = 2 * wire::FRAME_BYTES_MAX;
/// The least that a call counts for, which limits their number.
const CALL_BYTES_MIN: usize = 4 << 10;
/// Longer calls have a budget of their own, so that they never displace Raft's messages.
const SMALL_BYTES_MAX: usize = 512 << 10;
/// That budget. No call counts for more than half of it.
const LARGE_QUEUED_BYTES_MAX: usize = 512 << 20;

/// An encoded call, and its share of the queue.
pub(crate) type QueuedCall = (Vec<u8>, OwnedSemaphorePermit);

/// The sending end of the queue.
#[derive(Debug, Clone)]
pub(crate) struct CallQueue {
    calls: mpsc::UnboundedSender<QueuedCall>,
    free_bytes: Arc<Semaphore>,
    free_large_bytes: Arc<Semaphore>,
    /// The link's control queue, for urgent calls.
    control: mpsc::Sender<Control>,
}

impl CallQueue {
    pub(crate) fn new(control: mpsc::Sender<Control>) -> (Self, mpsc::UnboundedReceiver<QueuedCall>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let free_bytes = Arc::new(Semaphore::new(QUEUED_BYTES_MAX));
        let free_large_bytes = Arc::new(Semaphore::new(LARGE_QUEUED_BYTES_MAX));
        (Self { calls, free_bytes, free_large_bytes, control }, receiver)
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
            self.send_control(message);
        } else {
            self.push(message.encode());
        }
    }

    pub(crate) fn send_control(&self, message: PeerMessage) {
        // The link may have ended.
        let _ = self.control.try_send(Control::Message(message));
    }

    /// Queues a frame, or drops it if the queue is full: every caller repeats its call or has a deadline.
    fn push(&self, frame: Vec<u8>) {
        let bytes = frame.len().clamp(CALL_BYTES_MIN, LARGE_QUEUED_BYTES_MAX / 2);
        let free = if bytes > SMALL_BYTES_MAX { &self.free_large_bytes } else { &self.free_bytes };
        if frame.len() <= wire::LARGE_FRAME_BYTES_MAX
            && let Ok(share) = free.clone().try_acquire_many_owned(bytes as u32)
        {
            // The link may have ended.
            let _ = self.calls.send((frame, share));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_large_calls_wait_and_leave_space_for_small_ones() {
        let (queue, waiting) = CallQueue::new(mpsc::channel(1).0);
        (0..40).for_each(|_| queue.push(vec![0; 16 << 20]));
        assert_eq!(waiting.len(), 32);
        queue.push(vec![0; 256 << 10]);
        assert_eq!(waiting.len(), 33);
    }
}
