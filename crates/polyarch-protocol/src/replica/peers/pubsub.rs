//! What pub/sub shares with the replica: the routes of packets, and the number of subscribers.

use std::sync::Arc;

use polyarch_redis::Audience;

use crate::replica::Replica;
use crate::replication::LinkId;
use crate::replication::peer::PeerVersion;
use crate::replication::pubsub::PacketRoutes;
use crate::storage::Storage;

impl<S: Storage> Replica<S> {
    /// Sets the subscribers that `PUBLISH` counts in a transaction or script.
    pub fn set_audience(&mut self, audience: Arc<dyn Audience>) {
        self.audience = Some(audience);
    }

    /// The current routes, or `None` if the `known` ones are still valid.
    pub fn packet_routes(&self, known: &PacketRoutes) -> Option<PacketRoutes> {
        let peers = &self.peers;
        let sessions = || peers.established().filter(|(_, session)| session.version >= PeerVersion::V4);
        let links = || sessions().map(|(link, _)| link);
        if known.version == peers.distances_of && links().eq(known.links.iter().copied()) {
            return None;
        }
        let mut members = self.reachable_servers();
        for (_, session) in peers.established() {
            if session.version >= PeerVersion::V4 {
                members.insert(session.server_id);
            } else {
                members.remove(&session.server_id);
            }
        }
        members.remove(&self.config.server_id);
        let next_hops = members.into_iter().filter_map(|member| {
            let mut paths: Vec<(u32, LinkId)> = sessions()
                .filter_map(|(link, session)| Some((peers.distances.hops(session.server_id, member)?, link)))
                .collect();
            paths.sort_unstable();
            let best: Vec<LinkId> = paths.iter().take(2).map(|(_, link)| *link).collect();
            (!best.is_empty()).then_some((member, best))
        });
        Some(PacketRoutes { version: peers.distances_of, links: links().collect(), next_hops: next_hops.collect() })
    }
}
