//! Who may enable, receive and publish keyspace notifications. Access to a key decides, not a grant on the channel.

use polyarch_protocol::client::Refusal;
use polyarch_protocol::redis::DatabaseId;
use polyarch_protocol::users::Access;
use polyarch_redis::{Audience, EventChannel, EventFlags, Invocation};

use crate::channels::ToDriver;
use crate::service::Service;
use crate::service::access::permissions::Permissions;
use crate::service::access::principal::Principal;
use crate::service::authorize::Verb;
use crate::service::connector::Connector;

impl Connector {
    /// The value of `notify-keyspace-events` at this node, in the placement of a client.
    pub fn event_flags(principal: &Principal) -> EventFlags {
        principal
            .scope
            .service
            .upgrade()
            .map(|service| service.redis.broker.subscriptions.event_flags())
            .unwrap_or_default()
    }

    /// Changes that value until the node restarts. A client that has only grants can add flags, but removes none, because
    /// other users may depend on them.
    ///
    /// # Errors
    /// If the client has no role, and may read no Redis database.
    pub fn set_event_flags(principal: &Principal, flags: EventFlags) -> Result<(), Refusal> {
        let service = principal.scope.service.upgrade().ok_or(Refusal::Stopping)?;
        let permissions = principal.permissions();
        if permissions.role().is_some() || permissions.has(Verb::Write) {
            service.redis.broker.subscriptions.set_event_flags(flags);
        } else {
            permissions.require_some_database()?;
            service.redis.broker.subscriptions.add_event_flags(flags);
        }
        service.follow_subscribers();
        Ok(())
    }
}

impl Service {
    /// Wakes the driver if it may have to start following deadlines.
    pub(super) fn follow_subscribers(&self) {
        if self.redis.broker.subscriptions.key_events().announces_any() {
            // The driver may have stopped.
            let _ = self.driver.send(ToDriver::Requests(Vec::new()));
        }
    }
}

impl Permissions {
    /// Checks that the client may read the key of a keyspace channel, or some key in the database of a keyevent channel.
    pub(super) fn require_events(&self, channel: EventChannel<'_>) -> Result<(), Refusal> {
        // The channels of other numbers stay silent.
        let Ok(database) = DatabaseId::try_from(channel.database) else { return self.require_some_database() };
        match channel.key {
            Some(key) => self.require(database.keyspace(), key, Access::Read),
            None => self.require_some(database.keyspace(), Access::Read),
        }
    }

    /// Whether the client may read the key that a message on this channel concerns.
    pub(super) fn allows_event(&self, channel: EventChannel<'_>, payload: &[u8]) -> bool {
        let key = channel.key.unwrap_or(payload);
        DatabaseId::try_from(channel.database).is_ok_and(|database| self.allows(database.keyspace(), key, Access::Read))
    }

    /// If a command publishes on a channel of events, checks that the client may write the key of the event.
    pub(in crate::service) fn check_published_event(&self, invocation: &Invocation) -> Result<(), Refusal> {
        let command = (invocation.spec().name, invocation.words());
        let ("publish", [_, channel, payload]) = command else { return Ok(()) };
        let Some(events) = EventChannel::parse(channel) else { return Ok(()) };
        let Ok(database) = DatabaseId::try_from(events.database) else { return Ok(()) };
        self.require(database.keyspace(), events.key.unwrap_or(&payload[..]), Access::Write)
    }

    pub(super) fn require_some_database(&self) -> Result<(), Refusal> {
        let readable = DatabaseId::all().find(|database| self.allows_some(database.keyspace(), Access::Read));
        self.require_some(readable.unwrap_or_default().keyspace(), Access::Read)
    }
}
