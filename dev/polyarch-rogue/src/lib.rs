//! Malicious peers for tests: certificates that no CA should issue, clients that verify nothing and present any
//! certificate, and servers that accept every client.
//!
//! The crate uses QUIC and TLS directly, because `polyarch-transport` prevents all of this, and its checks are the
//! subject of the tests. No shipped crate depends on this one.
//!
//! **Panics** report all failures here, because a failure means that the test is wrong.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rcgen::{CertificateParams, Issuer, KeyPair};
pub use rcgen::{ExtendedKeyUsagePurpose, SanType};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, SignatureScheme};

/// The extended key usages of a node's certificate.
pub const BOTH_USES: [ExtendedKeyUsagePurpose; 2] =
    [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

/// A connection's close frame is sent once, and again in response to each packet. Without keep-alives, a caller that
/// does not read would probably miss it, and detect the close only by its idle timeout.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(20);

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct RawIdentity {
    certificate: CertificateDer<'static>,
    key: String,
}

impl RawIdentity {
    /// Issues a certificate with arbitrary names and usages, signed with the `ca.pem` and `ca.key` in a directory. It
    /// is valid for one day on either side of the moment `age_days` days ago.
    pub fn forge(authority: &Path, names: &[SanType], uses: &[ExtendedKeyUsagePurpose], age_days: i32) -> Self {
        let read = |name| std::fs::read_to_string(authority.join(name)).expect("the authority's files are there");
        let key = KeyPair::from_pem(&read("ca.key")).expect("it is a key");
        let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), key).expect("it is an authority's certificate");
        let mut params = CertificateParams::default();
        params.subject_alt_names = names.to_vec();
        params.extended_key_usages = uses.to_vec();
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is later than 1970");
        let today = rcgen::date_time_ymd(1970, 1, 1) + since_1970;
        let day = Duration::from_secs(24 * 60 * 60);
        let shift = day * age_days.unsigned_abs();
        let middle = if age_days < 0 { today + shift } else { today - shift };
        (params.not_before, params.not_after) = (middle - day, middle + day);
        let key = KeyPair::generate().expect("there is randomness");
        let certificate = params.signed_by(&key, &issuer).expect("the authority can sign");
        Self { certificate: certificate.der().clone(), key: key.serialize_pem() }
    }

    fn parts(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).expect("it was written here");
        (vec![self.certificate.clone()], key)
    }
}

/// A URI name, which is the kind that Polyarch uses.
pub fn uri(text: &str) -> SanType {
    SanType::URI(text.try_into().expect("it is ASCII"))
}

/// A DNS name.
pub fn dns(text: &str) -> SanType {
    SanType::DnsName(text.try_into().expect("it is ASCII"))
}

#[expect(deprecated, reason = "the nodes use this provider")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().expect("it is an address")
}

