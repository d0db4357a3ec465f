//! Work on large messages. A node may have one network thread, and heartbeats need it.

use polyarch_protocol::LogPosition;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use crate::LogReader;

/// From this size on, work on a message is long.
const LONG_BYTES: usize = 4 << 20;

/// Does work on `bytes` bytes. If that takes long, another thread runs the other tasks meanwhile.
#[doc(hidden)]
pub fn work_on<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let can_block =
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if bytes >= LONG_BYTES && can_block() { block_in_place(work) } else { work() }
}

/// Does work on the write sets that follow a position, or any position if it is `None`. The first can be large.
pub(crate) fn work_on_log<T>(log: &LogReader, from: Option<LogPosition>, work: impl FnOnce() -> T) -> T {
    let end = log.durable_end();
    let from = from.unwrap_or(LogPosition { segment: 1, offset: 0 });
    let unread = if from.segment == end.segment { end.offset.saturating_sub(from.offset) as usize } else { usize::MAX };
    work_on(unread, work)
}
