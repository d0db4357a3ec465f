//! The contents of a certificate: its identity, validity period and fingerprints.
//!
//! A node or client certificate has exactly one `polyarch://` URI among its subject alternative names. A node's
//! certificate can also list placements, and have the mark of a restricted site. Other names, such as host names, are ignored.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
use x509_parser::time::ASN1Time;

use crate::host::Host;
use crate::identity::{ClusterName, Identity, IdentityParseError};
use crate::placement::{PlacementName, PlacementPattern};
use crate::revocation::KeyFingerprint;
use crate::{pem, tls};

/// Certificate and key files are a few kilobytes. A file larger than this is rejected without being read.
const PEM_FILE_BYTES_MAX: u64 = 256 * 1024;

/// The mark of a restricted site. Releases before 0.9 take it for a second identity, and so never admit such a site.
pub(crate) const RESTRICTED_URI: &str = "polyarch:restricted";

/// The purpose of a certificate, according to its `polyarch://` name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CertificateName {
    /// `polyarch://CLUSTER/ca`: the CA of a cluster, which issues the other certificates and opens no connections.
    Authority(ClusterName),
    /// A node or a client.
    Member(Identity),
}

impl CertificateName {
    /// The cluster that the certificate belongs to.
    pub fn cluster(&self) -> &ClusterName {
        match self {
            Self::Authority(cluster) => cluster,
            Self::Member(identity) => identity.cluster(),
        }
    }
}

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authority(cluster) => write!(f, "polyarch://{cluster}/ca"),
            Self::Member(identity) => identity.fmt(f),
        }
    }
}

impl FromStr for CertificateName {
    type Err = IdentityParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let authority = text.strip_prefix("polyarch://").and_then(|rest| rest.strip_suffix("/ca"));
        match authority {
            Some(cluster) if !cluster.contains('/') => Ok(Self::Authority(cluster.parse()?)),
            _ => Ok(Self::Member(text.parse()?)),
        }
    }
}

/// The facts about a certificate file that an operator needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSummary {
    /// The certificate's holder.
    pub name: CertificateName,
    /// The start of the validity period.
    pub not_before: SystemTime,
    /// The end of the validity period. Issue a new certificate before then.
    pub not_after: SystemTime,
    /// SHA-256 over the DER form, as 64 lower-case hexadecimal digits: what `openssl x509 -fingerprint -sha256` prints
    /// with colons.
    pub fingerprint_sha256: String,
}

impl CertificateSummary {
    /// Reads the first certificate of a PEM file's text. Nothing is verified, not even the issuer.
    ///
    /// # Errors
    ///
    /// If the text is not a certificate, or the certificate has no Polyarch name.
    pub fn from_pem(pem: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self::from_der(&pem::certificates(pem)?[0])?)
    }

    /// Like `from_pem`, for a certificate in DER.
    ///
    /// # Errors
    ///
    /// If the bytes are not a certificate, or the certificate has no Polyarch name.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateNameError> {
        let certificate = parse(der)?;
        let validity = certificate.validity();
        Ok(Self {
            name: name_of(&certificate)?,
            not_before: system_time(validity.not_before)?,
            not_after: system_time(validity.not_after)?,
            fingerprint_sha256: fingerprint_sha256(der),
        })
    }
}

/// The contents of any X.509 certificate, including that of a CA without a Polyarch name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateDetails {
    /// The Polyarch name, or the reason why there is none.
    pub name: Result<CertificateName, CertificateNameError>,
    /// The distinguished name.
    pub subject: String,
    /// Whether the certificate has the basic constraint `CA:TRUE`.
    pub is_authority: bool,
    /// The start of the validity period.
    pub not_before: SystemTime,
    /// The end of the validity period.
    pub not_after: SystemTime,
    /// As [`CertificateSummary::fingerprint_sha256`].
    pub fingerprint_sha256: String,
    /// The fingerprint of the public key.
    pub key: KeyFingerprint,
    /// The host names and addresses, which only the clients of a gateway check.
    pub hosts: Vec<Host>,
    /// The placements that the node may hold. Empty for any other certificate than a node's.
    pub placements: Vec<PlacementPattern>,
    /// Whether the node only follows the root.
    pub is_restricted: bool,
    /// The first of `clientAuth` and `serverAuth` that its extended key usage excludes.
    pub(crate) missing_usage: Option<&'static str>,
}

