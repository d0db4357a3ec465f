//! Connections to the database.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OnceCell, oneshot};
use tokio::time::{sleep, timeout};
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::quoting::identifier;
use super::settings::{Server, Settings};
use super::tls;
use crate::error::MirrorError;

/// The timeout of tokio-postgres covers only the socket.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
const SECOND_LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often each of two connections asks for its server process.
const PROBES: usize = 3;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeouts release the locks of a mirror whose machine has vanished. `archive` relies on durable commits.
const SESSION: &str = "
    SET client_min_messages = warning;
    SET default_transaction_isolation = 'read committed';
    SET statement_timeout = 0;
    SET idle_in_transaction_session_timeout = '5min';
    SET tcp_keepalives_idle = 15;
    SET tcp_keepalives_interval = 5;
    SET tcp_keepalives_count = 3;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'";

/// The address of a schema in PostgreSQL, with the login.
#[derive(Clone)]
pub struct Database {
    settings: Settings,
    /// With their ports, for messages.
    pub(crate) hosts: String,
    /// Quoted.
    pub(super) schema: String,
    /// Set once a connection is known to keep its session.
    has_sessions: Arc<OnceCell<()>>,
}

impl Database {
    /// Reads libpq's variables, which `url` overrides. That is a URL, `KEYWORD=VALUE` pairs or a database's name. It does
    /// not connect.
    ///
    /// # Errors
    /// [`MirrorError::Settings`], or [`MirrorError::LongName`] for the schema.
    pub fn from_environment(url: Option<&str>, schema: &str) -> Result<Self, MirrorError> {
        let settings = Settings::read(url, |name| std::env::var(name).ok())?;
        let mut hosts = Vec::new();
        for server in settings.servers()? {
            attempts(&settings, &server)?;
            hosts.push(format!("{} port {}", server.host, server.port));
        }
        Ok(Self { settings, hosts: hosts.join(", "), schema: identifier(schema)?, has_sessions: Arc::default() })
    }

    pub(crate) async fn connect(&self) -> Result<Connection, MirrorError> {
        let connection = self.log_in().await?;
        self.has_sessions.get_or_try_init(|| self.check_session(&connection)).await?;
        promptly(connection.batch_execute(&format!("SET search_path = {}; {SESSION}", self.schema))).await??;
        Ok(connection)
    }

    /// Fails if a pooler shares its sessions between clients. The mirror's locks and settings would pass to others.
    async fn check_session(&self, first: &Connection) -> Result<(), MirrorError> {
        // A role or a pool can have only one connection, which then is not shared.
        let Ok(Ok(second)) = timeout(SECOND_LOGIN_TIMEOUT, self.log_in()).await else { return Ok(()) };
        let mut processes = Vec::new();
        for connection in [first, &second].repeat(PROBES) {
            let Ok(found) = timeout(SECOND_LOGIN_TIMEOUT, connection.simple_query("SELECT pg_backend_pid()")).await
            else {
                return Ok(());
            };
            processes.extend(found?.iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                _ => None,
            }));
        }
        let is_kept = processes.chunks(2).all(|pair| pair == &processes[..2] && pair[0] != pair[1]);
        if is_kept { Ok(()) } else { Err(MirrorError::SharedSessions(self.hosts.clone())) }
    }

    /// Tries each host and each mode of TLS. It reads the files again, because passwords and certificates change.
    async fn log_in(&self) -> Result<Connection, MirrorError> {
        let mut failure = None;
        for server in self.settings.servers()? {
            let (configs, tls) = attempts(&self.settings, &server)?;
            let mut first = None;
            for config in configs {
                let error = match self.attempt(&config, &tls).await {
                    Err(error @ (MirrorError::Connect(..) | MirrorError::ConnectTimeout)) => error,
                    // That includes a failed handshake, because the next host could have no TLS.
                    result => return result,
                };
                let may_need_tls = error.may_need_tls();
                first.get_or_insert(error);
                if !may_need_tls {
                    break;
                }
            }
            // One host that may come back is a reason to keep trying.
            failure = failure.filter(MirrorError::is_transient).or(first);
        }
        Err(failure.expect("there is a server, and a mode for it"))
    }

    async fn attempt(&self, config: &Config, tls: &MakeRustlsConnect) -> Result<Connection, MirrorError> {
        let limit = config.get_connect_timeout().copied().unwrap_or_default().saturating_add(LOGIN_TIMEOUT);
        let connected = timeout(limit, config.connect(tls.clone())).await.map_err(|_| MirrorError::ConnectTimeout)?;
        let (client, connection) =
            connected.map_err(|error| MirrorError::of_connection(self.hosts.clone(), config.get_ssl_mode(), error))?;
        if let Some(encoding) = connection.parameter("server_encoding").filter(|encoding| *encoding != "UTF8") {
            return Err(MirrorError::Encoding(encoding.to_owned()));
        }
        // It ends with the client, whose calls report its failure.
        let task = tokio::spawn(connection);
        let (in_use, dropped) = oneshot::channel::<()>();
        tokio::spawn(async move {
            let _ = dropped.await;
            sleep(CLOSE_TIMEOUT).await;
            task.abort();
        });
        Ok(Connection { client, _in_use: in_use })
    }
}

/// The configurations to try at a server. A local socket has no TLS.
fn attempts(settings: &Settings, server: &Server) -> Result<(Vec<Config>, MakeRustlsConnect), MirrorError> {
    let (modes, tls) = tls::configure(settings)?;
    let modes = if server.is_socket() { &[SslMode::Disable] } else { modes };
    let config = settings.config(server)?;
    Ok((modes.iter().map(|mode| config.clone().ssl_mode(*mode).clone()).collect(), tls))
}

/// A client whose socket closes after a drop, even if a response is pending.
pub(crate) struct Connection {
    client: Client,
    _in_use: oneshot::Sender<()>,
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut Client {
        &mut self.client
    }
}

/// Limits the wait for short statements, because a frozen server or proxy still acknowledges keepalives.
pub(crate) async fn promptly<T>(statements: impl Future<Output = T>) -> Result<T, MirrorError> {
    timeout(RESPONSE_TIMEOUT, statements).await.map_err(|_| MirrorError::ResponseTimeout)
}
