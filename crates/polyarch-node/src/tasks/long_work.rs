//! Work on large messages. A node may have one network thread, and heartbeats need it.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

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
