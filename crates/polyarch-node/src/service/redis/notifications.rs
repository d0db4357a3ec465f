//! The setting that enables keyspace notifications.

use polyarch_model::api::Refusal;
use polyarch_redis::EventFlags;

use crate::access::roles::Verb;
use crate::service::connector::Connector;
use crate::service::principal::Principal;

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
