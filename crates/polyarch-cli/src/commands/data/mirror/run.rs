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
Creates the table KEYSPACE with a row for each document, and the view KEYSPACE_view with a column for each declared type. \
The mirror finds new placements, reconnects, and continues where it stopped. A second mirror of a table waits as a standby.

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
