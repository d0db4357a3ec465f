//! libpq's `sslmode` with rustls.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion, crypto};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::{Settings, invalid};
use super::verifier::Verifier;
use crate::error::MirrorError;

/// The modes to try in turn, and the connector. It reads the files of the certificates.
pub(super) fn configure(settings: &Settings) -> Result<(&'static [SslMode], MakeRustlsConnect), MirrorError> {
    let is_system = settings.get("sslrootcert") == Some("system");
    let name = settings.get("sslmode").unwrap_or(if is_system { "verify-full" } else { "prefer" });
    let modes: &[SslMode] = match name {
        _ if is_system && name != "verify-full" => return Err(invalid("sslrootcert=system needs sslmode=verify-full")),
        "disable" => &[SslMode::Disable],
        "allow" => &[SslMode::Disable, SslMode::Require],
        // libpq would go on without TLS after a failed handshake, but it completes handshakes that rustls cannot.
        "prefer" => &[SslMode::Prefer],
        "require" | "verify-ca" | "verify-full" => &[SslMode::Require],
        _ => return Err(invalid("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")),
    };
    let roots = match settings.file("sslrootcert", ".postgresql/root.crt") {
        _ if is_system => Some(rustls_native_certs::load_native_certs().certs),
        Some(path) if modes == [SslMode::Require] => Some(certificates(&path)?),
        None if name.starts_with("verify") => {
            return Err(invalid(format!("sslmode={name} needs PGSSLROOTCERT: the file of the CA, or `system`")));
        }
        _ => None,
    };
    if roots.as_ref().is_some_and(Vec::is_empty) {
        return Err(invalid("sslrootcert has no certificate of a CA; `system` needs the package ca-certificates"));
    }
    if let Some(path) = settings.file("sslcrl", ".postgresql/root.crl").filter(|_| roots.is_some()) {
        return Err(unusable(&path, "revocation lists are not supported; move it to connect without it"));
    }
    #[expect(deprecated, reason = "the post-quantum provider needs aws-lc, a second library of cryptography")]
    let provider = Arc::new(crypto::ring::default_provider());
    let verifier = Verifier::new(roots, name == "verify-full", provider.signature_verification_algorithms);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(settings))
        .map_err(|_| invalid("ssl_min_protocol_version and ssl_max_protocol_version must permit TLSv1.2 or TLSv1.3"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let own = settings.file("sslcert", ".postgresql/postgresql.crt");
    let mut config = match own.filter(|_| settings.get("sslcertmode") != Some("disable")) {
        Some(chain) => {
            let path = settings.file("sslkey", ".postgresql/postgresql.key");
            let path = path.ok_or_else(|| invalid("sslcert needs sslkey"))?;
            let key = PrivateKeyDer::from_pem_file(&path).map_err(|error| unusable(&path, error))?;
            builder.with_client_auth_cert(certificates(&chain)?, key).map_err(|error| unusable(&chain, error))?
        }
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = settings.get("sslsni") != Some("0");
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok((modes, MakeRustlsConnect::new(config)))
}

fn versions(settings: &Settings) -> Vec<&'static SupportedProtocolVersion> {
    let limit = |parameter, default| settings.get(parameter).unwrap_or(default).to_ascii_lowercase();
    let permitted = limit("ssl_min_protocol_version", "TLSv1.2")..=limit("ssl_max_protocol_version", "TLSv1.3");
    let all = [("tlsv1.3", &TLS13), ("tlsv1.2", &TLS12)].into_iter();
    all.filter(|(name, _)| permitted.contains(&(*name).to_owned())).map(|(_, version)| version).collect()
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MirrorError> {
    CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(|error| unusable(path, error))
}

fn unusable(path: &Path, error: impl Display) -> MirrorError {
    invalid(format!("{}: {error}", path.display()))
}
