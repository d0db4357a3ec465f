//! The state of one connection, and the dispatch of its commands.

mod blocking;
mod explain;
mod flush;
pub(crate) mod info;
mod login;
mod pubsub;
mod replication;
mod replies;
pub(crate) mod sentinel;
mod sentinel_events;
pub(crate) mod server;
mod transaction;

use std::task::{Context, Poll};

use bytes::Bytes;
use polyarch_model::api::Request;
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_node::{LocalConnection, Principal, Subscriber};
use polyarch_redis::{Arguments, ErrorReply, Flag, Invocation, Value};
use tokio::sync::watch;

use crate::Gateway;
use crate::close_watch::Retries;
use crate::errors::NO_AUTH;
use crate::failover::Need;
use crate::monitor::Monitor;
use crate::output::Output;
use crate::parser::{RequestLimits, memory_bytes};
use crate::table::{Control, Databases, Handler, Spec};
use blocking::Blocked;
pub(crate) use blocking::StreamReads;
pub(crate) use pubsub::MESSAGE_OUTPUT_BYTES;
pub(crate) use replication::Wait;
use replies::{Layout, ReplyQueue};
use sentinel_events::SentinelEvents;
use server::Client;
use transaction::{Queue, Watch};

pub(crate) struct Session<'a> {
    gateway: &'a Gateway,
    client: Client,
    /// The client's identity without `AUTH`: its certificate, or the anonymous role.
    initial: Option<Principal>,
    login: Option<(Principal, LocalConnection)>,
    retries: Option<Retries>,
    /// The commands since `MULTI`.
    queue: Option<Queue>,
    watch: Watch,
    blocked: Option<Box<Blocked>>,
    subscriber: Option<Subscriber>,
    sentinel_events: Option<Box<SentinelEvents>>,
    replies: ReplyQueue,
    /// Whether the client's host had looked up the certified Sentinel service when it connected, or may have done so at
    /// another node's Sentinel port.
    can_fail_over: bool,
    need: watch::Sender<Need>,
}

/// What the connection does after a command.
pub(crate) enum Next {
    Continue,
    Close,
    /// Sends the earlier replies, then waits for other members as long as the client stays connected.
    Wait(Wait),
}

impl<'a> Session<'a> {
    pub(crate) fn new(gateway: &'a Gateway, client: Client, initial: Option<Principal>) -> Self {
        let (login, retries, queue, watch, blocked, subscriber) = Default::default();
        let replies = ReplyQueue::new(Monitor::new(&client), Output::new(gateway.memory.clone()));
        let can_fail_over = gateway.sentinel_port.is_some() || gateway.sentinel_hosts.contains(client.peer.ip());
        let mut session = Self {
            gateway,
            client,
            initial: initial.clone(),
            login,
            retries,
            queue,
            watch,
            blocked,
            subscriber,
            sentinel_events: None,
            replies,
            can_fail_over,
            need: watch::Sender::new(Need::Nothing),
        };
        session.log_in(initial);
        session.replies.monitor.publish(&session.client, None);
        session
    }

    pub(crate) fn has_logged_in(&self) -> bool {
        self.login.is_some()
    }

    /// Whether the connection must close because the outcome of a command is unknown. An error would claim that nothing
    /// happened.
    pub(crate) fn is_undecided(&self) -> bool {
        self.replies.is_undecided
    }

    /// Whether the connection must close because its placement has.
    pub(crate) fn is_orphaned(&self) -> bool {
        self.client.connector.is_closed()
    }

    /// A handle that ends the retries of this connection's commands.
    pub(crate) fn retries(&self) -> Option<Retries> {
        self.retries.clone()
    }

    /// A handle on what the connection needs of its node.
    pub(crate) fn need(&self) -> watch::Sender<Need> {
        self.need.clone()
    }

    /// Whether a request is a blocking command of a Sentinel client.
    pub(crate) fn blocks_sentinel_client(&self, request: &[Bytes]) -> bool {
        let blocks = |spec: &Spec| matches!(spec.handler, Handler::Data(data, _) if data.flags.contains(&Flag::Blocks));
        self.can_fail_over && Spec::named(&request[0]).is_some_and(blocks)
    }

