//! The links on which calls and pub/sub packets reach other members.

use super::Peers;
use super::sessions::PeerSession;
use crate::replication::LinkId;
use crate::replication::call::CallRoutes;
use crate::replication::peer::PeerVersion;
use crate::replication::pubsub::PacketRoutes;

/// A call may have come on the best link to its recipient, and the next may have closed since the routes were computed.
const NEXT_HOPS_MAX: usize = 3;

impl Peers {
    /// The link on the shortest known path to a member, among those that carry calls. A call never returns on the link
    /// that it came `from`.
    pub(in crate::replica) fn next_hop(&self, to: u32, from: Option<LinkId>) -> Option<LinkId> {
        self.paths_to(to).filter(|(_, link)| Some(*link) != from).min().map(|(_, link)| link)
    }

    /// The links that lead to a member, each after the number of further hops.
    fn paths_to(&self, to: u32) -> impl Iterator<Item = (u32, LinkId)> {
        self.call_links().filter_map(move |(link, session)| Some((self.distances.hops(session.server_id, to)?, link)))
    }

    fn call_links(&self) -> impl Iterator<Item = (LinkId, &PeerSession)> {
        self.established().filter(|(_, session)| session.version >= PeerVersion::V3)
    }

    /// Whether links or link states have changed since these routes were computed.
    pub(in crate::replica) fn has_outdated(&self, routes: &CallRoutes) -> bool {
        routes.version != self.distances_of || !self.call_links().map(|(link, _)| link).eq(routes.links.keys().copied())
    }

    /// The links of the calls of the member `own`.
    pub(in crate::replica) fn call_routes(&self, own: u32) -> CallRoutes {
        let mut members = self.distances.reached(own);
        members.extend(self.call_links().map(|(_, session)| session.server_id));
        members.remove(&own);
        let best_links = |member| {
            let mut paths: Vec<_> = self.paths_to(member).collect();
            paths.sort_unstable();
            paths.into_iter().take(NEXT_HOPS_MAX).map(|(_, link)| link).collect()
        };
        CallRoutes {
            server_id: own,
            version: self.distances_of,
            links: self.call_links().map(|(link, session)| (link, session.version)).collect(),
            next_hops: members.into_iter().map(|member| (member, best_links(member))).collect(),
            ..CallRoutes::default()
        }
    }

    /// The first link of a call from `own` to `to`, if `to` is reachable.
    pub(in crate::replica) fn route_to(&self, own: u32, to: u32) -> Option<LinkId> {
        self.next_hop(to, None).filter(|_| self.is_linked(to) || self.distances.hops(own, to).is_some())
    }

    /// The longest that a message on a link is expected to take.
    pub(in crate::replica) fn delay_ms_max(&self, link: LinkId) -> u64 {
        self.session(link).map_or(0, |session| session.pace.delay_ms_max())
    }

    /// The routes of the packets of the member `own`, or `None` if the `known` ones are still valid.
    pub(super) fn packet_routes(&self, own: u32, known: &PacketRoutes) -> Option<PacketRoutes> {
        let sessions = || self.established().filter(|(_, session)| session.version >= PeerVersion::V4);
        let links = || sessions().map(|(link, _)| link);
        if known.version == self.distances_of && links().eq(known.links.iter().copied()) {
            return None;
        }
        let mut members = self.distances.reached(own);
        for (_, session) in self.established() {
            if session.version >= PeerVersion::V4 {
                members.insert(session.server_id);
            } else {
                members.remove(&session.server_id);
            }
        }
        members.remove(&own);
        let next_hops = members.into_iter().filter_map(|member| {
            let mut paths: Vec<(u32, LinkId)> = sessions()
                .filter_map(|(link, session)| Some((self.distances.hops(session.server_id, member)?, link)))
                .collect();
            paths.sort_unstable();
            let best: Vec<LinkId> = paths.iter().take(2).map(|(_, link)| *link).collect();
            (!best.is_empty()).then_some((member, best))
        });
        Some(PacketRoutes { version: self.distances_of, links: links().collect(), next_hops: next_hops.collect() })
    }
}
