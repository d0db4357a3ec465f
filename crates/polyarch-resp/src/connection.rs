//! The input and output of one connection, with its limits on memory and time.
//!
//! The connection keeps reading while replies are unsent, because many clients send a whole pipeline before they read.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use polyarch_gateway::Stream;
use polyarch_redis::ErrorReply;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::{sleep, timeout};

use crate::Gateway;
use crate::close_watch::{CloseWatch, has_closed};
use crate::failover::until_unmet;
use crate::memory::Reservation;
use crate::parser::{Parser, ProtocolError};
use crate::session::server::Client;
use crate::session::{MESSAGE_OUTPUT_BYTES, Next, Session, Wait};

/// The least free space for a read, and the most that is read at a time.
const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 64 << 10;
/// No further command runs while this many bytes of replies are unsent.
const OUTPUT_BYTES_MAX: usize = 32 << 20;
/// Up to this many bytes of the messages that were published before a command precede its reply.
const PRECEDING_MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The most input that waits behind unsent replies or behind a blocked command.
const INPUT_BYTES_MAX: usize = 64 << 20;
/// How long a client that has sent so much can leave its replies unread. It is probably waiting to send more.
const FULL_STALL_MAX: Duration = Duration::from_secs(2);
/// How long a client can stall within a request, with replies unread, or before it authenticates.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How long a `WAIT` continues after the end of the input. The client may have closed only its side, or be gone.
const CLOSED_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long input is discarded before a close. Unread input would reset the connection and lose the last reply.
const LINGER: Duration = Duration::from_millis(500);

struct Connection<'a> {
    stream: Stream,
    input: BytesMut,
    parser: Parser,
    session: Session<'a>,
    close_watch: CloseWatch,
    memory: Reservation<'a>,
    /// Whether the client has closed its side.
    is_input_closed: bool,
    /// Whether the buffers have grown, and are to be freed when they are empty.
    has_grown: bool,
}

pub(crate) async fn serve(gateway: Arc<Gateway>, accepted: polyarch_gateway::Connection) {
    let client = Client::new(gateway.clone(), accepted.peer, accepted.local, accepted.stream.server_name());
    let mut connection = Connection {
        stream: accepted.stream,
        input: BytesMut::new(),
        parser: Parser::default(),
        session: Session::new(&gateway, client, accepted.principal),
        close_watch: CloseWatch::new(),
        memory: gateway.memory.reservation(),
        is_input_closed: false,
        has_grown: false,
    };
    let failover = until_unmet(connection.session.need());
    let result = tokio::select! {
        biased;
        result = connection.run(&gateway) => result,
        () = failover => Err(io::Error::other("its Sentinel client should look for another node")),
    };
    if let Err(error) = result {
        tracing::debug!(peer = %accepted.peer, %error, "closed a Redis connection");
    }
}

