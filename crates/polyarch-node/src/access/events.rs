//! Who may receive and publish keyspace notifications. Access to a key decides, not a grant on the channel.

use polyarch_model::api::Refusal;
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::users::Access;
use polyarch_redis::{EventChannel, Invocation};

use super::permissions::Permissions;

impl Permissions {
    /// Checks that the client may read the key of a keyspace channel, or some key in the database of a keyevent channel.
    pub(crate) fn require_events(&self, channel: EventChannel<'_>) -> Result<(), Refusal> {
        // The channels of other numbers stay silent.
        let Ok(database) = DatabaseId::try_from(channel.database) else { return self.require_some_database() };
        match channel.key {
            Some(key) => self.require(database.keyspace(), key, Access::Read),
            None => self.require_some(database.keyspace(), Access::Read),
        }
    }

    /// Whether the client may read the key that a message on this channel concerns.
    pub(crate) fn allows_event(&self, channel: EventChannel<'_>, payload: &[u8]) -> bool {
        let key = channel.key.unwrap_or(payload);
        DatabaseId::try_from(channel.database).is_ok_and(|database| self.allows(database.keyspace(), key, Access::Read))
    }

    /// If a command publishes on a channel of events, checks that the client may write the key of the event.
    pub(super) fn check_published_event(&self, invocation: &Invocation) -> Result<(), Refusal> {
        let command = (invocation.spec().name, invocation.words());
        let ("publish", [_, channel, payload]) = command else { return Ok(()) };
        let Some(events) = EventChannel::parse(channel) else { return Ok(()) };
        let Ok(database) = DatabaseId::try_from(events.database) else { return Ok(()) };
        self.require(database.keyspace(), events.key.unwrap_or(&payload[..]), Access::Write)
    }

    pub(crate) fn require_some_database(&self) -> Result<(), Refusal> {
        let readable = DatabaseId::all().find(|database| self.allows_some(database.keyspace(), Access::Read));
        self.require_some(readable.unwrap_or_default().keyspace(), Access::Read)
    }
}
