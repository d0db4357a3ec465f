//! `polyarch events`: show the event logs of nodes.

use clap::Args;
use polyarch_client::{Client, EventView};

use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::fan_out::FanOut;
use crate::json::EventObject;
use crate::terminal::{Output, moment};

/// Show a node's event log: links, members, settings and alarms
#[derive(Debug, Args)]
#[command(after_help = "\
Each node keeps its own event log, which survives restarts. The command prints at most the last 1,000 events, \
newest last. A repeated alarm is logged once a minute. \"this node\" in an event is the node that responded; choose \
it with --node. With --json:
  {\"time_ms\", \"alarm\", \"text\"}

--all-nodes merges the event logs of all members by their local times, and starts each line with the server id \
(\"server_id\" with --json). `polyarch alarms` lists the alarms that are active now.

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
    /// Print JSON lines
    #[arg(long)]
    json: bool,
}

impl Events {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self.all_nodes {
            true => self.of_all(connection).await,
            false => self.print(&self.ask(&connection.client, None).await?),
        })
    }

    async fn of_all(&self, connection: &Connection) -> Result<(), Failure> {
        let fan_out = FanOut::of(connection).await?;
        let mut events = Vec::new();
        for (server_id, answered) in &fan_out.answered {
            events.extend(self.ask(&answered.client, Some(*server_id)).await?);
        }
        events.sort_by_key(|(_, event)| event.time_ms);
        self.print(&events)?;
        match fan_out.silent.first() {
            None => Ok(()),
            Some(silent) => {
                let message = format!("the events of member {} are not included: {}", silent.server_id, silent.why);
                Err(Failure::unreachable(message))
            }
        }
    }

    /// Fetches the nodes' events. If all nodes are queried, each event includes its server id.
    async fn ask(&self, client: &Client, server_id: Option<u32>) -> Result<Vec<(Option<u32>, EventView)>, Failure> {
        // Only this command can determine which events are alarms.
        let asked = if self.alarms { u32::MAX } else { self.limit };
        let events = client.events(asked).await?.into_iter();
        Ok(events.filter(|event| event.alarm || !self.alarms).map(|event| (server_id, event)).collect())
    }

    /// Prints the newest events.
    fn print(&self, events: &[(Option<u32>, EventView)]) -> Result<(), Failure> {
        let skipped = events.len().saturating_sub(self.limit as usize);
        let mut output = Output::stdout();
        for (server_id, event) in &events[skipped..] {
            match self.json {
                true => output.json(&EventObject::of(*server_id, event))?,
                false => output.line(described(*server_id, event))?,
            }
        }
        output.flush()
    }
}

fn described(server_id: Option<u32>, event: &EventView) -> String {
    let node = server_id.map(|server_id| format!("{server_id}  ")).unwrap_or_default();
    let time = moment(event.time_ms);
    let alarm = if event.alarm { "ALARM  " } else { "" };
    format!("{node}{time}  {alarm}{}", event.text)
}
