//! TCP connections of gateways, with optional TLS.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use rustls::sign::CertifiedKey;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;

use crate::certificate::CertificateDetails;
use crate::certs::Renewals;
use crate::credentials::{CredentialsError, certified_key, check_validity, load_key, read_certificates};
use crate::identity::ClientName;
use crate::reloadable::{FilesVersion, ReloadableCredentials, file_version};
use crate::revocation::KeyFingerprint;
use crate::{certificate, tls};

/// The idle time after which the kernel probes a connection, so that those of lost hosts are closed.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + Sync {
    /// The socket below any TLS.
    fn socket(&self) -> &TcpStream;

    /// The host name that a TLS client has asked for (SNI).
    fn server_name(&self) -> Option<&str> {
        None
    }
}

impl Duplex for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }
}

impl Duplex for tokio_rustls::server::TlsStream<TcpStream> {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }

    fn server_name(&self) -> Option<&str> {
        self.get_ref().1.server_name()
    }
}

/// A TCP connection, with or without TLS. Written bytes may be buffered until a flush.
pub type Stream = Box<dyn Duplex>;

/// A client certificate that a TLS handshake has verified.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientCertificate {
    /// The client's name.
    pub name: ClientName,
    /// The key, which may be revoked later.
    pub key: KeyFingerprint,
}

/// The server side of TLS over TCP. Client certificates are optional, and are verified as over QUIC.
#[derive(Debug)]
pub struct TlsAcceptor {
    /// The trusted CAs, the revoked keys and the default server certificate.
    pub credentials: ReloadableCredentials,
    /// A server certificate that replaces the default.
    pub certificate: Option<ServerCertificate>,
}

/// A reloadable server certificate of any CA. Clones share it.
#[derive(Debug, Clone)]
pub struct ServerCertificate {
    certificate: PathBuf,
    key: PathBuf,
    current: watch::Sender<Loaded>,
    renewals: Arc<OnceLock<Renewals>>,
}

#[derive(Debug)]
struct Loaded {
    version: FilesVersion,
    details: CertificateDetails,
    key: Arc<CertifiedKey>,
}

/// Listens on an address. On Linux, the host need not have that address yet. Must be called on a tokio runtime.
///
/// # Errors
/// If the address cannot be bound.
pub fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    // The option also applies to IPv6. If a sandbox lacks it, `bind` reports a missing address.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(&socket).set_freebind_v4(true);
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Disables Nagle's algorithm and enables keepalive probes.
///
/// # Errors
/// If the connection has already failed.
pub fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    SockRef::from(socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
}

/// Lets writes follow the progress of the line. Otherwise Linux accepts megabytes, and then no write until a third of them
/// has left, which on a slow line looks like a peer that has stopped reading.
pub fn limit_unsent(socket: &TcpStream) {
    // A sandbox can lack the option.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(socket).set_tcp_notsent_lowat(32 << 10);
    #[cfg(not(target_os = "linux"))]
    let _ = socket;
}

impl TlsAcceptor {
    /// Performs a handshake with the current certificates. The caller limits its duration.
    ///
    /// # Errors
    /// If the handshake fails, or the peer presents anything but a valid client certificate of this cluster.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<(Stream, Option<ClientCertificate>)> {
        let credentials = self.credentials.current();
        let own = self.certificate.as_ref().map(|own| own.current.borrow().key.clone());
        let own = own.unwrap_or_else(|| credentials.certified_key());
        let config = tls::gateway_config(&credentials, self.credentials.revoked(), own).map_err(io::Error::other)?;
        let stream = tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(socket).await?;
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let client = presented.map(|der| client_of(der).ok_or_else(|| io::Error::other("not a client certificate")));
        Ok((Box::new(stream), client.transpose()?))
    }
}

impl ServerCertificate {
    /// Loads a PEM certificate chain and its private key.
    ///
    /// # Errors
    /// If a file is invalid, the certificate is not valid now, or the key does not match it.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, CredentialsError> {
        let loaded = Self::load_ignoring_dates(certificate, key)?;
        check_validity(certificate, &loaded.current.borrow().details, SystemTime::now())?;
        Ok(loaded)
    }

    /// As [`ServerCertificate::load`], but leaves the check of the dates to the clients, which have their own clocks.
    ///
    /// # Errors
    /// If a file is invalid, or the key does not match the certificate.
    pub fn load_ignoring_dates(certificate: &Path, key: &Path) -> Result<Self, CredentialsError> {
        let current = watch::Sender::new(read(certificate, key)?);
        Ok(Self { certificate: certificate.to_owned(), key: key.to_owned(), current, renewals: Arc::default() })
    }

    /// Loads the files again if they have changed, and returns whether it did. Blocks while it reads.
    ///
    /// # Errors
    /// As [`ServerCertificate::load`]. The previous certificate stays in use.
    pub fn reload_if_changed(&self) -> Result<bool, CredentialsError> {
        let path = self.renewals.get().map_or_else(|| self.certificate.clone(), |all| all.newest(&self.certificate));
        let version = version(&path, &self.key);
        let has_changed = self.current.borrow().version != version;
        if has_changed {
            let loaded = read(&path, &self.key)?;
            check_validity(&path, &loaded.details, SystemTime::now())?;
            self.current.send_replace(loaded);
        }
        Ok(has_changed)
    }

    /// Prefers a delivered renewal to the configured file from now on.
    pub fn follow(&self, renewals: Renewals) {
        self.renewals.get_or_init(|| renewals);
        // The next reload reports an error.
        let _ = self.reload_if_changed();
    }

    /// The certificate that is in use.
    pub fn details(&self) -> CertificateDetails {
        self.current.borrow().details.clone()
    }

    /// When the certificate that is in use expires.
    pub fn not_after(&self) -> SystemTime {
        self.current.borrow().details.not_after
    }

    /// Whether the certificate that is in use is valid for a host name or address, which has no port.
    pub fn covers(&self, host: &str) -> bool {
        host.parse().is_ok_and(|host| self.current.borrow().details.hosts.iter().any(|own| own.covers(&host)))
    }
}

fn version(certificate: &Path, key: &Path) -> FilesVersion {
    FilesVersion([None, file_version(certificate), file_version(key)])
}

fn read(certificate: &Path, key: &Path) -> Result<Loaded, CredentialsError> {
    let version = version(certificate, key);
    let chain = read_certificates(certificate.into())?;
    let key = Arc::new(certified_key(&chain, load_key(key.into())?, certificate, key)?);
    Ok(Loaded { version, details: chain[0].0.clone(), key })
}

fn client_of(der: &[u8]) -> Option<ClientCertificate> {
    let name = certificate::identity_of(der).ok()?.client_name()?.clone();
    Some(ClientCertificate { name, key: KeyFingerprint::of_certificate(der).ok()? })
}
