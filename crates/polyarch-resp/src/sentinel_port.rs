//! The optional port at which a node is only a Sentinel.
//!
//! The nodes with such a port notify each other, and all name the same master. They must agree before they can list each
//! other, because Redisson asks a random Sentinel every second, and reconnects whenever the master differs.

use std::time::UNIX_EPOCH;

use polyarch_gateway::Listener;
use polyarch_node::{Connector, SentinelNotice};
use tokio::time::sleep;

use crate::failover::{Master, Service};

/// The addresses at which clients reach this node.
#[derive(Clone)]
pub(crate) struct SentinelPort {
    host: String,
    pub(crate) data_port: u16,
    pub(crate) port: u16,
    started_ms: u64,
}

impl SentinelPort {
    /// Valid settings have `announce`, or one IP address for both ports that is not a wildcard.
    pub(crate) fn of(listener: &Listener) -> Option<Self> {
        let port = listener.sentinel_address()?.port();
        let (host, data_port) = match listener.settings().announced() {
            Some((host, data_port)) => (host.to_owned(), data_port),
            None => (listener.address().ip().to_canonical().to_string(), listener.address().port()),
        };
        let started_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        Some(Self { host, data_port, port, started_ms })
    }

    /// Notifies the members of the root and of each placement, until the task is aborted.
    pub(crate) async fn announce(self, root: Connector) {
        loop {
            let placements = root.open_placements().into_iter().filter_map(|name| root.placement(name.as_str()).ok());
            for connector in placements.chain([root.clone()]) {
                connector.announce_sentinel(self.notice(&connector));
            }
            sleep(Connector::SENTINEL_INTERVAL).await;
        }
    }

    /// Of the nodes that can serve, the one that started first. By server id, a restarted node would take the clients back
    /// before it has caught up.
    pub(crate) fn master(&self, service: Service, connector: &Connector) -> Option<Master> {
        let mut notices = connector.other_sentinels();
        notices.insert(connector.server_id(), self.notice(connector));
        notices.retain(|_, notice| match service {
            Service::ActiveActive => notice.serves_active_active,
            Service::Certified => notice.serves_certified,
        });
        let (server_id, notice) = notices.into_iter().min_by_key(|(_, notice)| notice.started_ms)?;
        Some(Master { server_id, host: notice.host, port: notice.data_port })
    }

    fn notice(&self, connector: &Connector) -> SentinelNotice {
        let mut notice = SentinelNotice::default();
        notice.host.clone_from(&self.host);
        notice.data_port = self.data_port;
        notice.sentinel_port = self.port;
        notice.serves_active_active = Service::ActiveActive.is_served_by(connector);
        notice.serves_certified = Service::Certified.is_served_by(connector);
        notice.started_ms = self.started_ms;
        notice
    }
}
