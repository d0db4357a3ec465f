//! The record of a revoked key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A revoked public key. Members reject every certificate with this key. A revocation is never deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The SHA-256 hash of the key's DER `SubjectPublicKeyInfo`.
    pub key_sha256: [u8; 32],
    /// The identity in the certificate, for listings; empty if it is unknown.
    pub holder: String,
}

impl Revocation {
    /// The key's hash as 64 hexadecimal digits.
    pub fn key_hex(&self) -> String {
        self.key_sha256.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The key of its record in the system keyspace.
    pub fn record_key(&self) -> Bytes {
        format!("revoked/{}", self.key_hex()).into()
    }
}
