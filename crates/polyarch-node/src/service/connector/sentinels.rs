//! The exchange of notices between the Sentinel ports of the root's or a placement's members.

use std::collections::BTreeMap;
use std::time::Duration;

use polyarch_protocol::call::{CallBody, SentinelNotice};

use super::Connector;

impl Connector {
    /// How often a node with a Sentinel port sends its notice.
    pub const SENTINEL_INTERVAL: Duration = Duration::from_millis(500);

    /// Sends this node's notice to the other members.
    pub fn announce_sentinel(&self, notice: SentinelNotice) {
        if let Some(service) = self.scope.service.upgrade() {
            service.redis.router.notify_members(&CallBody::Sentinel(notice));
        }
    }

    /// The notices of the other members, by server id. A notice outlasts any silence that a link would.
    pub fn other_sentinels(&self) -> BTreeMap<u32, SentinelNotice> {
        let idle_timeout = Duration::from_millis(self.settings().config.gossip.idle_timeout_ms);
        let age_max = idle_timeout + 2 * Self::SENTINEL_INTERVAL;
        self.scope.service.upgrade().map(|service| service.redis.router.sentinels.recent(age_max)).unwrap_or_default()
    }
}
