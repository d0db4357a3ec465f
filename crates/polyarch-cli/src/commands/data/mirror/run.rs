//! `polyarch mirror run`.

use std::io;
use std::net::SocketAddr;

use clap::Args;
use polyarch_mirror::{Mirror, Source};
use tokio::net::TcpListener;
use tracing::info;

use super::{DatabaseArguments, take_patterns};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::logging::{self, LogFormat};
use crate::signals::StopSignals;

/// Keep a table equal to each keyspace, until the command is stopped
#[derive(Debug, Args)]
#[command(after_help = "\
Creates the table KEYSPACE with a row for each document, and the view KEYSPACE_view with a column for each declared \
type. Without --placement, it follows the root. The mirror finds a new placement within 10 seconds, and a new type \
within a minute. It refuses a table or view that it has not created; --schema keeps its tables apart from yours.

A wrong password, certificate or keyspace ends the command at its start. The mirror waits for a server that is down, \
and for a named placement that no reachable node holds. After every later error, it reconnects and continues where it \
stopped.

A second mirror of a table waits as a standby, whatever its placements. It takes over immediately if the first mirror \
ends, and after 30 seconds if the first mirror hangs or its machine vanishes. A transaction of a hanging mirror can \
keep its rows locked for five minutes.

--database, libpq's variables, service files and ~/.pgpass work as for psql. Revocation lists, Kerberos and \
require_auth are rejected. The role must be able to create tables, including temporary ones. A pooler must be in \
session mode.

By default, the connection uses TLS if the server offers it, and verifies nothing. If that handshake or login fails, \
the mirror does not try again in clear text.

--metrics serves these metrics. A node that stops responding is noticed after about 20 seconds.
  polyarch_mirror_active          1 if this process maintains the table
  polyarch_mirror_lag_seconds     for how long the stream has been loading, failing or stopped
  polyarch_mirror_failing         1 while the stream fails
  polyarch_mirror_keys_total      the keys that the stream has received
  polyarch_mirror_listings_total  the listings of all documents

Example:
  PGHOST=reports PGDATABASE=retail polyarch mirror run orders stock --placement 'shop-*'")]
pub(crate) struct Run {
    /// Names of keyspaces of the kind doc
    #[arg(value_name = "KEYSPACE", required = true)]
    keyspaces: Vec<String>,
    #[command(flatten)]
    database: DatabaseArguments,
    /// Serve /metrics for Prometheus at this address, such as 127.0.0.1:7410
    #[arg(long, value_name = "ADDR")]
    metrics: Option<SocketAddr>,
    /// Format of the log on standard error; $RUST_LOG sets its level
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
}

impl Run {
    pub(super) fn run(self, mut connection: ConnectionArguments) -> Result<(), Failure> {
        logging::start(self.log_format, None)?;
        let database = self.database.database()?;
        let patterns = take_patterns(&mut connection);
        connection.run(async |connection| {
            let source = Source::new(&connection.bulk_client(), patterns);
            let mirror = Mirror::new(source, database, &self.keyspaces)?;
            let mut signals = StopSignals::listen()?;
            let listener = self.listen().await.map_err(|error| Failure::system("listen at --metrics", &error))?;
            tokio::select! {
                error = mirror.run(listener) => Err(error.into()),
                _ = signals.next() => Ok(()),
            }
        })
    }

    async fn listen(&self) -> io::Result<Option<TcpListener>> {
        let Some(address) = self.metrics else { return Ok(None) };
        let listener = TcpListener::bind(address).await?;
        info!("serving http://{}/metrics", listener.local_addr()?);
        Ok(Some(listener))
    }
}
