//! The steps from an accepted socket to a connection that a gateway can serve.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use polyarch_node::{Connector, GatewayConfig, Login, Principal};
use polyarch_transport::CredentialsError;
use polyarch_transport::tcp::{self, ServerCertificate, Stream, TlsAcceptor};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// How often a gateway's own certificate files are checked.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A client's connection, after any TLS handshake.
#[non_exhaustive]
pub struct Connection {
    /// The bytes. Flush after writing.
    pub stream: Stream,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The holder of the client certificate, or else the anonymous role if there is one.
    pub principal: Option<Principal>,
}

pub(crate) struct Handshake {
    connector: Connector,
    tls: Option<TlsAcceptor>,
    anonymous: Option<Principal>,
}

impl Handshake {
    pub(crate) fn new(connector: &Connector, settings: &GatewayConfig) -> Result<Self, CredentialsError> {
        let certificate = settings.certificate()?;
        Ok(Self {
            connector: connector.clone(),
            tls: settings.tls.then(|| TlsAcceptor { credentials: connector.credentials(), certificate }),
            anonymous: settings.anonymous_role.map(|role| connector.anonymous(role)),
        })
    }

    pub(crate) async fn open(&self, socket: TcpStream) -> io::Result<Connection> {
        tcp::configure(&socket)?;
        let (peer, local) = (socket.peer_addr()?, socket.local_addr()?);
        let (stream, certificate) = match &self.tls {
            Some(tls) => timeout(HANDSHAKE_TIME_MAX, tls.accept(socket)).await??,
            None => (Box::new(socket) as Stream, None),
        };
        let principal = match certificate.as_ref().map(Login::Certificate) {
            Some(login) => Some(self.connector.authenticate(login, peer.ip()).await.map_err(io::Error::other)?),
            None => self.anonymous.clone(),
        };
        Ok(Connection { stream, peer, local, principal })
    }

    /// Sends a message and closes the connection. The caller limits the duration.
    pub(crate) async fn reject(&self, socket: TcpStream, message: &[u8]) -> io::Result<()> {
        let mut stream = self.open(socket).await?.stream;
        stream.write_all(message).await?;
        stream.shutdown().await?;
        // Closing a socket with unread input resets the connection, which can discard the message.
        copy(&mut stream, &mut sink()).await.map(drop)
    }

    /// The gateway's own certificate, if it has one.
    pub(crate) fn certificate(&self) -> Option<ServerCertificate> {
        self.tls.as_ref()?.certificate.clone()
    }
}

/// Reloads a certificate whenever its files change, until the task is aborted.
pub(crate) async fn reload(gateway: &'static str, certificate: ServerCertificate) {
    let mut previous = Ok(false);
    loop {
        sleep(RELOAD_INTERVAL).await;
        let certificate = certificate.clone();
        let reloading = spawn_blocking(move || certificate.reload_if_changed().map_err(|error| error.to_string()));
        let Ok(result) = reloading.await else { return };
        match &result {
            Ok(true) => info!(%gateway, "reloaded the gateway's certificate"),
            Err(error) if result != previous => {
                warn!(%gateway, %error, "cannot reload the gateway's certificate; using the previous one");
            }
            _ => {}
        }
        previous = result;
    }
}
