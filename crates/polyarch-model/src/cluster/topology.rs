//! Topologies: the configured links between members.
//!
//! A topology is a pure function from the reachable members to the links between them. It does not route data: the link
//! that feeds each origin follows from the links that are up, whichever topology planned them.
//! Every topology, and every transition between two topologies, therefore uses the same feed logic.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::codec;
use crate::limits::wire;

/// The plan of a cluster's links. Variants are appended only.
///
/// It is printed and parsed as one command-line word: `mesh`, `ring`, `star`, `star:1,2` (the hubs in order) or
/// `custom:1-2,2-3`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topology {
    /// Links every member to every other: one hop, but the number of links grows quadratically.
    #[default]
    Mesh,
    /// Links each member to the next in order of server ids, and the last to the first.
    Ring,
    /// Links one hub to all other members.
    Star {
        /// The candidates for the hub, in order of preference. The first reachable candidate is the hub. If there is
        /// none, the hub is the reachable member with the smallest server id.
        #[serde(deserialize_with = "codec::topology")]
        hubs: Vec<u32>,
    },
    /// The given links and no others.
    Custom {
        /// Pairs of server ids, in any order.
        #[serde(deserialize_with = "codec::topology")]
        edges: Vec<(u32, u32)>,
    },
}

/// An undirected link between two members, with the smaller server id first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Edge(u32, u32);

/// Why a topology is invalid for these members. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TopologyError {
    /// The topology lists a server that is not a member.
    #[error("{0} is not a member of this cluster")]
    UnknownMember(u32),
    /// A hub is given twice.
    #[error("hub {0} is given twice")]
    DuplicateHub(u32),
    /// A link from a member to itself.
    #[error("member {0} cannot be linked to itself")]
    SelfEdge(u32),
    /// A link is given twice, possibly with its ends swapped.
    #[error("link {0}-{1} is given twice")]
    DuplicateEdge(u32, u32),
    /// More hubs or links than the format allows.
    #[error("the topology lists {len} hubs or links, the limit is {max}; a mesh, ring or star needs no list")]
    TooLong {
        /// The number of hubs or links.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// A custom topology without links.
    #[error("a custom topology needs at least one link")]
    NoEdges,
    /// There is no path between some members.
    #[error("there is no path from member {from} to member {to}; add a link that connects the two parts")]
    Disconnected {
        /// The smallest server id.
        from: u32,
        /// The smallest server id that is unreachable from `from`.
        to: u32,
    },
}

/// The text is not a topology.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is not a topology; use mesh, ring, star, star:1,2 (hubs in order) or custom:1-2,2-3 (links)")]
pub struct ParseTopologyError(String);

impl Topology {
    /// The most members that this topology is tested with. More can join.
    pub fn members_max(&self) -> usize {
        match self {
            Self::Mesh | Self::Ring | Self::Custom { .. } => 32,
            Self::Star { .. } => 256,
        }
    }

    /// The links between these members, planned as if no others existed.
    ///
    /// # Examples
    /// ```
    /// use polyarch_model::cluster::topology::{Edge, Topology};
    ///
    /// let edges = Topology::Ring.edges(&[1, 2, 5].into());
    /// assert_eq!(edges, [Edge::new(1, 2), Edge::new(2, 5), Edge::new(5, 1)].into());
    /// ```
    pub fn edges(&self, live: &BTreeSet<u32>) -> BTreeSet<Edge> {
        match self {
            Self::Mesh => {
                live.iter().flat_map(|one| live.range((Excluded(one), Unbounded)).map(|two| Edge(*one, *two))).collect()
            }
            Self::Ring => {
                let next = live.iter().skip(1).chain(live.first());
                live.iter().zip(next).filter(|(one, two)| one != two).map(|(one, two)| Edge::new(*one, *two)).collect()
            }
            Self::Star { hubs } => {
                let Some(hub) = hubs.iter().find(|hub| live.contains(hub)).or(live.first()) else {
                    return BTreeSet::new();
                };
                live.iter().filter(|id| *id != hub).map(|id| Edge::new(*hub, *id)).collect()
            }
            Self::Custom { edges } => {
                let is_live = |(one, two): &&(u32, u32)| one != two && live.contains(one) && live.contains(two);
                edges.iter().filter(is_live).map(|(one, two)| Edge::new(*one, *two)).collect()
            }
        }
    }

