//! The accept loop, with its connection limit and shutdown.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use polyarch_node::{Connector, Gateway, GatewayConfig};
use polyarch_transport::CredentialsError;
use polyarch_transport::tcp::ServerCertificate;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::handshake::{self, Connection, Handshake};

/// Connections that the kernel queues. A connection pool opens many at once.
const BACKLOG: u32 = 1_024;
/// Connections over the limit that receive an error at a time. Further ones are closed without it.
const REJECTIONS_MAX: usize = 64;
const REJECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// How often and how long a listener at its limit waits for a connection to end. The kernel queues new ones meanwhile.
const SLOT_ATTEMPTS: u32 = 20;
const SLOT_WAIT: Duration = Duration::from_millis(10);
/// How long connections may take to send their last responses when the node stops.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The bound TCP port of a gateway.
pub struct Listener {
    gateway: Gateway,
    socket: TcpListener,
    address: SocketAddr,
    /// The Redis gateway's second port. It shares the TLS settings and the connection limit.
    sentinel: Option<(SocketAddr, TcpListener)>,
    connector: Connector,
    handshake: Arc<Handshake>,
    connections: ConnectionCount,
    rejections: Arc<Semaphore>,
    warned_at: Option<Instant>,
    /// Whether the last connection was rejected.
    is_full: bool,
}

/// The reason that a gateway cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The settings are invalid.
    #[error("the configuration {0}")]
    Settings(String),
    /// The gateway's own certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] CredentialsError),
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address} (TCP): {cause}")]
    Address {
        /// The configured address.
        address: SocketAddr,
        /// The system's error.
        cause: io::Error,
    },
}

/// The live number of a listener's connections.
#[derive(Debug, Clone)]
pub struct ConnectionCount {
    free: Arc<Semaphore>,
    max: usize,
    shortage: Arc<Notify>,
}

/// The signal that the node has stopped.
#[derive(Debug, Clone)]
pub struct Shutdown(Connector);

impl Listener {
    /// Binds a gateway's address, or returns `None` if the gateway is disabled. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// If the settings, the certificate or the address cannot be used.
    pub fn bind(gateway: Gateway, connector: &Connector) -> Result<Option<Self>, BindError> {
        let (name, settings) = (gateway.as_str(), gateway.config(connector.settings()));
        let Some(address) = settings.listen else { return Ok(None) };
        // An application can build settings without parsing a file.
        settings.problem().map_or(Ok(()), |problem| Err(BindError::Settings(problem)))?;
        let handshake = Arc::new(Handshake::new(connector, settings)?);
        let bind = |address| listen(address).map_err(|cause| BindError::Address { address, cause });
        let (address, socket) = bind(address)?;
        let sentinel = settings.sentinel_listen.filter(|_| gateway == Gateway::Redis).map(bind).transpose()?;
        if let Some(certificate) = handshake.certificate() {
            connector.monitor_certificate(gateway, certificate);
        }
        let rejections_max = (connector.descriptors_max() / 8).clamp(1, REJECTIONS_MAX);
        let max = connector.descriptors_max().saturating_sub(rejections_max).clamp(1, settings.connections_max);
        info!(gateway = %name, %address, tls = settings.tls, "serving a gateway");
        if let Some((address, _)) = &sentinel {
            info!(gateway = %"sentinel", %address, tls = settings.tls, "serving a gateway");
        }
        if max < settings.connections_max {
            warn!(gateway = %name, "the limit of open files allows only {max} connections; raise it to reach `connections_max`");
        }
        if settings.is_exposed() && settings.anonymous_role.is_some() {
            warn!(gateway = %name, "`anonymous_role` gives access to every host that can reach {address}");
        }
        let connections = ConnectionCount { free: Arc::new(Semaphore::new(max)), max, shortage: Arc::default() };
        let (connector, rejections) = (connector.clone(), Arc::new(Semaphore::new(rejections_max)));
        Ok(Some(Self {
            gateway,
            socket,
            address,
            sentinel,
            connector,
            handshake,
            connections,
            rejections,
            warned_at: None,
            is_full: false,
        }))
    }

    /// The node that the gateway serves.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// The gateway's settings.
    pub fn settings(&self) -> &GatewayConfig {
        self.gateway.config(self.connector.settings())
    }

