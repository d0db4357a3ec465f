//! Restricted sites, which only follow the root.
//!
//! **Architecture Invariant:** such a site is none of the root's [members](Catalog::members), so no barrier, majority, plan
//! or retention counts it. In its own placements it is an ordinary member.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, Member};

/// The record that makes a server a restricted site. No command removes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Restriction {
    /// Its server id.
    pub server_id: u32,
    /// The placements that its certificate permits.
    pub placements: Vec<String>,
    /// Whether it is still a member, which has stopped writing and sends its earlier writes.
    pub is_pending: bool,
}

impl Restriction {
    /// A restriction that is in force.
    pub fn new(server_id: u32, placements: Vec<String>) -> Self {
        Self { server_id, placements, is_pending: false }
    }

    /// The key of its record.
    pub fn record_key(&self) -> Bytes {
        format!("restricted/{:010}", self.server_id).into()
    }
}

impl Catalog {
    /// The record of a site that is restricted, or is being converted.
    pub fn restriction(&self, server_id: u32) -> Option<&Restriction> {
        self.enrolment().restrictions.get(&server_id)
    }

    /// One restricted site.
    pub fn restricted_site(&self, server_id: u32) -> Option<&Member> {
        self.enrolment().restricted_sites.get(&server_id)
    }

    /// The restricted sites in order of server ids, including invited and removed ones.
    pub fn restricted_sites(&self) -> impl Iterator<Item = &Member> {
        self.enrolment().restricted_sites.values()
    }

    /// A member or a restricted site.
    pub fn member_or_site(&self, server_id: u32) -> Option<&Member> {
        self.member(server_id).or_else(|| self.restricted_site(server_id))
    }
}
