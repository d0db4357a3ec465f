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
    if bytes >= LONG_BYTES { wait_in_place(work) } else { work() }
}

/// Waits or works without blocking the other tasks of this thread, if the runtime can move them.
pub(crate) fn wait_in_place<T>(wait: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(wait),
        _ => wait(),
    }
}

/// Does work on the write sets that follow a position, or any position if it is `None`. The first can be large.
pub(crate) fn work_on_log<T>(log: &LogReader, from: Option<LogPosition>, work: impl FnOnce() -> T) -> T {
    let end = log.durable_end();
    let from = from.unwrap_or(LogPosition { segment: 1, offset: 0 });
    let unread = if from.segment == end.segment { end.offset.saturating_sub(from.offset) as usize } else { usize::MAX };
    work_on(unread, work)
}