    /// The gateway's own certificate, if it has one. The handle follows reloads.
    pub fn certificate(&self) -> Option<ServerCertificate> {
        self.handshake.certificate()
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bound address of `sentinel_listen`.
    pub fn sentinel_address(&self) -> Option<SocketAddr> {
        self.sentinel.as_ref().map(|(address, _)| *address)
    }

    /// A handle that counts the open connections.
    pub fn connections(&self) -> ConnectionCount {
        self.connections.clone()
    }

    /// A handle on which idle connections wait for the node to stop.
    pub fn shutdown(&self) -> Shutdown {
        Shutdown(self.connector.clone())
    }

    /// Runs `handle` on a task for each connection. A connection over the limit receives `busy` and is closed.
    ///
    /// Returns after the node has stopped. Handlers then have two seconds to finish before they are aborted.
    pub async fn serve<F, Fut>(mut self, busy: impl Into<Vec<u8>>, handle: F)
    where
        F: Fn(Connection) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let (busy, handle) = (Arc::<[u8]>::from(busy.into()), Arc::new(handle));
        let (mut connections, mut background) = (JoinSet::new(), JoinSet::new());
        background.extend(self.handshake.certificate().map(|own| handshake::reload(self.gateway.as_str(), own)));
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.connector.stopped() => break,
                Some(_) = connections.join_next() => {
                    self.connector.stats(self.gateway).open.subtract(1);
                    continue;
                }
                Some(_) = background.join_next() => continue,
                accepted = self.accept() => accepted,
            };
            let Ok((socket, peer)) = accepted.inspect_err(|error| self.warn(&error.to_string())) else {
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            let (handshake, handle, busy) = (self.handshake.clone(), handle.clone(), busy.clone());
            let slot = self.take_slot().await;
            let stats = self.connector.stats(self.gateway);
            if let Some(permit) = slot {
                stats.accepted.add(1);
                stats.open.add(1);
                connections.spawn(async move {
                    match handshake.open(socket).await {
                        Ok(connection) => handle(connection).await,
                        Err(error) => debug!(%peer, %error, "a gateway handshake failed"),
                    }
                    drop(permit);
                });
                continue;
            }
            stats.rejected.add(1);
            if let Ok(permit) = self.rejections.clone().try_acquire_owned() {
                self.warn("the connection limit is reached");
                background.spawn(async move {
                    // The connection is closed whether or not the client receives the message.
                    let _ = timeout(REJECTION_TIME_MAX, handshake.reject(socket, &busy)).await;
                    drop(permit);
                });
            }
        }
        drop(self);
        // Dropping the sets aborts the remaining tasks.
        let _ = timeout(DRAIN_TIME_MAX, async { while connections.join_next().await.is_some() {} }).await;
    }

    /// Connections that are about to be rejected or closed must not cost others their slot. Only the first of several
    /// rejections waits for them.
    async fn take_slot(&mut self) -> Option<OwnedSemaphorePermit> {
        let ConnectionCount { free, shortage, .. } = &self.connections;
        let mut slot = free.clone().try_acquire_owned().ok();
        for _ in 0..SLOT_ATTEMPTS {
            if slot.is_some() {
                break;
            }
            shortage.notify_waiters();
            if self.is_full {
                break;
            }
            slot = timeout(SLOT_WAIT, free.clone().acquire_owned()).await.ok().and_then(Result::ok);
        }
        self.is_full = slot.is_none();
        slot
    }

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let Some((_, sentinel)) = &self.sentinel else { return self.socket.accept().await };
        tokio::select! {
            accepted = self.socket.accept() => accepted,
            accepted = sentinel.accept() => accepted,
        }
    }

    fn warn(&mut self, reason: &str) {
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            warn!(gateway = %self.gateway.as_str(), open = self.connections.open(), reason, "cannot accept connections");
        }
    }
}

impl ConnectionCount {
    /// The number of open connections.
    pub fn open(&self) -> usize {
        self.max - self.free.available_permits()
    }

    /// Completes when a new connection finds no free slot. Cancel safe.
    pub async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// The limit, which is below `connections_max` if file descriptors are scarce.
    pub fn max(&self) -> usize {
        self.max
    }
}

impl Shutdown {
    /// Completes when the node has stopped. Cancel safe.
    pub async fn wait(&self) {
        self.0.stopped().await;
    }
}

fn listen(address: SocketAddr) -> io::Result<(SocketAddr, TcpListener)> {
    let listener = polyarch_transport::tcp::listen(address, BACKLOG)?;
    Ok((listener.local_addr()?, listener))
}
