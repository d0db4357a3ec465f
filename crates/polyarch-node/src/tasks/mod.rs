//! Boxed futures, and work that must not occupy a thread of the runtime.

pub(crate) mod boxed;
pub(crate) mod long_work;

use polyarch_model::api::Refusal;
use tokio::task::spawn_blocking;

/// Runs work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    spawn_blocking(work).await.unwrap_or_else(|error| {
        if error.is_cancelled() { Err(Refusal::Stopping) } else { Err(Refusal::Unreadable(error.to_string())) }
    })
}
