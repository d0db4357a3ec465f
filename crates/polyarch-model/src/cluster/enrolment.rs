//! The invitations that machines have claimed, and the certificates that the cluster delivers.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::catalog::{Catalog, Member};
pub use crate::cluster::restriction::Restriction;
pub use crate::cluster::site_states::{RevokedMachine, SiteCopy, SiteEnd, SiteRecord, SiteState};

/// The name in the client certificate of an invitation. The CA's signature makes it the permission to join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct InvitationName {
    /// The invited member.
    pub server_id: u32,
    /// Whether the machine may take the place of an earlier one with that id.
    pub replaces: bool,
    /// The start of the hash of the member's key, whose revocation ends the invitation.
    key: u64,
    serial: u64,
}

/// A new certificate for a key that a node or one of its gateways has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Renewal {
    /// The hash of the public key.
    pub key_sha256: [u8; 32],
    /// The certificate. Any member can write it, so its holder verifies it.
    pub pem: String,
}

/// That part of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enrolment {
    /// The random number of the machine that has claimed each invitation.
    pub claims: BTreeMap<InvitationName, [u8; 16]>,
    /// Certificates in PEM, by the hash of their key.
    pub renewals: BTreeMap<[u8; 32], String>,
    /// The sites that administrators have invited, by server id.
    pub sites: BTreeMap<u32, SiteRecord>,
    /// The machines that have dialled with a revoked key, by the hash of that key.
    pub revoked_machines: BTreeMap<[u8; 32], RevokedMachine>,
    /// The sites that have run on two machines at once, by server id.
    pub copies: BTreeMap<u32, SiteCopy>,
    pub(crate) restrictions: BTreeMap<u32, Restriction>,
    pub(crate) restricted_sites: BTreeMap<u32, Member>,
}

impl Enrolment {
    /// Whether a machine has used an invitation for this server id.
    pub fn has_claim(&self, server_id: u32) -> bool {
        self.claims.keys().any(|name| name.server_id == server_id)
    }

    /// The number of the machine that has received this key. A machine uses one number for all its invitations.
    pub fn claim_of(&self, key_sha256: &[u8; 32]) -> Option<&[u8; 16]> {
        self.claims.iter().find(|(name, _)| name.key == start_of(key_sha256)).map(|(_, claim)| claim)
    }
}

impl InvitationName {
    /// The name of a new invitation. `serial` is random.
    pub fn new(server_id: u32, replaces: bool, key_sha256: &[u8; 32], serial: u64) -> Self {
        Self { server_id, replaces, key: start_of(key_sha256), serial }
    }

    /// Reads the name of a client.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.strip_prefix("invitation.")?.splitn(4, '.').collect();
        let [server_id, kind, key, serial] = parts[..] else { return None };
        let key = u64::from_str_radix(key, 16).ok()?;
        let serial = u64::from_str_radix(serial, 16).ok()?;
        Some(Self { server_id: server_id.parse().ok()?, replaces: kind == "any", key, serial })
            .filter(|name| name.to_string() == text)
    }

    /// The key of the record of its claim.
    pub fn record_key(&self) -> Bytes {
        format!("claimed/{self}").into()
    }

    /// Whether the key of the invited member is revoked.
    pub fn is_revoked(&self, catalog: &Catalog) -> bool {
        catalog.schema().revoked().keys().any(|key| start_of(key) == self.key)
    }

    /// The secret that encrypts the invitation's keys. Every member of that catalog derives it, so an invitation needs no record.
    pub fn secret(&self, catalog: &Catalog) -> Option<[u8; 32]> {
        let key = blake3::derive_key("polyarch invitation 2", &catalog.cluster_keys().sealing()?.secret);
        Some(blake3::keyed_hash(&key, self.to_string().as_bytes()).into())
    }
}

impl fmt::Display for InvitationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.replaces { "any" } else { "new" };
        write!(f, "invitation.{}.{kind}.{:016x}.{:016x}", self.server_id, self.key, self.serial)
    }
}

impl Renewal {
    /// The renewal of a key.
    pub fn new(key_sha256: [u8; 32], pem: String) -> Self {
        Self { key_sha256, pem }
    }

    /// The key of its record.
    pub fn record_key(&self) -> Bytes {
        format!("renewed/{}", blake3::Hash::from(self.key_sha256).to_hex()).into()
    }
}

fn start_of(key_sha256: &[u8; 32]) -> u64 {
    u64::from_be_bytes(*key_sha256.first_chunk().expect("it has 32 bytes"))
}
