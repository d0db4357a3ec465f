//! The queue of routed calls for one link.

use std::sync::Arc;

use polyarch_protocol::limits::wire;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Bytes of calls that may wait for a link.
const QUEUED_BYTES_MAX: usize = 2 * wire::FRAME_BYTES_MAX;
/// The least that a call counts for, which limits their number.
const CALL_BYTES_MIN: usize = 4 << 10;

/// An encoded call, and its share of the queue.
pub(crate) type QueuedCall = (Vec<u8>, OwnedSemaphorePermit);

/// The driver's end of the queue.
#[derive(Debug)]
pub(crate) struct CallQueue {
    calls: mpsc::UnboundedSender<QueuedCall>,
    free_bytes: Arc<Semaphore>,
}

impl CallQueue {
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<QueuedCall>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        (Self { calls, free_bytes: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)) }, receiver)
    }

    /// Queues a frame, or drops it if the queue is full: every caller repeats its call or has a deadline.
    pub(crate) fn push(&self, frame: Vec<u8>) {
        let bytes = frame.len().max(CALL_BYTES_MIN);
        if bytes <= wire::FRAME_BYTES_MAX
            && let Ok(share) = self.free_bytes.clone().try_acquire_many_owned(bytes as u32)
        {
            // The link may have ended.
            let _ = self.calls.send((frame, share));
        }
    }
}
