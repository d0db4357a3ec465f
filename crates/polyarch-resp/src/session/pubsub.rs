//! The subscriptions of a connection, the messages that it receives, and `PUBSUB`.

use bytes::Bytes;
use polyarch_model::replication::pubsub::SubscriptionKind::{self, Channel, Pattern, Shard};
use polyarch_model::replication::pubsub::SubscriptionQuery;
use polyarch_node::{ReceivedMessage, Subscriber};
use polyarch_redis::{Arguments, ChannelMessage, ErrorReply, Flag, Value, echoed};

use super::Session;
use crate::errors::{NO_AUTH, refused};
use crate::failover::Need;
use crate::table::{Control, Handler, PubSub, Spec};

/// Messages stay with the node, where subscribers share their memory, while this much output is unsent.
pub(crate) const MESSAGE_OUTPUT_BYTES: usize = 64 << 10;

const TOO_SLOW: ErrorReply = ErrorReply::fixed("ERR too many messages are unread, so this connection is closed");

impl Session<'_> {
    /// Whether only pub/sub commands can run, because a RESP2 client cannot distinguish other replies from messages.
    pub(super) fn only_subscribes(&self) -> bool {
        !self.client.is_resp3 && self.subscriber.as_ref().is_some_and(|subscriber| subscriber.memory_bytes() > 0)
    }

    /// The reply of such a connection, unless the command runs as usual.
    pub(super) fn reply_of_subscriber(spec: &Spec, request: &[Bytes]) -> Option<Result<Value, ErrorReply>> {
        match spec.handler {
            Handler::Control(Control::Quit | Control::Reset) => None,
            Handler::Control(Control::PubSub(command)) if command != PubSub::Count => None,
            _ if spec.name == "ping" => (request.len() <= 2).then(|| {
                Ok(Value::Array(vec![Value::bulk("pong"), Value::Bulk(request.get(1).cloned().unwrap_or_default())]))
            }),
            _ => Some(Err(ErrorReply::new(format_args!(
                "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                spec.name
            )))),
        }
    }

    /// Publishes without a request to the node, if all earlier commands have their replies.
    pub(super) fn try_publish(&self, arguments: Arguments<'_>) -> Option<Value> {
        let node = self.node().ok().filter(|_| self.replies.is_idle())?;
        let receivers = node.try_publish(ChannelMessage::of(arguments).ok()?, self.replies.last_write)?;
        Some(Value::Integer(receivers as i64))
    }

    /// Raises the alarm if a command publishes a message that is beyond a limit. The command returns the error itself.
    pub(super) fn report_large_message(&self, spec: &Spec, request: &[Bytes]) {
        if let Handler::Data(data, _) = spec.handler
            && data.flags.contains(&Flag::Publishes)
            && let Err(error) = ChannelMessage::of(Arguments::new(spec.name, request))
        {
            self.report_large_request(request, &error.to_string());
        }
    }

    /// The size of the messages that have not reached the output.
    pub(crate) fn unread_message_bytes(&self) -> usize {
        self.subscriber.as_ref().map_or(0, |subscriber| subscriber.unread_bytes())
    }

    /// Moves messages to the output until that has `output_bytes_max`. An error ends the connection.
    pub(crate) fn receive_messages(&mut self, output_bytes_max: usize) -> Result<(), ErrorReply> {
        let Some(subscriber) = self.subscriber.as_ref().filter(|_| self.replies.is_idle()) else { return Ok(()) };
        for _ in 0..subscriber.unread().ok_or(TOO_SLOW)? {
            if self.replies.output.len() >= output_bytes_max {
                break;
            }
            if let Some(received) = self.node()?.take_message(subscriber).map_err(refused)? {
                self.replies.push_out_of_band(&message_of(received), self.client.is_resp3);
            }
        }
        Ok(())
    }

    pub(super) async fn answer_pubsub(&mut self, command: PubSub, arguments: Arguments<'_>) -> Result<(), ErrorReply> {
        for value in self.pubsub(command, arguments).await? {
            if command == PubSub::Count {
                self.reply(Ok(value));
            } else {
                self.monitor().finish(&value);
                self.replies.push_out_of_band(&value, self.client.is_resp3);
            }
        }
        Ok(())
    }

    /// Runs a command when all earlier ones have their replies. Returns one reply for each subscription that it names.
    pub(super) async fn pubsub(&mut self, command: PubSub, arguments: Arguments<'_>) -> Result<Vec<Value>, ErrorReply> {
        let counts = match command {
            PubSub::Count => return Ok(vec![self.count_subscribers(arguments).await?]),
            PubSub::Subscribe(Channel) if self.are_sentinel_events(&arguments.all[1..]) => {
                self.await_failover(&arguments.all[1..])
            }
            PubSub::Subscribe(kind) => self.subscribe(kind, &arguments.all[1..])?,
            PubSub::Unsubscribe(kind) => self.unsubscribe(kind, &arguments.all[1..]),
        };
        if let Some(subscriber) = &self.subscriber {
            self.replies.monitor.set_subscriptions([Channel, Pattern, Shard].map(|kind| subscriber.names(kind).len()));
        }
        let confirmation = |(name, count): (Option<Bytes>, usize)| {
            Value::Array(vec![Value::Bulk(arguments.name.into()), name.into(), Value::Integer(count as i64)])
        };
        Ok(counts.into_iter().map(confirmation).collect())
    }

    fn are_sentinel_events(&self, names: &[Bytes]) -> bool {
        self.client.uses_sentinel && names.iter().all(|name| matches!(name.first(), Some(b'+' | b'-')))
    }

    /// Confirms subscriptions such as `+switch-master` without making them. A publisher could otherwise send the
    /// client, and its credentials, to any address.
    fn await_failover(&self, names: &[Bytes]) -> Vec<(Option<Bytes>, usize)> {
        let connector = self.client.connector.clone();
        let reachable = connector.reachable_members();
        self.need.send_replace(Need::Members { connector, reachable, declined: self.client.declined });
        names.iter().cloned().map(Some).zip(1..).collect()
    }

    fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[Bytes],
    ) -> Result<Vec<(Option<Bytes>, usize)>, ErrorReply> {
        names.iter().try_for_each(|name| ChannelMessage::check_channel(name))?;
        let (_, node) = self.login.as_ref().ok_or(NO_AUTH)?;
        let subscriber = match &mut self.subscriber {
            Some(subscriber) => subscriber,
            none => none.insert(node.subscriber().map_err(refused)?),
        };
        let others = count(subscriber, kind) - subscriber.names(kind).len();
        let counts = node.subscribe(subscriber, kind, names).map_err(refused)?;
        Ok(names.iter().zip(counts).map(|(name, count)| (Some(name.clone()), others + count)).collect())
    }

    fn unsubscribe(&mut self, kind: SubscriptionKind, names: &[Bytes]) -> Vec<(Option<Bytes>, usize)> {
        let mut names: Vec<Option<Bytes>> = match &self.subscriber {
            Some(subscriber) if names.is_empty() => subscriber.names(kind).iter().cloned().map(Some).collect(),
            _ => names.iter().cloned().map(Some).collect(),
        };
        if names.is_empty() {
            names.push(None);
        }
        let remove = |name: Option<Bytes>| {
            let Some(subscriber) = &mut self.subscriber else { return (name, 0) };
            if let Some(name) = &name {
                subscriber.unsubscribe(kind, name);
            }
            (name, count(subscriber, kind))
        };
        let counts = names.into_iter().map(remove).collect();
        // No message may follow the confirmation. One that the client may no longer read is skipped.
        for _ in 0..self.subscriber.as_ref().and_then(Subscriber::unread).unwrap_or(0) {
            if self.receive_messages(usize::MAX).is_ok() {
                break;
            }
        }
        counts
    }

    async fn count_subscribers(&self, arguments: Arguments<'_>) -> Result<Value, ErrorReply> {
        let subcommand = arguments.keyword(1);
        let kind = if subcommand.starts_with("shard") { Shard } else { Channel };
        let node = self.node()?;
        let all = Bytes::from("*");
        match (subcommand.as_str(), &arguments.all[2..]) {
            ("channels" | "shardchannels", pattern @ ([] | [_])) => {
                let query = SubscriptionQuery::matching(kind, pattern.first().cloned().unwrap_or(all));
                Ok(Value::Array(
                    node.count_subscribers(query).await.map_err(refused)?.into_keys().map(Value::Bulk).collect(),
                ))
            }
            ("numsub" | "shardnumsub", names) => {
                let counts =
                    node.count_subscribers(SubscriptionQuery::named(kind, names.to_vec())).await.map_err(refused)?;
                let pair = |name: &Bytes| {
                    [Value::Bulk(name.clone()), Value::Integer(counts.get(name).map_or(0, |count| *count as i64))]
                };
                Ok(Value::Array(names.iter().flat_map(pair).collect()))
            }
            ("numpat", []) => {
                let patterns =
                    node.count_subscribers(SubscriptionQuery::matching(Pattern, all)).await.map_err(refused)?;
                Ok(Value::Integer(patterns.len() as i64))
            }
            ("channels" | "shardchannels" | "numpat", _) => Err(ErrorReply::arity(&format!("pubsub|{subcommand}"))),
            _ => Err(ErrorReply::new(format_args!(
                "unknown subcommand '{}'. Polyarch supports CHANNELS, NUMPAT, NUMSUB, SHARDCHANNELS and SHARDNUMSUB",
                echoed(&arguments.all[1])
            ))),
        }
    }
}

/// The number in a confirmation. Sharded channels are counted apart from the others.
fn count(subscriber: &Subscriber, kind: SubscriptionKind) -> usize {
    if kind == Shard {
        subscriber.names(Shard).len()
    } else {
        subscriber.names(Channel).len() + subscriber.names(Pattern).len()
    }
}

fn message_of(ReceivedMessage { pattern, message, .. }: ReceivedMessage) -> Value {
    let kind = match &pattern {
        Some(_) => "pmessage",
        None if message.is_sharded => "smessage",
        None => "message",
    };
    let items = [Some(Bytes::from(kind)), pattern, Some(message.channel), Some(message.payload)];
    Value::Array(items.into_iter().flatten().map(Value::Bulk).collect())
}