    /// Checks the topology against these members.
    ///
    /// Membership can change after a topology is accepted, so nothing else relies on this check. Unknown members are
    /// ignored, and members that the topology does not connect find other members to link to.
    ///
    /// # Errors
    /// If the topology lists an unknown member or a duplicate, or leaves two members without a path.
    pub fn validate(&self, members: &BTreeSet<u32>) -> Result<(), TopologyError> {
        let (len, max) = (self.names(), wire::TOPOLOGY_NAMES_MAX);
        match self {
            _ if len > max => Err(TopologyError::TooLong { len, max }),
            Self::Mesh | Self::Ring => Ok(()),
            Self::Star { hubs } => validate_hubs(hubs, members),
            Self::Custom { edges } => validate_edges(edges, members),
        }
    }

    /// The number of hubs or links that it lists.
    fn names(&self) -> usize {
        match self {
            Self::Mesh | Self::Ring => 0,
            Self::Star { hubs } => hubs.len(),
            Self::Custom { edges } => edges.len(),
        }
    }

    /// The order in which `me` dials unreachable members. Members that are more likely to become its planned neighbours
    /// come first, so that fewer links have to be dropped later.
    pub fn preference(&self, me: u32, members: &BTreeSet<u32>) -> Vec<u32> {
        let others = || members.iter().copied().filter(|id| *id != me);
        match self {
            Self::Ring => {
                let ascending: Vec<u32> =
                    others().filter(|id| *id > me).chain(others().filter(|id| *id < me)).collect();
                let both_ways =
                    ascending.iter().zip(ascending.iter().rev()).flat_map(|(next, before)| [*next, *before]);
                first_of_each(both_ways)
            }
            Self::Star { hubs } => {
                let hubs = hubs.iter().copied().filter(|id| *id != me && members.contains(id));
                first_of_each(hubs.chain(others()))
            }
            Self::Mesh | Self::Custom { .. } => others().collect(),
        }
    }
}

impl Edge {
    /// The link between two members.
    pub fn new(one: u32, other: u32) -> Self {
        Self(one.min(other), one.max(other))
    }

    /// The two ends, with the smaller server id first.
    pub fn ends(self) -> [u32; 2] {
        [self.0, self.1]
    }

    /// The other end, if `id` is one of the ends.
    pub fn other(self, id: u32) -> Option<u32> {
        match self {
            Self(one, two) if one == id => Some(two),
            Self(one, two) if two == id => Some(one),
            Self(..) => None,
        }
    }
}

impl fmt::Display for Edge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mesh => f.write_str("mesh"),
            Self::Ring => f.write_str("ring"),
            Self::Star { hubs } if hubs.is_empty() => f.write_str("star"),
            Self::Star { hubs } => write!(f, "star:{}", joined(hubs.iter().map(u32::to_string))),
            Self::Custom { edges } => {
                write!(f, "custom:{}", joined(edges.iter().map(|(one, two)| format!("{one}-{two}"))))
            }
        }
    }
}

impl FromStr for Topology {
    type Err = ParseTopologyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let edge =
            |text: &str| text.split_once('-').and_then(|(one, two)| Some((one.parse().ok()?, two.parse().ok()?)));
        let parsed = match text.split_once(':') {
            None if text == "mesh" => Some(Self::Mesh),
            None if text == "ring" => Some(Self::Ring),
            None if text == "star" => Some(Self::Star { hubs: Vec::new() }),
            Some(("star", hubs)) => {
                hubs.split(',').map(|hub| hub.parse().ok()).collect::<Option<_>>().map(|hubs| Self::Star { hubs })
            }
            Some(("custom", edges)) => {
                edges.split(',').map(edge).collect::<Option<_>>().map(|edges| Self::Custom { edges })
            }
            _ => None,
        };
        parsed.ok_or_else(|| ParseTopologyError(text.to_owned()))
    }
}