impl Connection<'_> {
    async fn run(&mut self, gateway: &Gateway) -> io::Result<()> {
        let mut shutdown = pin!(gateway.shutdown.wait());
        loop {
            // A stream of messages keeps this loop busy.
            consume_budget().await;
            if self.session.is_blocked() {
                Box::pin(self.resume()).await?;
            }
            let next = self.execute_input().await;
            self.close_watch.during(&self.stream, self.session.retries(), pin!(self.session.collect_replies())).await;
            if self.session.is_undecided() || self.session.is_orphaned() {
                return self.close().await;
            }
            self.session.receive_sentinel_events();
            gateway.memory.await_turn(self.session.unread_message_bytes()).await;
            let next = next.and_then(|next| self.session.receive_messages(MESSAGE_OUTPUT_BYTES).map(|()| next));
            match next.and_then(|next| self.account().map(|()| next)) {
                Ok(Next::Continue) if self.is_input_closed && (self.session.is_blocked() || !self.is_output_full()) => {
                    return self.close().await;
                }
                Ok(Next::Continue) if self.input.len() >= INPUT_BYTES_MAX => {
                    if self.session.is_blocked()
                        || timeout(FULL_STALL_MAX, self.transfer()).await.ok().transpose()?.is_none()
                    {
                        return self.reject_pipeline().await;
                    }
                }
                Ok(Next::Continue) => tokio::select! {
                    biased;
                    result = self.transfer() => result?,
                    () = &mut shutdown => return self.close().await,
                },
                Ok(Next::Wait(wait)) => Box::pin(self.wait(wait)).await?,
                Ok(Next::Close) => return self.close().await,
                Err(error) => {
                    // A client that does not read must not keep its memory.
                    if self.session.output().len() > 2 * OUTPUT_BYTES_MAX {
                        return Err(io::Error::other(error));
                    }
                    self.session.reply(Err(error));
                    return timeout(2 * LINGER, self.close()).await?;
                }
            }
        }
    }

    /// Continues a blocked command, unless its client is gone. That shows only behind all of the client's input.
    async fn resume(&mut self) -> io::Result<()> {
        if self.may_receive()
            && unconstrained(poll_fn(|context| Poll::Ready(self.poll_receive(context)))).await?.is_pending()
        {
            self.close_watch.during(&self.stream, self.session.retries(), pin!(self.session.resume())).await;
        }
        Ok(())
    }

    async fn reject_pipeline(&mut self) -> io::Result<()> {
        self.session.reply(Err(ErrorReply::new(format_args!(
            "{INPUT_BYTES_MAX} bytes of commands are waiting, so they are discarded and this connection is closed. \
             Read replies before sending more"
        ))));
        self.close().await
    }

    /// Starts the commands that have arrived. An error ends the connection.
    async fn execute_input(&mut self) -> Result<Next, ErrorReply> {
        while !self.is_output_full() && !self.session.is_blocked() && !self.session.is_undecided() {
            let request = self.parser.parse(&mut self.input, self.session.limits());
            if let Err(error @ (ProtocolError::Count(_) | ProtocolError::Length(_))) = &request {
                self.session.report_large_request(self.parser.arguments(), &error.to_string());
            }
            let code = if self.session.has_logged_in() { "ERR" } else { "NOAUTH Authentication required." };
            let Some(request) =
                request.map_err(|error| ErrorReply::with_code(code, format_args!("Protocol error: {error}")))?
            else {
                break;
            };
            // A node that was paused finds the pops of clients that have moved on. No client would receive those jobs.
            if self.session.blocks_sentinel_client(&request) && has_closed(&self.stream).await {
                return Ok(Next::Close);
            }
            self.session.receive_messages(PRECEDING_MESSAGE_BYTES_MAX)?;
            let retries = self.session.retries();
            let next = self.close_watch.during(&self.stream, retries, pin!(self.session.execute(request))).await;
            match next {
                Next::Continue => self.account()?,
                next => return Ok(next),
            }
        }
        Ok(Next::Continue)
    }

    fn is_output_full(&mut self) -> bool {
        self.session.output().len() >= if self.session.has_logged_in() { OUTPUT_BYTES_MAX } else { READ_BYTES_MIN }
    }

    fn may_receive(&mut self) -> bool {
        !self.is_input_closed
            && self.input.len() < INPUT_BYTES_MAX
            && (self.session.has_logged_in() || !self.is_output_full())
    }

    fn account(&mut self) -> Result<(), ErrorReply> {
        let bytes = self.input.len() + self.parser.memory_bytes() + self.session.memory_bytes();
        self.has_grown |= self.input.len() + self.session.output().len() > READ_BYTES_MAX;
        if self.memory.resize(bytes) && !self.session.output().has_overdrawn() {
            return Ok(());
        }
        Err(ErrorReply::fixed("OOM the buffers of all Redis connections are full, so this connection is closed"))
    }

    /// Sends replies and receives input, until there may be commands to run, messages to send or memory to release.
    async fn transfer(&mut self) -> io::Result<()> {
        let was_full = self.is_output_full();
        let is_sent = poll_fn(|context| Poll::Ready(self.poll_send(context))).await?.is_ready();
        if is_sent && self.has_grown && self.input.len() <= READ_BYTES_MIN {
            (self.input, self.has_grown) = (self.input[..].into(), false);
            self.session.output().shrink();
            return Ok(());
        }
        if was_full && !self.is_output_full() {
            return Ok(());
        }
        let is_within_request =
            !self.session.is_blocked() && (!self.input.is_empty() || self.parser.memory_bytes() > 0);
        let is_idle = is_sent && !is_within_request && self.session.has_logged_in();
        let unsent = self.session.output().len();
        let progress = poll_fn(|context| match !is_sent && self.poll_send(context)?.is_ready() {
            is_done if is_done || self.session.output().len() < unsent => Poll::Ready(Ok(())),
            _ if self.may_receive() && self.poll_receive(context)?.is_ready() => Poll::Ready(Ok(())),
            _ => self.session.poll_event(context).map(Ok),
        });
        if is_idle { progress.await } else { timeout(STALL_MAX, progress).await? }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let unsent = self.session.output().len();
        let written = pin!(self.stream.write_all_buf(self.session.output())).poll(context);
        let sent = unsent - self.session.output().len();
        self.session.monitor().note_sent(sent);
        ready!(written)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.reserve(READ_BYTES_MIN);
        let mut space = (&mut self.input).limit(READ_BYTES_MAX);
        let received = ready!(pin!(self.stream.read_buf(&mut space)).poll(context))?;
        self.session.monitor().note_received(received);
        self.is_input_closed = received == 0;
        Poll::Ready(Ok(()))
    }

    async fn wait(&mut self, wait: Wait) -> io::Result<()> {
        self.session.monitor().set_blocked(true);
        let mut waiting = pin!(wait.run());
        let mut abandonment = None;
        let result = poll_fn(|context| {
            let _ = self.poll_send(context)?;
            while !self.is_input_closed && self.input.len() < READ_BYTES_MAX && self.poll_receive(context)?.is_ready() {
            }
            match waiting.as_mut().poll(context) {
                Poll::Pending if self.is_input_closed => {
                    let timer = abandonment.get_or_insert_with(|| Box::pin(sleep(CLOSED_WAIT_MAX)));
                    timer.as_mut().poll(context).map(|()| Err(io::Error::from(io::ErrorKind::UnexpectedEof)))
                }
                result => result.map(Ok),
            }
        });
        let result = result.await?;
        self.session.monitor().set_blocked(false);
        self.session.reply(result);
        Ok(())
    }

    async fn close(&mut self) -> io::Result<()> {
        (self.input, self.parser) = Default::default();
        self.session.stop_listening();
        self.memory.resize(self.session.memory_bytes());
        let send = poll_fn(|context| {
            let sent = self.poll_send(context)?;
            // The client may read nothing until it has sent its whole pipeline.
            while sent.is_pending() && !self.is_input_closed && self.poll_receive(context)?.is_ready() {
                self.input.clear();
            }
            sent.map(io::Result::Ok)
        });
        timeout(STALL_MAX, send).await??;
        let linger = async {
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        timeout(LINGER, linger).await?.map(drop)
    }
}
