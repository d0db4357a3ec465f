//! The TLS configurations. QUIC uses TLS 1.3 with mutual authentication, and nothing else.
//!
//! A host name shows where a server was reached, not its identity. Node addresses change, and certificates would have
//! to follow. Both sides therefore verify the same facts about the other's certificate: a trusted CA issued it, it is
//! valid now, it was issued for that side of a connection, and its single name is an identity of the same cluster. The
//! dialler also states which node it expects, and rejects any other before it presents its own certificate.
//!
//! QUIC excludes TLS 1.2, session tickets and resumption (a resumed session reuses the certificate of the first one
//! without verifying it again) and early data (it can be replayed).

use std::fmt;
use std::sync::{Arc, OnceLock};

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError as TlsCertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
};

use crate::certificate::{self, CertificateNameError};
use crate::credentials::Credentials;
use crate::identity::{ClusterName, Identity};
use crate::placement::PlacementName;
use crate::revocation::{KeyFingerprint, RevokedKeys};

/// Which service a connection is for. It is negotiated in the handshake (ALPN), together with the protocol version,
/// which is the newest that both sides support ([`Connection::version`](crate::Connection::version)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alpn {
    /// `polyarch-peer/1` to `/10`: a link between two nodes. A client certificate never opens one.
    Peer,
    /// `polyarch-client/7` and `/8`: requests of a client, or of a node that acts as one.
    Client,
}

/// The oldest release whose nodes and clients can connect.
pub(crate) const RELEASE_MIN: &str = "0.9.0";

/// The known protocols: service, version and ALPN name. The newest version of each service comes first, because the
/// accepting side selects the first of its own names that the dialler offers.
const PROTOCOLS: [(Alpn, u8, &str); 18] = [
    (Alpn::Peer, 10, "polyarch-peer/10"),
    (Alpn::Peer, 9, "polyarch-peer/9"),
    (Alpn::Peer, 8, "polyarch-peer/8"),
    (Alpn::Peer, 7, "polyarch-peer/7"),
    (Alpn::Peer, 6, "polyarch-peer/6"),
    (Alpn::Peer, 5, "polyarch-peer/5"),
    (Alpn::Peer, 4, "polyarch-peer/4"),
    (Alpn::Peer, 3, "polyarch-peer/3"),
    (Alpn::Peer, 2, "polyarch-peer/2"),
    (Alpn::Peer, 1, "polyarch-peer/1"),
    (Alpn::Client, 8, "polyarch-client/8"),
    (Alpn::Client, 7, "polyarch-client/7"),
    (Alpn::Client, 6, "polyarch-client/6"),
    (Alpn::Client, 5, "polyarch-client/5"),
    (Alpn::Client, 4, "polyarch-client/4"),
    (Alpn::Client, 3, "polyarch-client/3"),
    (Alpn::Client, 2, "polyarch-client/2"),
    (Alpn::Client, 1, "polyarch-client/1"),
];

/// The same protocols for a placement. A node that knows no placements rejects these names, and so never serves its root
/// instead. The name of the placement follows after the handshake, where it is encrypted.
const PLACEMENT_PROTOCOLS: [(Alpn, u8, &str); 14] = [
    (Alpn::Peer, 10, "polyarch-placement-peer/10"),
    (Alpn::Peer, 9, "polyarch-placement-peer/9"),
    (Alpn::Peer, 8, "polyarch-placement-peer/8"),
    (Alpn::Peer, 7, "polyarch-placement-peer/7"),
    (Alpn::Peer, 6, "polyarch-placement-peer/6"),
    (Alpn::Peer, 5, "polyarch-placement-peer/5"),
    (Alpn::Peer, 4, "polyarch-placement-peer/4"),
    (Alpn::Client, 8, "polyarch-placement-client/8"),
    (Alpn::Client, 7, "polyarch-placement-client/7"),
    (Alpn::Client, 6, "polyarch-placement-client/6"),
    (Alpn::Client, 5, "polyarch-placement-client/5"),
    (Alpn::Client, 4, "polyarch-placement-client/4"),
    (Alpn::Client, 3, "polyarch-placement-client/3"),
    (Alpn::Client, 2, "polyarch-placement-client/2"),
];

/// The result of ALPN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Protocol {
    pub(crate) alpn: Alpn,
    pub(crate) version: u8,
    pub(crate) is_placed: bool,
}