fn validate_hubs(hubs: &[u32], members: &BTreeSet<u32>) -> Result<(), TopologyError> {
    let mut seen = BTreeSet::new();
    for hub in hubs {
        if !members.contains(hub) {
            return Err(TopologyError::UnknownMember(*hub));
        }
        if !seen.insert(*hub) {
            return Err(TopologyError::DuplicateHub(*hub));
        }
    }
    Ok(())
}

fn validate_edges(edges: &[(u32, u32)], members: &BTreeSet<u32>) -> Result<(), TopologyError> {
    let mut seen = BTreeSet::new();
    for (one, two) in edges {
        if let Some(unknown) = [one, two].into_iter().find(|id| !members.contains(id)) {
            return Err(TopologyError::UnknownMember(*unknown));
        }
        if one == two {
            return Err(TopologyError::SelfEdge(*one));
        }
        if !seen.insert(Edge::new(*one, *two)) {
            return Err(TopologyError::DuplicateEdge(*one, *two));
        }
    }
    let Some(from) = members.first().copied().filter(|_| !seen.is_empty()) else {
        return Err(TopologyError::NoEdges);
    };
    let reached = component(from, &seen);
    match members.difference(&reached).next() {
        Some(to) => Err(TopologyError::Disconnected { from, to: *to }),
        None => Ok(()),
    }
}

/// The servers that are reachable from `from` over these links, including `from`.
pub fn component(from: u32, edges: &BTreeSet<Edge>) -> BTreeSet<u32> {
    let mut parts = Parts::default();
    edges.iter().for_each(|edge| _ = parts.join(*edge));
    let part = parts.part_of(from);
    let ends: BTreeSet<u32> = edges.iter().flat_map(|edge| edge.ends()).chain([from]).collect();
    ends.into_iter().filter(|id| parts.part_of(*id) == part).collect()
}

/// The connected components of a graph to which links are added (a union-find forest).
#[derive(Debug, Default)]
pub struct Parts {
    parents: std::collections::BTreeMap<u32, u32>,
}

impl Parts {
    /// Adds a link. Returns whether it joined two components.
    pub fn join(&mut self, edge: Edge) -> bool {
        let [one, two] = edge.ends().map(|id| self.part_of(id));
        if one != two {
            self.parents.insert(two, one);
        }
        one != two
    }

    /// The representative of the component that contains `id`.
    pub fn part_of(&mut self, id: u32) -> u32 {
        let mut root = id;
        while let Some(parent) = self.parents.get(&root) {
            root = *parent;
        }
        if root != id {
            self.parents.insert(id, root);
        }
        root
    }
}

