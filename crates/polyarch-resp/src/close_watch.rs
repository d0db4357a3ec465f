//! Notices that a client has closed its connection while a command waits for the node.
//!
//! Such a client has probably timed out and repeats the command. If the node kept trying to reach a leader, a push would be
//! doubled, and a pop would take a job that no client receives.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use polyarch_gateway::Stream;
use polyarch_node::Connector;
use tokio::io::Interest;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep};

/// The socket is checked at intervals, because it stays readable while pipelined commands wait in it.
const INTERVAL: Duration = Duration::from_millis(50);

/// A client's placement, and the number by which that knows its connection.
pub(crate) type Retries = Arc<(Connector, u64)>;

pub(crate) struct CloseWatch {
    timer: Pin<Box<Sleep>>,
}

impl CloseWatch {
    pub(crate) fn new() -> Self {
        Self { timer: Box::pin(sleep(INTERVAL)) }
    }

    /// Runs `work` to its end, because a client that has closed only its sending side still gets replies.
    ///
    /// The caller pins `work`, because the future of a command is large and each move would copy it.
    pub(crate) async fn during<T>(
        &mut self,
        stream: &Stream,
        retries: Option<Retries>,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        poll_fn(|context| {
            let progress = work.as_mut().poll(context);
            while progress.is_pending() && self.timer.as_mut().poll(context).is_ready() {
                if let Some((connector, connection)) = retries.as_deref().filter(|_| is_closed(stream, context)) {
                    connector.stop_retries(*connection);
                }
                self.timer.as_mut().reset(Instant::now() + INTERVAL);
            }
            progress
        })
        .await
    }
}

/// Whether the client has closed its side, even if some of its input is unread.
pub(crate) async fn has_closed(stream: &Stream) -> bool {
    unconstrained(poll_fn(|context| Poll::Ready(is_closed(stream, context)))).await
}

fn is_closed(stream: &Stream, context: &mut Context<'_>) -> bool {
    let readiness = pin!(stream.socket().ready(Interest::READABLE)).poll(context);
    matches!(readiness, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}
