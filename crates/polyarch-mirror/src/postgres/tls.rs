//! libpq's `sslmode` with rustls.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::{Settings, invalid};
use crate::error::MirrorError;

pub(super) fn configure(settings: &Settings) -> Result<(SslMode, MakeRustlsConnect), MirrorError> {
    let is_system = settings.get("sslrootcert") == Some("system");
    let name = settings.get("sslmode").unwrap_or(if is_system { "verify-full" } else { "prefer" });
    let mode = match name {
        _ if is_system && name != "verify-full" => return Err(invalid("sslrootcert=system needs sslmode=verify-full")),
        "disable" => SslMode::Disable,
        "allow" | "prefer" => SslMode::Prefer,
        "require" | "verify-ca" | "verify-full" => SslMode::Require,
        _ => return Err(invalid("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")),
    };
    let roots = match settings.file("sslrootcert", ".postgresql/root.crt") {
        _ if is_system => Some(root_store(rustls_native_certs::load_native_certs().certs)),
        Some(path) if mode == SslMode::Require => Some(root_store(certificates(&path)?)),
        None if name.starts_with("verify") => {
            return Err(invalid(format!("sslmode={name} needs PGSSLROOTCERT: the file of the CA, or `system`")));
        }
        _ => None,
    };
    if roots.as_ref().is_some_and(RootCertStore::is_empty) {
        return Err(invalid("sslrootcert has no certificate of a CA; `system` needs the package ca-certificates"));
    }
    let provider = Arc::new(crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { roots, checks_name: name == "verify-full", algorithms }));
    let config = match settings.file("sslcert", ".postgresql/postgresql.crt") {
        Some(chain) => {
            let path = settings.file("sslkey", ".postgresql/postgresql.key");
            let path = path.ok_or_else(|| invalid("sslcert needs sslkey"))?;
            let key = PrivateKeyDer::from_pem_file(&path).map_err(|error| unusable(&path, error))?;
            builder.with_client_auth_cert(certificates(&chain)?, key).map_err(|error| unusable(&chain, error))?
        }
        None => builder.with_no_client_auth(),
    };
    Ok((mode, MakeRustlsConnect::new(config)))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MirrorError> {
    CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(|error| unusable(path, error))
}

fn root_store(certificates: Vec<CertificateDer<'static>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

fn unusable(path: &Path, error: impl Display) -> MirrorError {
    invalid(format!("{}: {error}", path.display()))
}

/// The verifier of rustls always checks both the CA and the name, which only `verify-full` does.
#[derive(Debug)]
struct Verifier {
    roots: Option<RootCertStore>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if let Some(roots) = &self.roots {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