impl Protocol {
    pub(crate) fn parse(name: &[u8]) -> Option<Self> {
        Self::all().find(|(_, known)| known.as_bytes() == name).map(|(protocol, _)| protocol)
    }

    /// Whether this release speaks the protocol. It negotiates an older one only to report which side is too old.
    pub(crate) fn is_supported(self) -> bool {
        self.version >= self.alpn.version_min()
    }

    fn all() -> impl Iterator<Item = (Self, &'static str)> {
        let row = |is_placed| move |(alpn, version, name)| (Self { alpn, version, is_placed }, name);
        PROTOCOLS.into_iter().map(row(false)).chain(PLACEMENT_PROTOCOLS.into_iter().map(row(true)))
    }
}

impl Alpn {
    /// The oldest version whose connections are handed over. The replica rejects older members itself, with an alarm.
    const fn version_min(self) -> u8 {
        match self {
            Self::Peer => 1,
            Self::Client => 7,
        }
    }

    fn supported(self) -> impl Iterator<Item = (Alpn, u8, &'static str)> {
        PROTOCOLS.into_iter().filter(move |(alpn, version, _)| *alpn == self && *version >= self.version_min())
    }

    /// The supported versions of the service, newest first.
    pub fn versions(self) -> impl Iterator<Item = u8> {
        self.supported().map(|(_, version, _)| version)
    }

    /// The ALPN names, one for each of [`versions`](Self::versions), in the same order.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.supported().map(|(.., name)| name)
    }
}

impl fmt::Display for Alpn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().collect::<Vec<_>>().join(" or "))
    }
}

/// The node that a dialler expects at the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expect {
    /// The node with this number and no other.
    Node(u32),
    /// Any node of the cluster: for a first contact, when only an address is known.
    AnyNode,
}

/// Why the certificate of a peer is not accepted. The connection was not opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerRefusal {
    /// Another CA issued it, possibly one with the same cluster name. Both sides need certificates of the same CA.
    #[error("the certificate was not issued by the trusted CA")]
    OtherAuthority,
    /// It has expired. Issue a new one for the peer.
    #[error("the certificate has expired")]
    Expired,
    /// It is not valid yet. Compare the clocks.
    #[error("the certificate is not valid yet; compare the clocks")]
    NotYetValid,
    /// It was issued for the other side of connections: a server cannot use a client's certificate.
    #[error("the certificate was not issued for this side of a connection")]
    WrongPurpose,
    /// It cannot be verified for another reason.
    #[error("the certificate cannot be verified: {0}")]
    Unverified(String),
    /// It is valid, but has no identity or more than one.
    #[error("the certificate {0}")]
    Name(#[from] CertificateNameError),
    /// It is valid in another cluster.
    #[error("the peer belongs to cluster {theirs}, this is cluster {ours}")]
    OtherCluster {
        /// The cluster of this side's certificate.
        ours: ClusterName,
        /// The cluster of the peer's certificate.
        theirs: ClusterName,
    },
    /// It is a client's certificate, but a node was expected.
    #[error("{found} is not a node")]
    NotANode {
        /// The peer's identity.
        found: Identity,
    },
    /// It belongs to another node than the one that was dialled. An address is out of date, or two nodes swapped
    /// addresses.
    #[error("expected node {expected} but found node {found} at this address")]
    WrongServerId {
        /// The expected server id.
        expected: u32,
        /// The peer's server id.
        found: u32,
    },
    /// Its key is revoked. Issue a new certificate, with a new key.
    #[error("the certificate is revoked")]
    Revoked,
    /// It does not list the placement of the connection.
    #[error("the certificate does not permit placement `{0}`")]
    PlacementNotPermitted(PlacementName),
}

/// *ring*, named explicitly: a library must not depend on what a process installed as its default, nor install one.
#[expect(deprecated, reason = "the post-quantum provider needs aws-lc, a second library of cryptography")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    // The order of the groups must stay: a rustls server chooses P-384, and another first group would cost a round trip.
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())))
}

pub(crate) fn sha256(bytes: &[u8]) -> Vec<u8> {
    // The suite's hash is SHA-256, as its name states. Using it saves a dependency on a hash crate.
    let suite = rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13().expect("it is a TLS 1.3 suite");
    suite.common.hash_provider.hash(bytes).as_ref().to_vec()
}