    /// Records that a Sentinel client uses its selected database, and returns whether it must go to another node instead.
    /// Other commands do not count, because every connection starts in database 0.
    fn must_fail_over(&self, spec: &Spec) -> bool {
        if !self.can_fail_over {
            return false;
        }
        let uses_database = match spec.handler {
            // StackExchange.Redis sends `SENTINEL MASTERS` on its data connections too.
            Handler::Data(..) | Handler::Control(Control::Watch) => true,
            Handler::Control(Control::PubSub(_)) => !self.client.uses_sentinel,
            _ => false,
        };
        let Some(connection) = self.retries().filter(|_| uses_database) else { return false };
        let mut need = Need::Quorum { connection, database: self.client.database };
        let is_unmet = need.is_unmet();
        self.need.send_replace(need);
        is_unmet
    }

    pub(crate) fn limits(&self) -> RequestLimits {
        if self.has_logged_in() { RequestLimits::AUTHENTICATED } else { RequestLimits::UNAUTHENTICATED }
    }

    pub(crate) fn monitor(&mut self) -> &mut Monitor {
        &mut self.replies.monitor
    }

    /// The encoded replies.
    pub(crate) fn output(&mut self) -> &mut Output {
        &mut self.replies.output
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.replies.output.own_bytes()
            + self.queue.as_ref().map_or(0, Queue::memory_bytes)
            + self.blocked.as_ref().map_or(0, |blocked| blocked.memory_bytes)
            + self.subscriber.as_ref().map_or(0, Subscriber::memory_bytes)
    }

