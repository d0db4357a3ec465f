//! The links on which calls and pub/sub packets reach other members.

use std::collections::{BTreeMap, BTreeSet};

use super::Peers;
use crate::replication::LinkId;
use crate::replication::call::CallRoutes;
use crate::replication::pubsub::PacketRoutes;

/// A call may have come on the best link to its recipient, and the next may have closed since the routes were computed.
const NEXT_HOPS_MAX: usize = 3;

impl Peers {
    /// The link on the shortest known path to a member. A call never returns on the link
    /// that it came `from`.
    pub(in crate::replica) fn next_hop(&self, to: u32, from: Option<LinkId>) -> Option<LinkId> {
        self.paths_to(to).filter(|(_, link)| Some(*link) != from).min().map(|(_, link)| link)
    }

    /// The links that lead to a member, each after the number of further hops.
    fn paths_to(&self, to: u32) -> impl Iterator<Item = (u32, LinkId)> {
        self.established().filter_map(move |(link, session)| Some((self.distances.hops(session.server_id, to)?, link)))
    }

    /// Whether links or link states have changed since these routes were computed.
    pub(in crate::replica) fn has_outdated(&self, routes: &CallRoutes) -> bool {
        routes.version != self.distances_of
            || !self.established().map(|(link, _)| link).eq(routes.links.iter().copied())
    }

    /// The links of the calls of the member `own`.
    pub(in crate::replica) fn call_routes(&self, own: u32) -> CallRoutes {
        let mut members = self.distances.reached(own);
        members.extend(self.established().map(|(_, session)| session.server_id));
        members.remove(&own);
        CallRoutes {
            server_id: own,
            version: self.distances_of,
            links: self.established().map(|(link, _)| link).collect(),
            next_hops: self.best_links(own, members, NEXT_HOPS_MAX).collect(),
            ..CallRoutes::default()
        }
    }

    /// For each member, the first links of the shortest paths from `own`.
    fn best_links(
        &self,
        own: u32,
        members: BTreeSet<u32>,
        links_max: usize,
    ) -> impl Iterator<Item = (u32, Vec<LinkId>)> {
        let (relays, leaves): (BTreeMap<_, _>, BTreeMap<_, _>) = self
            .established()
            .map(|(link, session)| (session.server_id, link))
            .partition(|(peer, _)| self.distances.leads_further(own, *peer));
        members.into_iter().map(move |member| {
            let peers = relays.iter().chain(leaves.get_key_value(&member));
            let mut paths: Vec<_> =
                peers.filter_map(|(peer, link)| Some((self.distances.hops(*peer, member)?, *link))).collect();
            paths.sort_unstable();
            (member, paths.into_iter().take(links_max).map(|(_, link)| link).collect())
        })
    }

    /// Whether [`Self::route_to`] finds a link, without the search for the best one.
    pub(in crate::replica) fn has_route(&self, own: u32, to: u32) -> bool {
        (self.distances.hops(own, to).is_some() || self.is_linked(to)) && self.paths_to(to).next().is_some()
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
        let links = || self.established().map(|(link, _)| link);
        if known.version == self.distances_of && links().eq(known.links.iter().copied()) {
            return None;
        }
        let mut members = self.distances.reached(own);
        members.extend(self.established().map(|(_, session)| session.server_id));
        members.remove(&own);
        let next_hops = self.best_links(own, members, 2).filter(|(_, best)| !best.is_empty());
        Some(PacketRoutes { version: self.distances_of, links: links().collect(), next_hops: next_hops.collect() })
    }
}
