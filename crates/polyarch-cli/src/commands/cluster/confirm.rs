//! `polyarch confirm`: confirm a node's process after its start.

use clap::Args;
use polyarch_client::Client;

use crate::connection::ConnectionArguments;
use crate::coverage::{Coverage, CoverageArguments};
use crate::failure::Failure;
use crate::json::coordination::CoordinationObject;
use crate::terminal::{Output, note};

/// Confirm that a restarted node has every write that the other members have
#[derive(Debug, Args)]
#[command(after_help = "\
A process may have started on an old disk image, so it asks the other members before its first sequence id or retried \
write, and before it votes. An owner also does so before conditional writes, and before Redis writes whose reply depends \
on stored data. After a restart it needs a majority. It needs every member after \
a restore, when it becomes the owner of a range, and with restart_check = \"all-members\". Plain reads and writes never \
wait for that. This command runs the check now. It needs --node, and covers the node's root and placements.

Use --without only if the member cannot be reached, accepts no writes for this node's ranges, and this node's disk was \
not restored from an image. The exception is logged, and lasts until the member returns or the node restarts.

With --json: {\"upgrade_finished\", \"confirmed\", \"excused\", \"quiesces\"}

Example:
  polyarch confirm --without 3 --node 127.0.0.1:7401")]
pub(crate) struct Confirm {
    /// Do not wait for these members
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    without: Vec<u32>,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Confirm {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            if !connection.is_picked {
                return Err(Failure::usage("confirmation applies to one node").hint("select it with --node ADDRESS"));
            }
            if !self.without.is_empty() && is_restored(&connection.client).await {
                note("this node's disk was restored. Writes that only the excused members have can be repeated or overwritten");
            }
            connection.client.confirm(&self.without).await?;
            let mut coverage = Coverage::default();
            for (placement, client) in coverage.of_node(&connection.client).await? {
                coverage.keep(&placement, self.confirm_placement(&client).await)?;
            }
            coverage.finish(self.coverage).map_err(|failure| failure.after("the root is confirmed"))?;
            let mut output = Output::stdout();
            match self.json {
                true => {
                    let view = connection.client.coordination().await?.unwrap_or_default();
                    output.json(&CoordinationObject::from(&view))?;
                }
                false => output.line(format_args!("the node at {} is confirmed", connection.nodes[0]))?,
            }
            output.flush()
        })
    }

    /// A placement rejects the ids of members that do not hold it.
    async fn confirm_placement(&self, client: &Client) -> Result<(), Failure> {
        let peers = client.status().await?.peers;
        let mut without = self.without.clone();
        without.retain(|server_id| peers.iter().any(|peer| peer.server_id == *server_id));
        Ok(client.confirm(&without).await?)
    }
}

/// Whether the node has found evidence of a restore. The confirmation itself reports an unreachable node.
async fn is_restored(client: &Client) -> bool {
    let alarms = client.alarms().await.ok().flatten().unwrap_or_default();
    alarms.iter().any(|alarm| alarm.holds && ["voter-restored", "own-writes-lost"].contains(&alarm.name.as_str()))
}
