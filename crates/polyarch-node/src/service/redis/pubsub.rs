//! Pub/sub for gateways. Grants treat channels as the keys of the name [`CHANNELS`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;
use polyarch_model::api::users::Access;
use polyarch_model::replication::pubsub::{NAME_BYTES_MAX, NAMES_MAX, SubscriptionKind, SubscriptionQuery};
use polyarch_redis::{Audience, CHANNELS, ChannelMessage, EventChannel};

use crate::access::permissions::Permissions;
use crate::redis::pubsub::Broker;
use crate::redis::pubsub::mailboxes::ReceivedMessage;
use crate::redis::pubsub::subscriptions::{PATTERN_BYTES_MAX, PATTERN_COMPARISONS_MAX, Subscriber};
use crate::service::local::LocalConnection;
use crate::view::availability::Availability;

impl LocalConnection {
    /// Publishes a message without waiting for unanswered requests, and returns the number of receivers at this node.
    /// Subscribers wait a while for the write `after`. Returns `None` if the command must be [sent](Self::send).
    pub fn try_publish(&self, message: ChannelMessage, after: Option<Dot>) -> Option<usize> {
        let (service, permissions) = self.direct().ok()?;
        if service.view.availability.get() != Availability::ReadWrite
            || EventChannel::parse(&message.channel).is_some()
            || !permissions.lock().current().allows(CHANNELS, &message.channel, Access::Write)
        {
            return None;
        }
        let receivers = service.redis.broker.subscriptions.receivers(&message);
        service.redis.broker.publish(message, after);
        Some(receivers)
    }

    /// A subscriber without subscriptions.
    ///
    /// # Errors
    /// If the node serves no data.
    pub fn subscriber(&self) -> Result<Subscriber, Refusal> {
        Ok(self.direct()?.0.redis.broker.subscriptions.subscriber())
    }

    /// Adds subscriptions, and returns the subscriber's number of this kind after each.
    ///
    /// # Errors
    /// If the client may not read a channel, or the node has too many patterns. No subscription is then added.
    pub fn subscribe(
        &self,
        subscriber: &mut Subscriber,
        kind: SubscriptionKind,
        names: &[Bytes],
    ) -> Result<Vec<usize>, Refusal> {
        let (service, permissions) = self.direct()?;
        let permissions = permissions.lock().current().clone();
        names.iter().try_for_each(|name| authorize_subscription(&permissions, kind, name))?;
        let counts = subscriber.subscribe(kind, names);
        service.follow_subscribers();
        counts.ok_or_else(|| {
            Refusal::Malformed(
                format!(
                    "the subscribed patterns of a node can use at most {PATTERN_BYTES_MAX} bytes, and \
                 {PATTERN_COMPARISONS_MAX} bytes in parts between two `*` that have `?`, `[` or `\\`"
                )
                .into(),
            )
        })
    }

    /// Takes a subscriber's next message. Returns `None` if there is none, or if the client may not read its channel
    /// or the key of its event.
    ///
    /// # Errors
    /// If the client could no longer make the subscription.
    pub fn take_message(&self, subscriber: &Subscriber) -> Result<Option<ReceivedMessage>, Refusal> {
        let Some(received) = subscriber.pop() else { return Ok(None) };
        let mut permissions = self.direct()?.1.lock();
        let permissions = permissions.current();
        let ChannelMessage { is_sharded, channel, payload, .. } = &received.message;
        let is_allowed = match EventChannel::parse(channel).filter(|_| !is_sharded) {
            Some(events) => permissions.allows_event(events, payload),
            None => permissions.allows(CHANNELS, channel, Access::Read),
        };
        if is_allowed {
            return Ok(Some(received));
        }
        let (kind, name) = match &received.pattern {
            Some(pattern) => (SubscriptionKind::Pattern, pattern),
            None if *is_sharded => (SubscriptionKind::Shard, channel),
            None => (SubscriptionKind::Channel, channel),
        };
        authorize_subscription(permissions, kind, name).map(|()| None)
    }

    /// Counts the subscribers of all members that answer within a second, for each name that the client may read.
    ///
    /// # Errors
    /// If the client may not read a named channel, or if there are too many names.
    pub async fn count_subscribers(&self, query: SubscriptionQuery) -> Result<BTreeMap<Bytes, u64>, Refusal> {
        let (broker, permissions) = self.authorize_channels(&query.names)?;
        let kind = query.kind;
        let require_key = |name: &Bytes| match EventChannel::parse(name) {
            Some(events) if kind != SubscriptionKind::Shard => permissions.require_events(events),
            _ => Ok(()),
        };
        query.names.iter().try_for_each(require_key)?;
        if let Some(Err(error)) = query.pattern.as_deref().map(ChannelMessage::check_channel) {
            return Err(Refusal::Malformed(error.text().trim_start_matches("ERR ").to_owned().into()));
        }
        let mut counts = broker.count(query).await.ok_or_else(|| {
            Refusal::Malformed(format!(
                "a query can cover at most {NAMES_MAX} channels of {NAME_BYTES_MAX} bytes in all, and fewer with a long pattern"
            ).into())
        })?;
        counts.retain(|name, _| permissions.allows(CHANNELS, name, Access::Read) && require_key(name).is_ok());
        Ok(counts)
    }

    /// Checks that the client may read these channels, and some channel in any case.
    fn authorize_channels(&self, channels: &[Bytes]) -> Result<(Arc<Broker>, Permissions), Refusal> {
        let (service, permissions) = self.direct()?;
        let permissions = permissions.lock().current().clone();
        channels.iter().try_for_each(|channel| permissions.require(CHANNELS, channel, Access::Read))?;
        permissions.require_some(CHANNELS, Access::Read)?;
        Ok((service.redis.broker.clone(), permissions))
    }
}

/// The messages of a pattern, and those of a keyevent channel, are also checked one by one.
fn authorize_subscription(permissions: &Permissions, kind: SubscriptionKind, name: &[u8]) -> Result<(), Refusal> {
    match (kind, EventChannel::parse(name)) {
        (SubscriptionKind::Pattern, _)
            if name.starts_with(EventChannel::PREFIX) && permissions.require_some_database().is_ok() =>
        {
            Ok(())
        }
        (SubscriptionKind::Pattern, _) => permissions.require_some(CHANNELS, Access::Read),
        (SubscriptionKind::Channel, Some(events)) => permissions.require_events(events),
        _ => permissions.require(CHANNELS, name, Access::Read),
    }
}
