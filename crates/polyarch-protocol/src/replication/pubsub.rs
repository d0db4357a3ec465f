//! Pub/sub between members: its packets and their routes.

use std::collections::BTreeMap;

use crate::replication::LinkId;

/// The links on which packets leave a node, from [`Replica::packet_routes`](crate::Replica::packet_routes).
#[derive(Debug, Clone, Default)]
pub struct PacketRoutes {
    /// The version of the link states from which the routes were computed.
    pub(crate) version: u64,
    /// The established links.
    pub(crate) links: Vec<LinkId>,
    /// For each reachable member, the best link and the second best.
    pub(crate) next_hops: BTreeMap<u32, Vec<LinkId>>,
}

impl PacketRoutes {
    /// Whether a link carries packets.
    pub fn uses(&self, link: LinkId) -> bool {
        self.links.contains(&link)
    }

    /// The other members that are reachable.
    pub fn members(&self) -> Vec<u32> {
        self.next_hops.keys().copied().collect()
    }

    /// Divides recipients among the links. A packet never returns on the link that it came `from`. Recipients without a
    /// route are under `None`.
    pub fn split(&self, to: &[u32], from: Option<LinkId>) -> BTreeMap<Option<LinkId>, Vec<u32>> {
        let mut parts = BTreeMap::<_, Vec<u32>>::new();
        for member in to {
            let link = self.next_hops.get(member).into_iter().flatten().copied().find(|link| Some(*link) != from);
            parts.entry(link).or_default().push(*member);
        }
        parts
    }
}