impl CertificateDetails {
    /// The first certificate of a PEM text, if it has a valid one. Nothing is verified.
    pub fn from_pem(text: &str) -> Option<Self> {
        Self::from_der(crate::pem::certificates(text.as_bytes()).ok()?.first()?).ok()
    }

    pub(crate) fn from_der(der: &[u8]) -> Result<Self, CertificateNameError> {
        let certificate = parse(der)?;
        let usage = certificate.extended_key_usage().map_err(|_| CertificateNameError::Malformed)?;
        Ok(Self {
            name: name_of(&certificate),
            subject: certificate.subject().to_string(),
            is_authority: certificate.is_ca(),
            not_before: system_time(certificate.validity().not_before)?,
            not_after: system_time(certificate.validity().not_after)?,
            fingerprint_sha256: fingerprint_sha256(der),
            key: KeyFingerprint::of_certificate(der)?,
            hosts: hosts_of(&certificate),
            placements: placements_of(&certificate),
            is_restricted: is_restricted(&certificate),
            missing_usage: match usage.map(|usage| (usage.value.client_auth, usage.value.server_auth)) {
                Some((false, _)) => Some("clientAuth"),
                Some((_, false)) => Some("serverAuth"),
                _ => None,
            },
        })
    }

    pub(crate) fn permits(&self, placement: &PlacementName) -> bool {
        self.placements.iter().any(|pattern| pattern.matches(placement))
    }
}

fn placements_of(certificate: &X509Certificate<'_>) -> Vec<PlacementPattern> {
    let is_node = matches!(name_of(certificate), Ok(CertificateName::Member(identity)) if identity.is_node());
    let extension = certificate.subject_alternative_name().ok().flatten().filter(|_| is_node);
    let pattern = |name: &GeneralName<'_>| match name {
        GeneralName::URI(uri) => PlacementPattern::from_uri(uri),
        _ => None,
    };
    extension.iter().flat_map(|extension| &extension.value.general_names).filter_map(pattern).collect()
}

fn is_restricted(certificate: &X509Certificate<'_>) -> bool {
    let extension = certificate.subject_alternative_name().ok().flatten();
    extension.is_some_and(|extension| extension.value.general_names.contains(&GeneralName::URI(RESTRICTED_URI)))
}

fn hosts_of(certificate: &X509Certificate<'_>) -> Vec<Host> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let host = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => name.parse().ok(),
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(bytes) {
            Ok(v4) => Some(Host::Address(v4.into())),
            Err(_) => <[u8; 16]>::try_from(bytes).ok().map(|v6| Host::Address(v6.into())),
        },
        _ => None,
    };
    extension.value.general_names.iter().filter_map(host).collect()
}

fn fingerprint_sha256(der: &[u8]) -> String {
    tls::sha256(der).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Why a certificate file cannot be used. No file was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateError {
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file is far larger than any certificate. Check the path.
    #[error("is larger than {max} bytes, so it is not a certificate or key file")]
    FileTooLarge {
        /// The limit in bytes.
        max: u64,
    },
    /// The file has no `-----BEGIN CERTIFICATE-----` block, or an incomplete one.
    #[error("is not a PEM file with complete certificates")]
    NotOneCertificate,
    /// The certificate does not carry exactly one Polyarch name.
    #[error(transparent)]
    Name(#[from] CertificateNameError),
    /// The file is binary. Convert it to PEM.
    #[error(
        "is in a binary format (DER or PKCS #12), but PEM is required; convert it with `openssl x509 -inform der`, \
         `openssl pkey -inform der` or `openssl pkcs12 -noenc`"
    )]
    Binary,
    /// The private key is encrypted. Store it without a passphrase.
    #[error("is protected by a passphrase, which is not supported; decrypt it with `openssl pkey -in FILE -out NEW`")]
    Encrypted,
}

