//! `polyarch placement`: create, list and erase placements.

use clap::Subcommand;
use polyarch_client::{Client, PlacementName};

use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::Coverage;
use crate::failure::Failure;
use crate::fan_out::{FanOut, join_bounded};
use crate::json::placements::{CreatedObject, PlacementObject};
use crate::terminal::{Output, note};

/// Create, list and erase placements.
#[derive(Debug, Subcommand)]
pub(crate) enum Placement {
    /// Create a placement; every member whose certificate permits it then joins it
    #[command(after_help = "\
A placement has its own keyspaces, users, Redis databases and voters. Other commands select it with --placement. The \
command runs on the first node whose certificate permits the name, and changes nothing if the placement exists. Each \
member that joins serves the placement when it has caught up.

The holders must reach each other directly or through other holders, because no other member relays for them. One end \
of each link may be behind NAT, with advertise = [\"none\"].

Never reuse the name of an earlier placement, because an old copy would merge into the new one. If both sides of a \
partition create the same name, the two placements merge when the sides meet. Until then, conditions and voters hold \
on each side separately.

With --json: {\"name\", \"created\"}

Example:
  polyarch certs node --server-id 1 --placement 'shop-*' --overwrite
  polyarch placement create shop-07
  polyarch keyspace create orders --kind doc --placement shop-07")]
    Create {
        /// The name: letters a-z, digits and `-`
        name: PlacementName,
        /// Print one JSON object
        #[arg(long)]
        json: bool,
    },
    /// List the placements and their holders
    #[command(after_help = "\
Each line has the name, its state at the responding node (open, closed or not held), and each holder's server id and \
status in the placement. With --json:
  {\"name\", \"state\", \"closed_because\", \"holders\": [{\"server_id\", \"status\", \"addresses\": [ADDR..]}]}

Example:
  polyarch placement list --node 127.0.0.1:7401")]
    List {
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    /// Delete one node's copy of a placement
    #[command(after_help = "\
The node is that of --node. Its installed certificate must no longer permit the placement, unless all other holders \
are removed. The other holders keep their copies.

To remove a holder, run the commands of the example, and install the new certificate before the last one. If the node \
keeps other placements, name them with --placement instead of --no-placements. The old certificate still permits the \
placement until it expires or is revoked.

To delete a placement, remove all holders but one. Then run this command with --force on that holder, and afterwards \
on the removed ones. Their certificates need no change.

Example:
  polyarch node drain 3 --placement eu && polyarch node remove 3 --placement eu
  polyarch certs node --server-id 3 --no-placements --overwrite
  polyarch placement erase eu --node 127.0.0.1:7403")]
    Erase {
        /// The placement
        name: PlacementName,
        /// Erase the copy of a node that was not drained; writes that only it has are lost
        #[arg(long)]
        force: bool,
    },
}

impl Placement {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::Create { name, json } => create(&connection.client.root(), &name, json).await,
            Self::List { json } => list(connection, json).await,
            Self::Erase { .. } if !connection.is_picked => {
                Err(Failure::usage("use --node to choose the node whose copy is erased"))
            }
            Self::Erase { name, force } => {
                Ok(connection.client.root().erase_placement(&connection.nodes[0], &name, force).await?)
            }
        })
    }
}

async fn create(client: &Client, name: &PlacementName, json: bool) -> Result<(), Failure> {
    let created = client.create_placement(name).await?;
    let mut output = Output::stdout();
    if json {
        output.json(&CreatedObject { name: name.as_str(), created })?;
    } else if !created {
        note(&format!("placement `{name}` exists; nothing was changed"));
    }
    output.flush()
}

async fn list(connection: &Connection, json: bool) -> Result<(), Failure> {
    let mut output = Output::stdout();
    // A node that serves no data still reports why its placements are closed.
    let views =
        if connection.is_picked { connection.client.placements().await? } else { connection.placements().await? };
    for view in views {
        let object = PlacementObject::from(&view);
        if json {
            output.json(&object)?;
        } else {
            output.line(object)?;
        }
    }
    output.flush()
}

/// A client for each placement that is open on a node that responded, with the node's server id. There are none if the
/// fan-out was for a placement.
pub(crate) async fn open_placements(
    fan_out: &FanOut,
    coverage: &mut Coverage,
) -> Result<Vec<(u32, PlacementName, Client)>, Failure> {
    let mut clients = Vec::new();
    let nodes = fan_out.answered.iter().filter(|(_, node)| node.client.placement_name().is_none());
    let lists = join_bounded(nodes.clone().map(|(_, node)| node.client.placements())).await;
    for ((server_id, node), views) in nodes.zip(lists) {
        let open = coverage.keep_member(views)?.into_iter().flatten().filter(|view| view.is_open);
        for placement in open.filter_map(|view| view.name.parse().ok()) {
            let client = node.client.placement(&placement);
            clients.push((*server_id, placement, client));
        }
    }
    Ok(clients)
}
