//! QUIC, TLS and identities: transfers opaque frames of bytes between authenticated processes.
//!
//! The crate does not interpret frames. It has three responsibilities:
//!
//! - **Authentication.** Both sides of every connection present a certificate of a trusted CA ([`Credentials`], created
//!   by [`certs`]), and the certificate's one name is the peer's [`Identity`]. There is no anonymous mode, no host name
//!   that could stand in for an identity, and no session resumption, which would reuse an old certificate without
//!   verifying it again.
//! - **Admission.** A client certificate never opens a peer link, a member of another cluster opens no connection, and
//!   the dialler states which node it [`Expect`]s. Authorization of a known identity is decided elsewhere.
//! - **Efficient transfer of many small messages.** Long-lived streams carry length-prefixed frames, many per write and
//!   many per read ([`FrameWriter`], [`FrameReader`]).
//!
//! Gateways use [`tcp`] instead, where TLS and client certificates are optional.
//!
//! ```no_run
//! use polyarch_transport::{Alpn, Credentials, Endpoint, Expect, TransportConfig};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let credentials = Credentials::load("certs/ca.pem", "certs/node-1.pem", "certs/node-1.key")?;
//! let endpoint = Endpoint::bind(credentials, "127.0.0.1:7400".parse()?, TransportConfig::default())?;
//!
//! let peer = endpoint.connect("127.0.0.1:7401".parse()?, Expect::Node(2), Alpn::Peer).await?;
//! let (mut writer, mut reader) = peer.open_bi().await?;
//! writer.queue(b"hello");
//! writer.flush().await?;
//! let answer = reader.next(1 << 20).await?;
//! # Ok(())
//! # }
//! ```
//!
//! **Invariant.** This is the only shipped crate that uses quinn, rcgen or socket2. Apart from the mirror, which connects
//! to PostgreSQL, it is also the only one that uses rustls or x509-parser. None of their types appears in its public
//! interface. No process-wide cryptography provider is installed or used.

mod certificate;
pub mod certs;
mod config;
mod congestion;
mod connection;
mod credentials;
mod dial;
mod endpoint;
mod frame;
mod host;
mod identity;
mod liveness;
mod pem;
mod placement;
mod probing;
mod reloadable;
mod reset_key;
mod revocation;
mod stream;
pub mod tcp;
mod tls;
mod trust;
mod window_cap;

pub use certificate::{
    CertificateDetails, CertificateError, CertificateName, CertificateNameError, CertificateSummary,
};
pub use config::{ConfigError, TransportConfig};
pub use congestion::CongestionControl;
pub use connection::{CloseCode, CloseReason, Connection, ConnectionStats, StreamFrames};
pub use credentials::{Credentials, CredentialsError, describe, describe_all};
pub use dial::{ADDRESSES_MAX, DIAL_STAGGER, DialError, Obstacle, first_success, nobody_listens};
pub use endpoint::{BindError, ConnectError, Endpoint, EndpointStats, Holding};
pub use frame::{FRAME_HEADER_BYTES, FrameDecoder, FrameError};
pub use host::{Host, HostParseError};
pub use identity::{ClientName, ClusterName, Identity, IdentityParseError};
pub use placement::{PlacementName, PlacementParseError, PlacementPattern};
pub use reloadable::{CredentialFiles, FilesVersion, ReloadableCredentials};
pub use revocation::{KeyFingerprint, KeyFingerprintParseError, RevokedDial};
pub use stream::{FrameReader, FrameWriter, StreamError};
pub use tls::{Alpn, Expect, PeerRefusal};
