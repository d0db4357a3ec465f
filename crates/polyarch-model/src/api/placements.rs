//! The placements that a node knows: the response to [`Report::Placements`](crate::api::Report::Placements).

use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, MemberStatus};
use crate::codec;

/// A placement, as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlacementView {
    /// The name.
    pub name: String,
    /// The members that advertise it, in order of server ids.
    #[serde(deserialize_with = "codec::link_states")]
    pub holders: Vec<HolderView>,
    /// Whether the node serves the placement.
    pub is_open: bool,
    /// Why the node does not serve a placement that it stores or should store.
    pub closed_because: Option<String>,
}

/// A member that holds a placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HolderView {
    /// The member's server id.
    pub server_id: u32,
    /// The status in the placement that the member last advertised.
    pub status: MemberStatus,
    /// The member's addresses.
    #[serde(deserialize_with = "codec::addresses")]
    pub addresses: Vec<String>,
}

impl PlacementView {
    /// A placement that the node does not store. A member that was removed from the root is no holder.
    pub fn of(name: &str, root: &Catalog) -> Self {
        let holder = |(server_id, status)| {
            let member = root.member_or_site(server_id).filter(|member| member.status != MemberStatus::Removed)?;
            Some(HolderView { server_id, status, addresses: member.addresses.clone() })
        };
        let holders = root.directory().holders(name).filter_map(holder).collect();
        Self { name: name.to_owned(), holders, is_open: false, closed_because: None }
    }
}
