//! `polyarch mirror reload`.

use clap::Args;
use polyarch_mirror::reload;
use polyarch_transport::PlacementPattern;

use super::DatabaseArguments;
use crate::failure::Failure;
use crate::terminal::{counted, note};

/// Make the mirror compare all rows once, even if that discards writes which the nodes have lost
#[derive(Debug, Args)]
#[command(after_help = "\
Needs only PostgreSQL, and does not wait. A running mirror begins within seconds, and a stopped one at its next \
start. The reload is complete when `polyarch mirror status` shows `current`.

Name only the affected placements. Without --placement, the command selects the root. A reload applies once, so the \
stream fails again at a later loss.

Example:
  polyarch mirror reload orders --placement shop-07")]
pub(crate) struct Reload {
    /// Names of mirrored keyspaces
    #[arg(value_name = "KEYSPACE", required = true)]
    keyspaces: Vec<String>,
    #[command(flatten)]
    database: DatabaseArguments,
}

impl Reload {
    pub(super) fn run(self, patterns: &[PlacementPattern]) -> Result<(), Failure> {
        let streams = self.database.run(async |database| reload(database, &self.keyspaces, patterns).await)?;
        let streams = counted(streams.len() as u64, "stream");
        note(&format!("requested a reload of {streams}; `polyarch mirror status` shows `current` when it is complete"));
        Ok(())
    }
}