/// The configuration of an endpoint's accepting side. If it rejects the caller, the reason is in `rejection`. The
/// handshake's own error carries only text, and for a valid certificate not even that.
pub(crate) fn server_config(
    credentials: &Credentials,
    revoked: RevokedKeys,
    rejection: Arc<Rejection>,
) -> Result<QuicServerConfig, rustls::Error> {
    let verifier = MemberVerifier {
        is_mandatory: true,
        distrust: credentials.distrust(),
        chain: chain_verifier(credentials.roots())?,
        cluster: credentials.identity().cluster().clone(),
        revoked,
        rejection,
    };
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(credentials.certified_key())));
    config.alpn_protocols = Protocol::all().map(|(_, name)| name.as_bytes().to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    QuicServerConfig::try_from(config).map_err(|cause| rustls::Error::General(cause.to_string()))
}

/// The configuration of a gateway, whose clients may use TLS 1.2 and need no certificate.
pub(crate) fn gateway_config(
    credentials: &Credentials,
    revoked: RevokedKeys,
    own: Arc<CertifiedKey>,
) -> Result<rustls::ServerConfig, rustls::Error> {
    let (chain, cluster) = (chain_verifier(credentials.roots())?, credentials.identity().cluster().clone());
    let verifier = MemberVerifier {
        is_mandatory: false,
        distrust: credentials.distrust(),
        chain,
        cluster,
        revoked,
        rejection: Arc::default(),
    };
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// The configuration of a dialler. If it rejects the peer, the reason is in `refusal`, because the handshake's own
/// error carries only text.
pub(crate) fn client_config(
    credentials: &Credentials,
    revoked: RevokedKeys,
    expect: Expect,
    alpn: Alpn,
    is_placed: bool,
    refusal: Arc<OnceLock<PeerRefusal>>,
) -> Result<QuicClientConfig, rustls::Error> {
    let verifier = NodeVerifier {
        roots: credentials.roots(),
        distrust: credentials.distrust(),
        algorithms: provider().signature_verification_algorithms,
        cluster: credentials.identity().cluster().clone(),
        revoked,
        expect,
        refusal,
    };
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(credentials.certified_key())));
    let offered = Protocol::all().filter(|(protocol, _)| protocol.alpn == alpn && protocol.is_placed == is_placed);
    config.alpn_protocols = offered.map(|(_, name)| name.as_bytes().to_vec()).collect();
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config.enable_sni = false;
    QuicClientConfig::try_from(config).map_err(|cause| rustls::Error::General(cause.to_string()))
}

/// Checks that others will accept this certificate in every role that its identity has.
pub(crate) fn check_issued(
    roots: &Arc<RootCertStore>,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    identity: &Identity,
    now: UnixTime,
) -> Result<(), PeerRefusal> {
    let chain = chain_verifier(Arc::clone(roots)).map_err(|cause| refusal_of(&cause))?;
    chain.verify_client_cert(certificate, intermediates, now).map_err(|cause| refusal_of(&cause))?;
    if identity.is_node() {
        let algorithms = provider().signature_verification_algorithms;
        verify_node_chain(roots, algorithms, certificate, intermediates, now).map_err(|cause| refusal_of(&cause))?;
    }
    Ok(())
}

/// The identity in a certificate whose chain is verified, if it belongs to this cluster.
pub(crate) fn check_member(certificate: &[u8], cluster: &ClusterName) -> Result<Identity, PeerRefusal> {
    let identity = certificate::identity_of(certificate)?;
    if identity.cluster() != cluster {
        return Err(PeerRefusal::OtherCluster { ours: cluster.clone(), theirs: identity.cluster().clone() });
    }
    Ok(identity)
}

fn check_not_revoked(certificate: &[u8], revoked: &RevokedKeys) -> Result<(), PeerRefusal> {
    if revoked.contains(&KeyFingerprint::of_certificate(certificate)?) { Err(PeerRefusal::Revoked) } else { Ok(()) }
}

/// The accepting side's verifier, which requires a node or client of the cluster.
#[derive(Debug)]
struct MemberVerifier {
    is_mandatory: bool,
    distrust: Option<PeerRefusal>,
    chain: Arc<dyn ClientCertVerifier>,
    cluster: ClusterName,
    revoked: RevokedKeys,
    rejection: Arc<Rejection>,
}

