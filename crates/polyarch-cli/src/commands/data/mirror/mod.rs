//! `polyarch mirror`: tables in PostgreSQL that follow keyspaces.

mod archive;
mod reload;
mod run;
mod status;

use std::fmt;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use polyarch_mirror::{Database, MirrorError};
use polyarch_transport::PlacementPattern;
use tokio::runtime::Builder;

use crate::connection::ConnectionArguments;
use crate::failure::Failure;

/// Keep tables in PostgreSQL equal to keyspaces, and archive documents there
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    Run(run::Run),
    Status(status::Status),
    Reload(reload::Reload),
    Archive(archive::ArchiveCommand),
}

impl MirrorCommand {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        match self {
            Self::Run(run) => run.run(connection),
            Self::Status(status) => status.run(connection.placement_patterns()),
            Self::Reload(reload) => reload.run(connection.placement_patterns()),
            Self::Archive(archive) => archive.run(connection),
        }
    }
}

#[derive(Args)]
struct DatabaseArguments {
    /// As for psql, such as postgresql://USER@HOST/DATABASE?sslmode=verify-full or 'host=HOST dbname=DATABASE' [default:
    /// $PGHOST, $PGDATABASE and libpq's other variables]. Keep the password in $PGPASSWORD or ~/.pgpass
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The PostgreSQL schema of the tables
    #[arg(long, value_name = "NAME", default_value = "public", value_parser = NonEmptyStringValueParser::new())]
    schema: String,
}

impl DatabaseArguments {
    fn database(&self) -> Result<Database, MirrorError> {
        Database::from_environment(self.database.as_deref(), &self.schema)
    }

    /// Runs work that needs no node.
    fn run<T>(&self, work: impl AsyncFnOnce(&Database) -> Result<T, MirrorError>) -> Result<T, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start a runtime", &error))?;
        Ok(runtime.block_on(work(&self.database()?))?)
    }
}

/// The URL can contain the password.
impl fmt::Debug for DatabaseArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseArguments").field("schema", &self.schema).finish_non_exhaustive()
    }
}

/// Removes the values of `--placement`, unless they are one name, which needs no access to the root.
fn take_patterns(connection: &mut ConnectionArguments) -> Vec<PlacementPattern> {
    if connection.selects_several() { connection.take_patterns() } else { Vec::new() }
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        match error {
            MirrorError::Polyarch(error) => error.into(),
            MirrorError::NotMirrored(_) => Self::not_found(error),
            _ if error.is_transient() => Self::unreachable(error),
            MirrorError::Settings(_) | MirrorError::LongName(_) | MirrorError::NoPlacement => Self::usage(error),
            _ => Self::refused(error),
        }
    }
}
