//! A node's certificates, and the cluster's revocations.

use serde::{Deserialize, Serialize};

pub use crate::cluster::revocation::Revocation;

/// The certificates that a node uses for new connections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CertificatesView {
    /// The hash of the node's public key, as in [`Revocation::key_sha256`].
    pub key_sha256: [u8; 32],
    /// The expiry of the node's certificate, in Unix milliseconds.
    pub not_after_ms: u64,
    /// The SHA-256 fingerprint of the trusted CA that issued it, in hexadecimal.
    pub authority_sha256: String,
    /// The earliest expiry of that CA and the intermediate CAs, in Unix milliseconds.
    pub authority_not_after_ms: u64,
    /// The fingerprints of all CAs that the node trusts.
    pub trusted_sha256: Vec<String>,
    /// The revocations that the node has applied, in order of keys.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub revoked: Vec<Revocation>,
}