/// Why the accepting side has rejected a caller.
#[derive(Debug, Default)]
pub(crate) struct Rejection {
    pub(crate) refusal: OnceLock<PeerRefusal>,
    /// The server id and the key of a node that has proved that it has a revoked key.
    pub(crate) revoked_node: OnceLock<(u32, KeyFingerprint)>,
}

impl MemberVerifier {
    /// This follows the caller's signature, because anyone can present a certificate.
    fn check_key(&self, certificate: &[u8]) -> Result<(), rustls::Error> {
        let Err(refusal) = check_not_revoked(certificate, &self.revoked) else { return Ok(()) };
        let server_id = check_member(certificate, &self.cluster).ok().and_then(|identity| identity.server_id());
        if let Some(node) = server_id.zip(KeyFingerprint::of_certificate(certificate).ok()) {
            let _ = self.rejection.revoked_node.set(node);
        }
        Err(not_wanted(refusal, &self.rejection.refusal))
    }
}

impl ClientCertVerifier for MemberVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now).inspect_err(|error| {
            let _ = self.rejection.refusal.set(refusal_of(error));
        })?;
        check_trust(self.distrust.as_ref(), &self.rejection.refusal)?;
        check_member(end_entity, &self.cluster).map_err(|refusal| not_wanted(refusal, &self.rejection.refusal))?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let valid = self.chain.verify_tls12_signature(message, certificate, signature)?;
        self.check_key(certificate).map(|()| valid)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let valid = self.chain.verify_tls13_signature(message, certificate, signature)?;
        self.check_key(certificate).map(|()| valid)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

/// The dialler's verifier, which requires the expected node of the cluster.
#[derive(Debug)]
struct NodeVerifier {
    distrust: Option<PeerRefusal>,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    cluster: ClusterName,
    revoked: RevokedKeys,
    expect: Expect,
    refusal: Arc<OnceLock<PeerRefusal>>,
}

impl NodeVerifier {
    fn check_identity(&self, certificate: &[u8]) -> Result<(), PeerRefusal> {
        let identity = check_member(certificate, &self.cluster)?;
        check_not_revoked(certificate, &self.revoked)?;
        let Some(found) = identity.server_id() else {
            return Err(PeerRefusal::NotANode { found: identity });
        };
        match self.expect {
            Expect::Node(expected) if expected != found => Err(PeerRefusal::WrongServerId { expected, found }),
            _ => Ok(()),
        }
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Err(error) = verify_node_chain(&self.roots, self.algorithms, end_entity, intermediates, now) {
            let _ = self.refusal.set(refusal_of(&error));
            return Err(error);
        }
        check_trust(self.distrust.as_ref(), &self.refusal)?;
        self.check_identity(end_entity).map_err(|refusal| not_wanted(refusal, &self.refusal))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn chain_verifier(roots: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, rustls::Error> {
    WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|cause| rustls::Error::General(cause.to_string()))
}

fn verify_node_chain(
    roots: &RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)
}

fn check_trust(distrust: Option<&PeerRefusal>, record: &OnceLock<PeerRefusal>) -> Result<(), rustls::Error> {
    distrust.map_or(Ok(()), |refusal| Err(not_wanted(refusal.clone(), record)))
}

/// Records why a valid certificate is rejected, and returns the alert `certificate_revoked` or `access_denied`.
fn not_wanted(refusal: PeerRefusal, record: &OnceLock<PeerRefusal>) -> rustls::Error {
    let cause = match refusal {
        PeerRefusal::Revoked => TlsCertificateError::Revoked,
        _ => TlsCertificateError::ApplicationVerificationFailure,
    };
    let _ = record.set(refusal);
    rustls::Error::InvalidCertificate(cause)
}

fn refusal_of(error: &rustls::Error) -> PeerRefusal {
    use TlsCertificateError as E;
    match error {
        rustls::Error::InvalidCertificate(cause) => match cause {
            // A CA with the same name and another key appears as a bad signature.
            E::UnknownIssuer | E::BadSignature => PeerRefusal::OtherAuthority,
            E::Expired | E::ExpiredContext { .. } => PeerRefusal::Expired,
            E::NotValidYet | E::NotValidYetContext { .. } => PeerRefusal::NotYetValid,
            E::InvalidPurpose | E::InvalidPurposeContext { .. } => PeerRefusal::WrongPurpose,
            other => PeerRefusal::Unverified(other.to_string()),
        },
        other => PeerRefusal::Unverified(other.to_string()),
    }
}