fn first_of_each(ids: impl Iterator<Item = u32>) -> Vec<u32> {
    let mut seen = BTreeSet::new();
    ids.filter(|id| seen.insert(*id)).collect()
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u32]) -> BTreeSet<u32> {
        ids.iter().copied().collect()
    }

    fn planned(topology: &str, live: &[u32]) -> String {
        let topology: Topology = topology.parse().expect("it is one");
        joined(topology.edges(&set(live)).iter().map(Edge::to_string))
    }

    #[test]
    fn each_topology_plans_its_links_between_the_live_members() {
        for (topology, live, links) in [
            ("mesh", &[][..], ""),
            ("mesh", &[7], ""),
            ("mesh", &[1, 2, 4], "1-2,1-4,2-4"),
            ("ring", &[], ""),
            ("ring", &[7], ""),
            ("ring", &[3, 7], "3-7"),
            ("ring", &[2, 3, 5, 9], "2-3,2-9,3-5,5-9"),
            ("star", &[], ""),
            ("star", &[7], ""),
            ("star", &[2, 3, 4], "2-3,2-4"),
            ("star:4,3", &[2, 3, 4], "2-4,3-4"),
            ("star:4,3", &[2, 3, 5], "2-3,3-5"),
            ("star:4,3", &[2, 5, 6], "2-5,2-6"),
            ("custom:3-1,2-3", &[1, 2, 3], "1-3,2-3"),
            ("custom:3-1,2-3", &[1, 3], "1-3"),
            ("custom:3-1,2-3", &[1, 2], ""),
        ] {
            assert_eq!(planned(topology, live), links, "{topology} over {live:?}");
        }
        assert_eq!(planned("mesh", &[1, u32::MAX]), format!("1-{}", u32::MAX));
    }

    #[test]
    fn a_topology_prints_as_it_is_read() {
        for text in ["mesh", "ring", "star", "star:1,2", "star:7", "custom:1-2,3-2"] {
            let topology: Topology = text.parse().expect("it is one");
            assert_eq!(topology.to_string(), text);
        }
        assert_eq!(Topology::default().to_string(), "mesh");
        for text in ["", "Mesh", "star:", "star:a", "star:-1", "custom:", "custom:1", "custom:1-2-3", "ring:1", "mesh:"]
        {
            let error = text.parse::<Topology>().expect_err(text).to_string();
            assert!(error.contains("use mesh, ring, star"), "{error}");
        }
    }

    #[test]
    fn an_invalid_topology_is_rejected_with_a_clear_message() {
        for (topology, words) in [
            ("star:9", "9 is not a member of this cluster"),
            ("star:1,2,1", "hub 1 is given twice"),
            ("custom:1-2,2-9", "9 is not a member of this cluster"),
            ("custom:1-2,2-2", "member 2 cannot be linked to itself"),
            ("custom:1-2,2-3,2-1", "link 2-1 is given twice"),
            ("custom:1-2,3-4", "there is no path from member 1 to member 3; add a link that connects the two parts"),
        ] {
            let parsed: Topology = topology.parse().expect("it is one");
            let error = parsed.validate(&set(&[1, 2, 3, 4])).expect_err(topology);
            assert_eq!(error.to_string(), words, "{topology}");
        }
        let none = Topology::Custom { edges: Vec::new() };
        assert_eq!(none.validate(&set(&[1, 2])), Err(TopologyError::NoEdges));
        assert_eq!(
            "custom:1-2".parse::<Topology>().expect("it is one").validate(&set(&[])),
            Err(TopologyError::UnknownMember(1))
        );
    }

    #[test]
    fn a_valid_topology_is_accepted() {
        for topology in ["mesh", "ring", "star", "star:2", "star:4,1", "custom:1-2,3-4,4-1"] {
            let topology: Topology = topology.parse().expect("it is one");
            assert_eq!(topology.validate(&set(&[1, 2, 3, 4])), Ok(()), "{topology}");
        }
    }

    #[test]
    fn unreachable_members_are_dialled_in_the_order_in_which_they_would_become_neighbours() {
        let members = set(&[1, 2, 3, 4, 5, 6]);
        let order = |topology: &str, me| topology.parse::<Topology>().expect("it is one").preference(me, &members);
        assert_eq!(order("ring", 3), [4, 2, 5, 1, 6], "ahead, back, ahead, back");
        assert_eq!(order("ring", 9), [1, 6, 2, 5, 3, 4], "one that is no member yet");
        assert_eq!(order("star:5,9,2", 3), [5, 2, 1, 4, 6]);
        assert_eq!(order("star:5,2", 5), [2, 1, 3, 4, 6]);
        assert_eq!(order("mesh", 3), [1, 2, 4, 5, 6]);
        assert_eq!(order("custom:1-2", 3), [1, 2, 4, 5, 6]);
    }
}
