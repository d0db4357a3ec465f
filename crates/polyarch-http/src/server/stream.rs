//! A stream that fails if the client stops reading. hyper has no such timeout.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use polyarch_gateway::{ConnectionCount, Stream, limit_unsent};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};

use super::STALL_MAX;
use crate::call::Client;

const LINGER_MAX: Duration = Duration::from_secs(2);

pub(super) struct TimedStream {
    stream: Stream,
    client: Arc<Client>,
    /// Runs while a write is blocked.
    stall: Option<Pin<Box<Sleep>>>,
}

impl TimedStream {
    pub(super) fn new(stream: Stream, client: Arc<Client>) -> Self {
        limit_unsent(stream.socket());
        Self { stream, client, stall: None }
    }

    /// Discards input for a moment. Closing with unread input resets the connection, and the client would lose the
    /// response that explains why its request was rejected. That matters less than a slot for another client.
    pub(super) async fn close(mut self, connections: &ConnectionCount) {
        *self.client.seat.lock() = None;
        let linger = async {
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        tokio::select! {
            biased;
            _ = timeout(LINGER_MAX, linger) => {}
            () = connections.shortage() => {}
        }
    }

    /// hyper does not read during a response, but it flushes whenever its task runs.
    fn watch_input(&self, context: &mut Context<'_>) {
        let has_input = |_: &mut _| self.stream.socket().poll_peek(context, &mut ReadBuf::new(&mut [0])).is_ready();
        if let Some(sender) = self.client.on_input.lock().take_if(has_input) {
            // The events may have ended.
            let _ = sender.send(());
        }
    }

    fn timed<T>(&mut self, context: &mut Context<'_>, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.stall = None;
            return poll;
        }
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(STALL_MAX)));
        stall.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for TimedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TimedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.timed(context, poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.timed(context, poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.watch_input(context);
        let poll = Pin::new(&mut self.stream).poll_flush(context);
        self.timed(context, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_shutdown(context);
        self.timed(context, poll)
    }
}
