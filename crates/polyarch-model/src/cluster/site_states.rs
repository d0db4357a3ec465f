//! What the root records of sites: their invitations, and the machines that may have writes which no member has.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, MemberStatus};
use crate::cluster::enrolment::InvitationName;

/// The last key that an administrator has issued for a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteRecord {
    /// Its server id.
    pub server_id: u32,
    /// Its name.
    pub name: String,
    /// The hash of the public key.
    pub key_sha256: [u8; 32],
    /// When the invitation with that key expires, in Unix milliseconds.
    pub expiry_ms: u64,
    /// How `polyarch site close` has closed it.
    pub end: Option<SiteEnd>,
}

/// How a site was closed. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SiteEnd {
    /// A hub has all writes of its last machine, if it had one.
    Drained,
    /// Its last machine was not asked for its writes.
    Forced,
}

/// A machine that has dialled with a revoked key. It keeps accepting writes, and cannot send them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevokedMachine {
    /// The server id in its certificate.
    pub server_id: u32,
    /// The hash of its public key.
    pub key_sha256: [u8; 32],
    /// The address of its first dial.
    pub address: String,
    /// Whether an administrator has given up its writes.
    pub is_abandoned: bool,
}

/// A site that has run on two machines at once. No member can tell whether both have sent all their writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteCopy {
    /// Its server id.
    pub server_id: u32,
    /// The addresses of the machines.
    pub addresses: Vec<String>,
}

/// Where a site is in its life. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SiteState {
    /// No machine has used its last invitation.
    Invited,
    /// That invitation has expired.
    Expired,
    /// Its last key is revoked.
    Revoked,
    /// Its status as a member, or else in its own placement if it is leaving that.
    Member(MemberStatus),
}

impl SiteState {
    /// Whether no machine can link as the site, because its last key is revoked or unclaimed.
    pub fn has_no_machine(self) -> bool {
        matches!(self, Self::Invited | Self::Expired | Self::Revoked)
    }
}

impl SiteRecord {
    /// The record of a new key.
    pub fn new(server_id: u32, name: String, key_sha256: [u8; 32], expiry_ms: u64) -> Self {
        Self { server_id, name, key_sha256, expiry_ms, end: None }
    }

    /// The key of its record.
    pub fn record_key(&self) -> Bytes {
        format!("site/{:010}", self.server_id).into()
    }
}

impl RevokedMachine {
    /// A machine that has just dialled.
    pub fn new(server_id: u32, key_sha256: [u8; 32], address: String) -> Self {
        Self { server_id, key_sha256, address, is_abandoned: false }
    }

    /// The key of its record.
    pub fn record_key(&self) -> Bytes {
        format!("revoked-machine/{}", blake3::Hash::from(self.key_sha256).to_hex()).into()
    }
}

impl SiteCopy {
    /// The record of two running machines.
    pub fn new(server_id: u32, addresses: Vec<String>) -> Self {
        Self { server_id, addresses }
    }

    /// The key of its record.
    pub fn record_key(&self) -> Bytes {
        format!("site-copy/{:010}", self.server_id).into()
    }
}

impl SiteState {
    /// The state's name in listings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invited => "invited",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Member(MemberStatus::Down) => "drained",
            Self::Member(status) => status.as_str(),
        }
    }
}

impl Catalog {
    /// The name that an administrator has given to a site, or else that of the member.
    pub fn site_name(&self, server_id: u32) -> &str {
        let recorded = self.enrolment().sites.get(&server_id).map(|site| &site.name);
        recorded.or(self.member_or_site(server_id).map(|member| &member.name)).map_or("", String::as_str)
    }

    /// The state of a member or an invited site. One that `is_reachable` has a valid key, whatever is recorded.
    pub fn site_state(&self, server_id: u32, is_reachable: bool, now_ms: u64) -> SiteState {
        let status = self.member_or_site(server_id).map_or(MemberStatus::Joining, |member| member.status);
        if status != MemberStatus::Removed
            && !is_reachable
            && let Some(state) = self.state_of_key(server_id, now_ms)
        {
            return state;
        }
        let in_placement = self.directory().status(self.site_name(server_id), server_id);
        SiteState::Member(match in_placement {
            Some(MemberStatus::Removed) if status.takes_writes() => MemberStatus::Down,
            Some(own) if status.takes_writes() && !own.takes_writes() => own,
            _ => status,
        })
    }

    /// The machines with a revoked key that may have writes which no member has.
    pub fn revoked_machines(&self) -> impl Iterator<Item = &RevokedMachine> {
        self.enrolment().revoked_machines.values().filter(|machine| !machine.is_abandoned)
    }

    /// Whether a machine that dials with a revoked key now may have writes that no member has.
    pub fn may_have_writes(&self, machine: &RevokedMachine) -> bool {
        // A machine that has never been a member has had no data.
        let Some(member) = self.member_or_site(machine.server_id).filter(|_| self.has_joined(machine.server_id)) else {
            return false;
        };
        let site = self.enrolment().sites.get(&machine.server_id);
        if site.is_some_and(|site| site.key_sha256 != machine.key_sha256 || site.end == Some(SiteEnd::Forced)) {
            return true;
        }
        match member.status {
            MemberStatus::Down => false,
            MemberStatus::Removed => self.directory().needs(machine.server_id),
            _ => true,
        }
    }

    /// Whether a server has ever had a machine.
    pub fn has_joined(&self, server_id: u32) -> bool {
        let mut placements = self.restriction(server_id).into_iter().flat_map(|one| &one.placements);
        self.member(server_id).is_some()
            || (self.restricted_site(server_id).is_some() && self.enrolment().has_claim(server_id))
            || placements.any(|placement| self.directory().status(placement, server_id).is_some())
    }

    fn state_of_key(&self, server_id: u32, now_ms: u64) -> Option<SiteState> {
        let Some(site) = self.enrolment().sites.get(&server_id) else {
            // Release 0.8 records no sites.
            let mut claims = self.claims_of(server_id).peekable();
            let is_revoked = claims.peek().is_some() && claims.all(|(name, _)| name.is_revoked(self));
            return is_revoked.then_some(SiteState::Revoked);
        };
        if site.end.is_some() && !self.has_joined(server_id) {
            return Some(SiteState::Member(MemberStatus::Removed));
        }
        if self.schema().revoked().contains_key(&site.key_sha256) {
            return Some(SiteState::Revoked);
        }
        let unused = if now_ms < site.expiry_ms { SiteState::Invited } else { SiteState::Expired };
        self.enrolment().claim_of(&site.key_sha256).is_none().then_some(unused)
    }

    fn claims_of(&self, server_id: u32) -> impl Iterator<Item = (&InvitationName, &[u8; 16])> {
        self.enrolment().claims.iter().filter(move |(name, _)| name.server_id == server_id)
    }
}
