//! The checks of a server's certificate, as libpq makes them.
//!
//! The verifier of rustls always checks both the CA and the name, which only `verify-full` does. It also rejects what
//! PostgreSQL's manual creates: a self-signed certificate, one of version 1, and one whose only name is its subject.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use x509_parser::time::ASN1Time;

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts any server.
    roots: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(
        roots: Option<Vec<CertificateDer<'static>>>,
        checks_name: bool,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { roots, checks_name, algorithms }
    }

    fn check_issuer(
        &self,
        roots: &[CertificateDer<'static>],
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let own = parse(certificate)?;
        let is_root = roots.contains(certificate);
        if !is_root && own.version() != X509Version::V1 {
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(roots.iter().cloned());
            let parsed = ParsedCertificate::try_from(certificate)?;
            return verify_server_cert_signed_by_trust_anchor(&parsed, &store, intermediates, now, self.algorithms.all);
        }
        let now = ASN1Time::from_timestamp(now.as_secs() as i64).map_err(|_| Error::FailedToGetCurrentTime)?;
        if !own.validity().is_valid_at(now) {
            return Err(CertificateError::Expired.into());
        }
        let has_signed = |root: X509Certificate<'_>| {
            let key = &root.public_key().subject_public_key.data;
            let signed = own.tbs_certificate.as_ref();
            root.subject() == own.issuer()
                && self
                    .algorithms
                    .all
                    .iter()
                    .any(|one| one.verify_signature(key, signed, &own.signature_value.data).is_ok())
        };
        if is_root || roots.iter().filter_map(|root| parse(root).ok()).any(has_signed) {
            return Ok(());
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(certificate)?;
        let key = &own.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        if of_scheme.flat_map(|(_, all)| *all).any(|one| one.verify_signature(key, message, signed.signature()).is_ok())
        {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding.into())
}

/// rustls applies the name constraints of an issuer only to alternative names, so a certificate then needs one.
fn check_constraints(
    roots: &[CertificateDer<'static>],
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), Error> {
    let own = parse(certificate)?;
    if !matches!(own.subject_alternative_name(), Ok(None)) || roots.contains(certificate) {
        return Ok(());
    }
    let mut chain = intermediates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    chain.push(own);
    let is_issuer = |root: &X509Certificate<'_>| chain.iter().any(|one| one.issuer() == root.subject());
    let issuers: Vec<_> = roots.iter().filter_map(|root| parse(root).ok()).filter(is_issuer).collect();
    if chain.iter().chain(&issuers).all(|one| matches!(one.name_constraints(), Ok(None))) {
        return Ok(());
    }
    Err(CertificateError::NotValidForName.into())
}

fn check_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let own = parse(certificate)?;
    if !matches!(own.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
    }
    let host = name.to_str();
    let wildcard = host.split_once('.').filter(|_| matches!(name, ServerName::DnsName(_)));
    let wildcard = wildcard.map(|(_, domain)| format!("*.{domain}"));
    let common = own.subject().iter_common_name().next().and_then(|common| common.as_str().ok());
    if common.is_some_and(|common| {
        wildcard.iter().map(String::as_str).chain([&*host]).any(|one| one.eq_ignore_ascii_case(common))
    }) {
        return Ok(());
    }
    Err(CertificateError::NotValidForName.into())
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
        if let Some(roots) = &self.roots {
            self.check_issuer(roots, certificate, intermediates, now)?;
            check_constraints(roots, certificate, intermediates)?;
        }
        if self.checks_name {
            check_name(certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = parse(certificate)?;
        rustls::crypto::verify_tls13_signature_with_raw_key(
            message,
            &own.public_key().raw.into(),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
