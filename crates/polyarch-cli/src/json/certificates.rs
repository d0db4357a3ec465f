//! The objects of `certs revoked` and `config check`, and the certificates in `status`.

use polyarch_client::{CertificatesView, KeyFingerprint, Revocation};
use serde::Serialize;

/// `certs revoked`: one for each key.
#[derive(Debug, Serialize)]
pub(crate) struct RevocationObject<'a> {
    pub(crate) key_sha256: String,
    pub(crate) holder: Option<&'a str>,
}

impl<'a> From<&'a Revocation> for RevocationObject<'a> {
    fn from(revocation: &'a Revocation) -> Self {
        Self { key_sha256: revocation.key_hex(), holder: Some(&*revocation.holder).filter(|holder| !holder.is_empty()) }
    }
}

/// The certificates of a node in `status`.
#[derive(Debug, Serialize)]
pub(crate) struct CertificatesObject<'a> {
    key_sha256: String,
    not_after_ms: u64,
    ca_sha256: &'a str,
    ca_not_after_ms: u64,
    trusted_sha256: &'a [String],
    revoked_keys: usize,
}

impl<'a> From<&'a CertificatesView> for CertificatesObject<'a> {
    fn from(view: &'a CertificatesView) -> Self {
        Self {
            key_sha256: KeyFingerprint(view.key_sha256).to_string(),
            not_after_ms: view.not_after_ms,
            ca_sha256: &view.authority_sha256,
            ca_not_after_ms: view.authority_not_after_ms,
            trusted_sha256: &view.trusted_sha256,
            revoked_keys: view.revoked.len(),
        }
    }
}

/// `config check`
#[derive(Debug, Serialize)]
pub(crate) struct CheckedObject<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) server_id: Option<u32>,
    pub(crate) initialized: bool,
    pub(crate) warnings: &'a [String],
}