/// Why a certificate has no identity. It was not issued for a cluster; issue one that is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateNameError {
    /// The certificate is not valid X.509.
    #[error("is not a valid X.509 certificate")]
    Malformed,
    /// The certificate has no alternative name.
    #[error("has no subject alternative name")]
    NoName,
    /// The certificate has several `polyarch://` URIs. One certificate is one identity; issue one for each.
    #[error("has {names} polyarch:// URIs; exactly one is allowed")]
    SeveralNames {
        /// The number of URIs.
        names: usize,
    },
    /// The certificate has only host names, addresses or other names that are not URIs.
    #[error("has a subject alternative name that is not a URI; a polyarch:// URI is required")]
    NotAUri,
    /// The only name is a URI, but not a valid Polyarch URI.
    #[error("has a URI that is not a valid identity: {0}")]
    Uri(#[from] IdentityParseError),
    /// A CA certificate was found where that of a node or client was expected.
    #[error("is a CA certificate; a node or client certificate is required")]
    IsAuthority,
    /// A node or client certificate was found where that of a CA was expected.
    #[error("is a node or client certificate; the CA certificate is required")]
    IsNoAuthority,
    /// A certificate in the CA file cannot issue certificates.
    #[error("has a certificate without the basic constraint CA:TRUE; only CA certificates are allowed in this file")]
    NotACa,
}

/// The identity in a certificate that was already verified against the CA.
pub(crate) fn identity_of(der: &[u8]) -> Result<Identity, CertificateNameError> {
    match name_of(&parse(der)?)? {
        CertificateName::Member(identity) => Ok(identity),
        CertificateName::Authority(_) => Err(CertificateNameError::IsAuthority),
    }
}

/// The DER form of a certificate's public key, to be compared with that of a key.
pub(crate) fn public_key_of(der: &[u8]) -> Result<Vec<u8>, CertificateNameError> {
    Ok(parse(der)?.public_key().raw.to_vec())
}

pub(crate) fn read_bounded(file: &File) -> Result<Vec<u8>, CertificateError> {
    let mut bytes = Vec::new();
    file.take(PEM_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > PEM_FILE_BYTES_MAX {
        return Err(CertificateError::FileTooLarge { max: PEM_FILE_BYTES_MAX });
    }
    Ok(bytes)
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateNameError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateNameError::Malformed),
    }
}

fn name_of(certificate: &X509Certificate<'_>) -> Result<CertificateName, CertificateNameError> {
    // Also rejects a certificate with the extension twice.
    let extension = certificate.subject_alternative_name().map_err(|_| CertificateNameError::Malformed)?;
    let names = extension.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
    let uris = names.iter().filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None });
    let (ours, others): (Vec<&str>, Vec<&str>) =
        uris.filter(|uri| *uri != RESTRICTED_URI).partition(|uri| uri.to_ascii_lowercase().starts_with("polyarch:"));
    match (ours.as_slice(), others.as_slice()) {
        ([uri], _) | ([], [uri, ..]) => Ok(uri.parse()?),
        ([], []) if names.is_empty() => Err(CertificateNameError::NoName),
        ([], []) => Err(CertificateNameError::NotAUri),
        _ => Err(CertificateNameError::SeveralNames { names: ours.len() }),
    }
}

fn system_time(time: ASN1Time) -> Result<SystemTime, CertificateNameError> {
    let seconds = Duration::from_secs(time.timestamp().unsigned_abs());
    let moment = if time.timestamp() < 0 { UNIX_EPOCH.checked_sub(seconds) } else { UNIX_EPOCH.checked_add(seconds) };
    moment.ok_or(CertificateNameError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_name_of_a_ca_is_not_an_identity() {
        let name: CertificateName = "polyarch://orders/ca".parse().unwrap();
        assert_eq!(name.to_string(), "polyarch://orders/ca");
        assert!(matches!(name, CertificateName::Authority(_)));
        assert!("polyarch://orders/ca".parse::<Identity>().is_err());
        assert!("polyarch://orders/node/ca".parse::<CertificateName>().is_err());
        // A client may be called "ca"; that does not make it a CA.
        let client: CertificateName = "polyarch://orders/client/ca".parse().unwrap();
        assert!(matches!(client, CertificateName::Member(_)));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_an_error_and_never_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            prop_assert!(CertificateSummary::from_der(&bytes).is_err());
            let _ = pem::certificates(&bytes);
        }

        #[test]
        fn a_mutated_certificate_never_panics(
            flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)
        ) {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut params = rcgen::CertificateParams::default();
            params.subject_alt_names = vec![rcgen::SanType::URI("polyarch://c/node/1".try_into().unwrap())];
            let mut der = params.self_signed(&key).unwrap().der().to_vec();
            for (at, value) in flips { let at = at.index(der.len()); der[at] = value; }
            let _ = CertificateSummary::from_der(&der);
        }
    }
}
