//! Subscriptions to Sentinel's events, `+sdown` and `+switch-master`.
//!
//! They are apart from pub/sub, where a publisher could send a client, and its credentials, to any address.

use std::collections::BTreeSet;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use polyarch_model::replication::pubsub::SubscriptionKind;
use polyarch_redis::{Arguments, ErrorReply, Value, matches};
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::server::Client;
use super::{Next, Session};
use crate::failover::{Master, Service};
use crate::table::{Control, Handler, PubSub, Spec};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const SUBSCRIPTIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;
/// The pattern that identifies node-redis's subscription on the data port, because that connection looks up no master.
const NODE_REDIS_PATTERN: &[u8] = b"[-+]sdown";

pub(super) struct SentinelEvents {
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
    /// The master of each service, as far as the client knows.
    masters: [Option<Master>; 2],
    checks: Interval,
}

impl SentinelEvents {
    fn new(client: &Client) -> Self {
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { channels: BTreeSet::new(), patterns: BTreeSet::new(), masters: masters(client), checks }
    }

    /// Ready when a master has changed.
    pub(super) fn poll(&mut self, client: &Client, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.checks.poll_tick(context));
            if self.masters != masters(client) {
                return Poll::Ready(());
            }
        }
    }

    fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    fn names(&mut self, kind: SubscriptionKind) -> &mut BTreeSet<Bytes> {
        if kind == SubscriptionKind::Pattern { &mut self.patterns } else { &mut self.channels }
    }

    /// Returns each name with the number of subscriptions after it.
    fn subscribe(
        &mut self,
        kind: SubscriptionKind,
        names: &[Bytes],
    ) -> Result<Vec<(Option<Bytes>, usize)>, ErrorReply> {
        let added = names.iter().filter(|name| !self.names(kind).contains(*name)).count();
        if self.count() + added > SUBSCRIPTIONS_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(ErrorReply::new(format_args!(
                "a connection can have {SUBSCRIPTIONS_MAX} subscriptions to Sentinel's events, of {NAME_BYTES_MAX} bytes each"
            )));
        }
        let add = |name: &Bytes| {
            // A slice would keep the whole input buffer.
            self.names(kind).insert(Bytes::copy_from_slice(name));
            (Some(name.clone()), self.count())
        };
        Ok(names.iter().map(add).collect())
    }

    fn unsubscribe(&mut self, kind: SubscriptionKind, names: &[Bytes]) -> Vec<(Option<Bytes>, usize)> {
        let names = if names.is_empty() { self.names(kind).iter().cloned().collect() } else { names.to_vec() };
        if names.is_empty() {
            return vec![(None, self.count())];
        }
        let remove = |name: Bytes| {
            self.names(kind).remove(&name);
            (Some(name), self.count())
        };
        names.into_iter().map(remove).collect()
    }

    /// The messages for the changes since the last call.
    fn take_messages(&mut self, client: &Client) -> Vec<Value> {
        let previous = std::mem::replace(&mut self.masters, masters(client));
        let mut messages = Vec::new();
        for ((service, old), new) in Service::ALL.into_iter().zip(&previous).zip(&self.masters) {
            if old == new {
                continue;
            }
            let name = service.name();
            if let Some(old) = old {
                messages.extend(self.messages("+sdown", &format!("master {name} {} {}", old.host, old.port)));
            }
            if let Some(new) = new {
                let old = old.as_ref().unwrap_or(new);
                let addresses = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
                messages.extend(self.messages("+switch-master", &addresses));
            }
        }
        messages
    }

    fn messages(&self, channel: &str, payload: &str) -> Vec<Value> {
        let mut messages = Vec::new();
        if self.channels.contains(channel.as_bytes()) {
            messages.push(Value::Array(["message", channel, payload].map(Value::bulk).into()));
        }
        for pattern in self.patterns.iter().filter(|pattern| matches(pattern, channel.as_bytes())) {
            let pattern = Value::Bulk(pattern.clone());
            messages.push(Value::Array(vec![
                Value::bulk("pmessage"),
                pattern,
                Value::bulk(channel),
                Value::bulk(payload),
            ]));
        }
        messages
    }
}

impl Session<'_> {
    /// The command of a request that changes the subscriptions to Sentinel's events.
    pub(super) fn sentinel_subscription(&self, spec: &Spec, request: &[Bytes]) -> Option<PubSub> {
        let Handler::Control(Control::PubSub(command)) = spec.handler else { return None };
        let is_node_redis = command == PubSub::Subscribe(SubscriptionKind::Pattern)
            && self.subscriber.is_none()
            && request.iter().any(|argument| argument == NODE_REDIS_PATTERN);
        let follows_events = is_node_redis || self.sentinel_events.is_some() || self.client.sentinel_port().is_some();
        (follows_events && command != PubSub::Count && self.queue.is_none()).then_some(command)
    }

    pub(super) async fn change_sentinel_subscription(
        &mut self,
        command: PubSub,
        arguments: Arguments<'_>,
    ) -> Result<Next, ErrorReply> {
        self.collect_replies().await;
        let events = self.sentinel_events.get_or_insert_with(|| Box::new(SentinelEvents::new(&self.client)));
        let counts = match command {
            PubSub::Subscribe(kind) => events.subscribe(kind, &arguments.all[1..]),
            PubSub::Unsubscribe(kind) => Ok(events.unsubscribe(kind, &arguments.all[1..])),
            PubSub::Count => unreachable!("it changes no subscription"),
        };
        self.sentinel_events.take_if(|events| events.count() == 0);
        for (name, count) in counts? {
            let confirmation =
                Value::Array(vec![Value::bulk(arguments.name), name.into(), Value::Integer(count as i64)]);
            self.monitor().finish(&confirmation);
            self.replies.push_out_of_band(&confirmation, self.client.is_resp3);
        }
        Ok(Next::Continue)
    }

    /// Whether only pub/sub commands can run, as for other RESP2 subscribers.
    pub(super) fn only_follows_sentinel_events(&self) -> bool {
        self.sentinel_events.is_some() && !self.client.is_resp3
    }

    /// Adds the messages for any change of a master to the output.
    pub(crate) fn receive_sentinel_events(&mut self) {
        let Some(events) = self.sentinel_events.as_mut().filter(|_| self.replies.is_idle()) else { return };
        for message in events.take_messages(&self.client) {
            self.replies.push_out_of_band(&message, self.client.is_resp3);
        }
    }
}

fn masters(client: &Client) -> [Option<Master>; 2] {
    Service::ALL.map(|service| service.master(client))
}