/// The configuration of a caller that accepts any server, keeps tickets, and presents this certificate, if any.
pub fn raw_client_config(identity: Option<&RawIdentity>, alpn: &str) -> rustls::ClientConfig {
    let builder = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("it is known")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anyone::default()));
    let mut config = match identity {
        Some(identity) => {
            let (chain, key) = identity.parts();
            builder.with_client_auth_cert(chain, key).expect("the key is the certificate's")
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    config
}

/// A client endpoint on loopback. Needs a tokio runtime.
pub fn raw_client(config: rustls::ClientConfig) -> quinn::Endpoint {
    let mut endpoint = quinn::Endpoint::client(loopback()).expect("loopback has ports");
    let crypto = QuicClientConfig::try_from(config).expect("it speaks TLS 1.3");
    let (mut config, mut transport) = (quinn::ClientConfig::new(Arc::new(crypto)), quinn::TransportConfig::default());
    transport.keep_alive_interval(Some(KEEP_ALIVE_INTERVAL));
    config.transport_config(Arc::new(transport));
    endpoint.set_default_client_config(config);
    endpoint
}

/// Connects to a server that should reject the caller, and waits for the error that ends the connection.
pub async fn raw_connect_error(
    server: SocketAddr,
    identity: Option<&RawIdentity>,
    alpn: &str,
) -> quinn::ConnectionError {
    let client = raw_client(raw_client_config(identity, alpn));
    match client.connect(server, "whoever").expect("it can be dialled").await {
        Ok(connection) => connection.closed().await,
        Err(error) => error,
    }
}

/// The TLS alert in an error that the other side sent, by its number in RFC 8446.
pub fn alert(error: &quinn::ConnectionError) -> Option<u64> {
    match error {
        quinn::ConnectionError::ConnectionClosed(close) => u64::from(close.error_code).checked_sub(0x100),
        _ => None,
    }
}

/// The code with which the remote application closed the connection.
pub fn close_code(error: &quinn::ConnectionError) -> Option<u64> {
    match error {
        quinn::ConnectionError::ApplicationClosed(close) => Some(close.error_code.into()),
        _ => None,
    }
}

/// A caller with a valid certificate that sends arbitrary bytes, and reads only in [`RawCaller::call`].
pub struct RawCaller {
    connection: quinn::Connection,
    /// Streams that it keeps open.
    streams: Vec<(quinn::SendStream, quinn::RecvStream)>,
    _client: quinn::Endpoint,
}

impl RawCaller {
    /// Connects. Needs a tokio runtime.
    ///
    /// # Errors
    /// If the connection is rejected or lost.
    pub async fn dial(server: SocketAddr, identity: &RawIdentity, alpn: &str) -> Result<Self, quinn::ConnectionError> {
        let client = raw_client(raw_client_config(Some(identity), alpn));
        let connection = client.connect(server, "whoever").expect("it can be dialled").await?;
        // The server confirms the admission on the first stream.
        connection.accept_uni().await?;
        Ok(Self { connection, streams: Vec::new(), _client: client })
    }

    /// Opens a stream, writes these bytes and leaves the stream open. Waits while the server's flow control blocks it.
    ///
    /// # Errors
    /// The reason for which the connection ended.
    pub async fn begin(&mut self, bytes: &[u8]) -> Result<(), String> {
        let stream = self.connection.open_bi().await.map_err(|error| error.to_string())?;
        // Store the stream before writing, because dropping it would end it.
        self.streams.push(stream);
        let (send, _) = self.streams.last_mut().expect("it was just added");
        send.write_all(bytes).await.map_err(|error| error.to_string())
    }

    /// Writes these bytes on a new unidirectional stream, as a feed is.
    pub async fn feed(&self, bytes: &[u8]) {
        let mut send = self.connection.open_uni().await.expect("the connection is open");
        send.write_all(bytes).await.expect("the server reads");
    }

    /// Sends one frame on a new stream, ends the stream, and returns the only frame of the response.
    pub async fn call(&self, frame: &[u8]) -> Vec<u8> {
        let (mut send, mut receive) = self.connection.open_bi().await.expect("the connection is open");
        let header = (frame.len() as u32).to_le_bytes();
        send.write_all(&[&header, frame].concat()).await.expect("the server reads");
        send.finish().expect("the stream is open");
        receive.read_to_end(1 << 20).await.expect("the server responds").split_off(header.len())
    }

    /// Waits until the connection is closed, and returns the reason.
    pub async fn closed(&self) -> String {
        self.connection.closed().await.to_string()
    }
}

/// A caller that tries to resume a session instead of presenting its certificate again, and to send early data.
pub struct Resumer {
    client: quinn::Endpoint,
    server: SocketAddr,
}

impl Resumer {
    /// Creates a caller that stores the tickets it receives, and has none yet. Needs a tokio runtime.
    pub fn new(server: SocketAddr, identity: &RawIdentity, alpn: &str) -> Self {
        let mut config = raw_client_config(Some(identity), alpn);
        config.enable_early_data = true;
        Self { client: raw_client(config), server }
    }

    /// Connects, reads the server's first message, and closes. Returns whether the server accepted early data.
    ///
    /// # Errors
    /// If the connection is rejected or lost.
    pub async fn connect(&self) -> Result<bool, quinn::ConnectionError> {
        let connecting = self.client.connect(self.server, "whoever").expect("it can be dialled");
        let (connection, was_early) = match connecting.into_0rtt() {
            Ok((connection, accepted)) => (connection, accepted.await),
            Err(connecting) => (connecting.await?, false),
        };
        // A ticket would come before or with it.
        let mut admission = connection.accept_uni().await?;
        let _ = admission.read_to_end(8).await;
        connection.close(0u32.into(), b"");
        Ok(was_early)
    }
}

/// A server on loopback that accepts every client, issues session tickets, and counts full handshakes. Needs a tokio
/// runtime.
pub fn raw_server(identity: &RawIdentity, alpn: &str) -> (quinn::Endpoint, Arc<Anyone>) {
    let anyone = Arc::new(Anyone::default());
    let (chain, key) = identity.parts();
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("it is known")
        .with_client_cert_verifier(Arc::clone(&anyone) as Arc<dyn ClientCertVerifier>)
        .with_single_cert(chain, key)
        .expect("the key is the certificate's");
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    config.max_early_data_size = u32::MAX;
    let crypto = QuicServerConfig::try_from(config).expect("it speaks TLS 1.3");
    let config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    (quinn::Endpoint::server(config, loopback()).expect("loopback has ports"), anyone)
}

/// Accepts any certificate, and counts the verifications.
#[derive(Debug, Default)]
pub struct Anyone {
    /// The number of verifications.
    pub asked: AtomicUsize,
}

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Anyone {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
