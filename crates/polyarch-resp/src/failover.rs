//! Closes the connections of Sentinel clients that should look for another node.
//!
//! A library asks for the master on one connection and sends its commands on others, which look like those of any client.
//! They are recognized by their host. Other clients have no other node to go to, so they stay and get `CLUSTERDOWN`.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use polyarch_model::api::redis::DatabaseId;
use polyarch_node::{Availability, Connector};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::close_watch::Retries;

/// At least this many of the most recent hosts are remembered, and at most twice as many.
const HOSTS_MIN: usize = 1 << 16;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What a Sentinel client looks up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    ActiveActive,
    Certified,
}

/// The node that a Sentinel client is sent to.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Master {
    pub(crate) server_id: u32,
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// The hosts that have looked up the certified service: a newer and an older generation.
#[derive(Default)]
pub(crate) struct SentinelHosts(Mutex<[HashSet<IpAddr>; 2]>);

/// What a connection needs of its node, and is closed without.
pub(crate) enum Need {
    Nothing,
    /// The quorum, while the database is certified.
    Quorum {
        connection: Retries,
        database: DatabaseId,
    },
    /// That no member becomes unreachable. The connection waits for the news of a failover, and its client may use that
    /// member. Jedis looks the master up again only when it has lost such a connection.
    Members {
        connector: Connector,
        reachable: usize,
        /// The service for which this node named no master. The client must ask again once the node can serve it.
        declined: Option<Service>,
    },
}

impl Service {
    /// Whether this node can be the master.
    pub(crate) fn is_served_by(self, connector: &Connector) -> bool {
        let accepts_writes = connector.availability() == Availability::ReadWrite && !connector.is_stuck();
        accepts_writes && (self == Self::ActiveActive || connector.has_quorum())
    }
}

impl SentinelHosts {
    pub(crate) fn insert(&self, host: IpAddr) {
        let [newer, older] = &mut *self.0.lock();
        if newer.insert(host) && newer.len() >= HOSTS_MIN {
            *older = std::mem::take(newer);
        }
    }

    pub(crate) fn contains(&self, host: IpAddr) -> bool {
        self.0.lock().iter().any(|hosts| hosts.contains(&host))
    }
}

impl Need {
    pub(crate) fn is_unmet(&mut self) -> bool {
        match self {
            Self::Nothing => false,
            Self::Quorum { connection, database } => {
                let (connector, _) = &**connection;
                !connector.has_quorum() && connector.is_certified(database.keyspace())
            }
            Self::Members { connector, reachable, declined } => {
                let before = std::mem::replace(reachable, connector.reachable_members());
                *reachable < before || declined.is_some_and(|service| service.is_served_by(connector))
            }
        }
    }
}

/// Completes when a connection's need is unmet. Its waiting commands are then not attempted again.
pub(crate) async fn until_unmet(need: watch::Sender<Need>) {
    // Most connections never have a need, and so no timer. The channel cannot close, because this is a sender.
    let _ = need.subscribe().wait_for(|need| !matches!(need, Need::Nothing)).await;
    while !need.send_if_modified(Need::is_unmet) {
        sleep(CHECK_INTERVAL).await;
    }
    if let Need::Quorum { connection, .. } = &*need.borrow() {
        let (connector, number) = &**connection;
        connector.stop_retries(*number);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_the_hosts_that_have_not_asked_for_a_long_time_are_forgotten() {
        let host = |number: usize| IpAddr::from(Ipv4Addr::from(number as u32));
        let hosts = SentinelHosts::default();
        for number in 1..=3 * HOSTS_MIN {
            hosts.insert(host(number));
            if number % 1_000 == 0 {
                hosts.insert(host(0));
            }
        }
        assert_eq!([0, 1, 3 * HOSTS_MIN].map(|number| hosts.contains(host(number))), [true, false, true]);
    }
}
