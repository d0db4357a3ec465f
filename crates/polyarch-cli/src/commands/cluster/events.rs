//! `polyarch events`: show the event logs of nodes.

use clap::Args;
use polyarch_client::{Client, EventView, PlacementName};

use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments, note_if_root_only};
use crate::failure::Failure;
use crate::fan_out::{FanOut, join_bounded};
use crate::json::EventObject;
use crate::json::placements::PartObject;
use crate::terminal::{Output, moment};

/// Show a node's event log: links, members, settings and alarms
#[derive(Debug, Args)]
#[command(after_help = "\
Each node keeps its own event log, which survives restarts. The command prints at most the last 1,000 events, \
newest last. A repeated alarm is logged once a minute. \"this node\" in an event is the node that responded; choose \
it with --node. With --json:
  {\"time_ms\", \"alarm\", \"text\"}

--all-nodes merges the event logs of all members by their local times, and starts each line with the server id \
(\"server_id\" with --json). It includes the event logs of their placements (\"placement\"). `polyarch alarms` lists the alarms that are active now.

Examples:
  polyarch events --node 127.0.0.1:7401 --limit 20
  polyarch events --all-nodes --alarms")]
pub(crate) struct Events {
    /// Maximum number of events; the newest are shown
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: u32,
    /// Show only alarms
    #[arg(long)]
    alarms: bool,
    /// Show the events of all members, merged by time
    #[arg(long, conflicts_with = "node")]
    all_nodes: bool,
    #[command(flatten)]
    coverage: CoverageArguments,
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

/// An event. If all nodes are queried, it has its node and its placement.
struct Found {
    server_id: Option<u32>,
    placement: Option<PlacementName>,
    event: EventView,
}

impl Events {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| {
            if self.all_nodes {
                return self.of_all(connection).await;
            }
            self.print(&self.ask(&connection.client, None, None).await?)?;
            note_if_root_only("without --all-nodes, the events cover", &connection.client).await;
            Ok(())
        })
    }

    async fn of_all(&self, connection: &Connection) -> Result<(), Failure> {
        let fan_out = FanOut::of(connection).await?;
        let mut events = Vec::new();
        let mut coverage = Coverage::default();
        for part in
            join_bounded(fan_out.answered.iter().map(|(id, answered)| self.of_node(*id, &answered.client))).await
        {
            let Some((found, covered)) = coverage.keep_member(part)? else { continue };
            events.extend(found);
            coverage.merge(covered);
        }
        events.sort_by_key(|found| found.event.time_ms);
        self.print(&events)?;
        let Some(silent) = fan_out.silent.first() else { return coverage.finish(self.coverage) };
        coverage.mention();
        let message = format!("the events of member {} are not included: {}", silent.server_id, silent.why);
        Err(Failure::unreachable(message))
    }

    async fn of_node(&self, server_id: u32, node: &Client) -> Result<(Vec<Found>, Coverage), Failure> {
        let mut coverage = Coverage::default();
        let mut events = self.ask(node, Some(server_id), None).await?;
        for (placement, client) in coverage.of_node(node).await? {
            let found = self.ask(&client, Some(server_id), Some(&placement)).await;
            events.extend(coverage.keep(&placement, found)?.into_iter().flatten());
        }
        Ok((events, coverage))
    }

    async fn ask(
        &self,
        client: &Client,
        server_id: Option<u32>,
        placement: Option<&PlacementName>,
    ) -> Result<Vec<Found>, Failure> {
        // Only this command can determine which events are alarms.
        let asked = if self.alarms { u32::MAX } else { self.limit };
        let events = client.events(asked).await?.into_iter().filter(|event| event.alarm || !self.alarms);
        Ok(events.map(|event| Found { server_id, placement: placement.cloned(), event }).collect())
    }

    /// Prints the newest events.
    fn print(&self, events: &[Found]) -> Result<(), Failure> {
        let skipped = events.len().saturating_sub(self.limit as usize);
        let mut output = Output::stdout();
        for found in &events[skipped..] {
            if self.json {
                let object = EventObject::of(found.server_id, &found.event);
                output.json(&PartObject::of(found.placement.as_ref(), object))?;
            } else {
                output.line(described(found))?;
            }
        }
        output.flush()
    }
}

fn described(Found { server_id, placement, event }: &Found) -> String {
    let node = server_id.map(|server_id| format!("{server_id}  ")).unwrap_or_default();
    let time = moment(event.time_ms);
    let alarm = if event.alarm { "ALARM  " } else { "" };
    let placement = placement.as_ref().map(|name| format!("placement {name}: ")).unwrap_or_default();
    format!("{node}{time}  {alarm}{placement}{}", event.text)
}