    /// Ready when [`Session::resume`], [`Session::receive_messages`] or [`Session::receive_sentinel_events`] has work.
    pub(crate) fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.sentinel_events.as_mut().is_some_and(|events| events.poll(&self.client, context).is_ready()) {
            return Poll::Ready(());
        }
        if let Some(subscriber) = &self.subscriber {
            subscriber.register(context.waker());
            if subscriber.unread().is_none_or(|unread| unread > 0 && self.replies.output.len() < MESSAGE_OUTPUT_BYTES) {
                return Poll::Ready(());
            }
        }
        self.blocked.as_mut().map_or(Poll::Pending, |blocked| blocked.poll(context).map(|_| ()))
    }

    /// Ends the subscriptions and the blocked command.
    pub(crate) fn stop_listening(&mut self) {
        self.blocked = None;
        self.subscriber = None;
        self.sentinel_events = None;
        self.monitor().set_blocked(false);
        self.monitor().set_subscriptions([0; 3]);
    }

    /// Waits until the output has the replies to all commands so far.
    pub(crate) async fn collect_replies(&mut self) {
        self.replies.collect(self.client.is_resp3, self.client.cursors()).await;
    }

    pub(crate) fn reply(&mut self, result: Result<Value, ErrorReply>) {
        self.replies.push(result.unwrap_or_else(Value::Error), self.client.is_resp3, self.client.cursors());
    }

    /// Starts a command. Writes do not wait for their replies, so that a pipeline shares one sync.
    pub(crate) async fn execute(&mut self, request: Vec<Bytes>) -> Next {
        let spec = Spec::of(&request);
        let known = spec.as_ref().ok().copied();
        self.replies.monitor.begin(known, &request, self.queue.is_some() && known.is_some_and(Queue::takes));
        if known.is_some_and(|spec| spec.name == "info") && self.has_logged_in() {
            Box::pin(self.gateway.monitoring.overview(&self.client).refresh(&self.client.connector)).await;
        }
        if let Some(spec) = known {
            self.report_large_message(spec, &request);
        }
        let result = match spec.and_then(|spec| self.admit(spec)) {
            // A web page can send HTTP to this port, with commands in the body.
            Err(_) if [&b"post"[..], b"host:"].iter().any(|word| request[0].eq_ignore_ascii_case(word)) => {
                Ok(Next::Close)
            }
            Err(error) => Err(Box::pin(self.fail_transaction(&request, error)).await),
            Ok(spec) if let Some(command) = self.sentinel_subscription(spec, &request) => {
                Box::pin(self.change_sentinel_subscription(command, Arguments::new(spec.name, &request))).await
            }
            // No error makes every library reconnect.
            Ok(spec) if self.must_fail_over(spec) => Ok(Next::Close),
            Ok(spec)
                if (self.only_subscribes() || self.only_follows_sentinel_events())
                    && let Some(result) = Self::reply_of_subscriber(spec, &request) =>
            {
                self.reply(result);
                Ok(Next::Continue)
            }
            Ok(spec) if self.queue.is_some() && Queue::takes(spec) => {
                let result = self.enqueue(spec, request);
                self.reply(result);
                // The links' tasks must not wait for a million commands.
                tokio::task::coop::consume_budget().await;
                Ok(Next::Continue)
            }
            Ok(spec) => self.run(spec, request).await,
        };
        // A data command changes no setting of its connection.
        if self.queue.is_some() || !known.is_some_and(|spec| matches!(spec.handler, Handler::Data(..))) {
            self.replies.monitor.publish(&self.client, self.queue.as_ref().map(Queue::len));
        }
        if self.replies.is_full() {
            self.collect_replies().await;
        }
        result.unwrap_or_else(|error| {
            self.reply(Err(error));
            Next::Continue
        })
    }

    async fn run(&mut self, spec: &Spec, request: Vec<Bytes>) -> Result<Next, ErrorReply> {
        let arguments = Arguments::new(spec.name, &request);
        match spec.handler {
            Handler::Data(data, _)
                if data.flags.contains(&Flag::Publishes)
                    && let Some(receivers) = self.try_publish(arguments) =>
            {
                self.reply(Ok(receivers));
                // The tasks of subscribers and links must keep up with a long pipeline.
                tokio::task::coop::consume_budget().await;
            }
            Handler::Data(data, databases) => {
                let request_bytes = memory_bytes(&request);
                let invocation = databases.invoke(data, request)?;
                if invocation.has(Flag::Blocks) {
                    return Box::pin(self.block(invocation, request_bytes)).await.map(|()| Next::Continue);
                }
                if databases == Databases::All {
                    return Box::pin(self.flush_all(invocation)).await.map(|()| Next::Continue);
                }
                let mut invocations = Vec::with_capacity(1);
                self.append_to(&mut invocations, invocation, databases)?;
                self.send(Commands::of(Mode::Single, invocations), Layout::Single).await?;
            }
            Handler::Local(run) => {
                let result = run(&mut self.client, arguments);
                self.reply(result);
            }
            // Boxed, so that the future of every other command stays small.
            Handler::Control(control) => return Box::pin(self.control(control, arguments)).await,
        }
        Ok(Next::Continue)
    }

    /// Appends a data command to a request. Its reply is that of the last invocation that was appended.
    fn append_to(
        &self,
        request: &mut Vec<(DatabaseId, Invocation)>,
        mut invocation: Invocation,
        databases: Databases,
    ) -> Result<(), ErrorReply> {
        if let Some(cursor) = invocation.cursor()
            && let Some(position) = self.client.cursors().position(cursor)?
        {
            invocation.set_position(position);
        }
        match databases {
            Databases::Selected => request.push((self.client.database, invocation)),
            Databases::All => request.extend(DatabaseId::all().map(|database| (database, invocation.clone()))),
        }
        Ok(())
    }

    async fn control(&mut self, control: Control, arguments: Arguments<'_>) -> Result<Next, ErrorReply> {
        if !matches!(control, Control::Multi | Control::Exec) {
            self.collect_replies().await;
        }
        let result = match control {
            Control::Exec => return self.exec().await.map(|()| Next::Continue),
            Control::Wait => return self.wait(arguments).map(Next::Wait),
            Control::PubSub(command) => return self.answer_pubsub(command, arguments).await.map(|()| Next::Continue),
            Control::Quit => Ok(Value::OK),
            Control::Auth => self.auth(arguments).await,
            Control::Hello => self.hello(arguments).await,
            Control::Reset => Ok(self.reset().await),
            Control::Multi => self.multi(),
            Control::Discard => self.discard().await,
            Control::Watch => self.watch(arguments).await,
            Control::Unwatch => Ok(self.unwatch().await),
            Control::Token => self.token().await,
            Control::After => self.after(arguments).await,
            Control::Explain => self.explain(arguments).await,
        };
        self.reply(result);
        Ok(if control == Control::Quit { Next::Close } else { Next::Continue })
    }

    async fn send(&mut self, request: Commands, layout: Layout) -> Result<(), ErrorReply> {
        let values_max = request.returned_values_max();
        let mut request = Request::Redis(request);
        if self.replies.is_idle()
            && let Some(result) = self.node()?.try_read(&mut request)
        {
            let value = self.replies.value_of(result, layout);
            self.reply(Ok(value));
            return Ok(());
        }
        // The pipeline's task and the links' tasks must not wait for a long pipeline of commands.
        tokio::task::coop::consume_budget().await;
        let response = match self.node()?.try_send(request) {
            Ok(response) => response,
            Err(request) => Box::pin(self.node()?.send(*request)).await,
        };
        self.replies.push_sent(response, layout, values_max);
        Ok(())
    }

    fn node(&self) -> Result<&LocalConnection, ErrorReply> {
        self.login.as_ref().map(|(_, node)| node).ok_or(NO_AUTH)
    }
}
