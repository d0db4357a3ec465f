//! Connections to the database.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::quoting::identifier;
use super::settings::Settings;
use super::tls;
use crate::error::MirrorError;

/// The timeout of tokio-postgres covers only the socket.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeouts release the locks of a mirror whose machine has vanished. `archive` relies on durable commits.
const SESSION: &str = "
    SET polyarch.may_write = on;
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
    config: Config,
    /// With their ports, for messages.
    pub(crate) hosts: String,
    tls: MakeRustlsConnect,
    /// Quoted.
    pub(super) schema: String,
}

impl Database {
    /// Reads libpq's variables, which a URL overrides. It does not connect.
    ///
    /// # Errors
    /// [`MirrorError::Settings`], or [`MirrorError::LongName`] for the schema.
    pub fn from_environment(url: Option<&str>, schema: &str) -> Result<Self, MirrorError> {
        let settings = Settings::read(url, |name| std::env::var(name).ok())?;
        let (mode, tls) = tls::configure(&settings)?;
        let mut config = settings.config()?;
        config.ssl_mode(mode);
        let port = settings.get("port").unwrap_or("5432");
        let hosts = format!("{} port {port}", settings.get("host").unwrap_or_default());
        Ok(Self { config, hosts, tls, schema: identifier(schema)? })
    }

    pub(crate) async fn connect(&self) -> Result<Connection, MirrorError> {
        let per_host = self.config.get_connect_timeout().copied().unwrap_or_default();
        let limit = per_host.saturating_mul(self.config.get_hosts().len() as u32).saturating_add(LOGIN_TIMEOUT);
        let connected = timeout(limit, self.config.connect(self.tls.clone())).await;
        let connected = connected.map_err(|_| MirrorError::ConnectTimeout)?;
        let (client, connection) = connected.map_err(|error| MirrorError::Connect(self.hosts.clone(), error))?;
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
        promptly(client.batch_execute(&format!("SET search_path = {}; {SESSION}", self.schema))).await??;
        Ok(Connection { client, _in_use: in_use })
    }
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
