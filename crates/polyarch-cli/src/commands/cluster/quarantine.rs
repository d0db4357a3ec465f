//! `polyarch quarantine`: list and resume a node's quarantined feeds.

use clap::{Args, Subcommand};
use jiff::Timestamp;
use polyarch_client::{Client, Dot, ForkMember, ForkSide, NodeAddress, Origin, PauseCause, PausedView};
use polyarch_model::text::plural;

use crate::advice::quarantine_remedy;
use crate::connection::{Connection, ConnectionArguments};
use crate::coverage::{Coverage, CoverageArguments, note_if_root_only};
use crate::failure::Failure;
use crate::json::placements::PartObject;
use crate::json::{PausedObject, RetriedObject};
use crate::terminal::Output;

/// List and retry the feeds that a node has quarantined.
#[derive(Debug, Subcommand)]
pub(crate) enum Quarantine {
    /// List a node's quarantined feeds, each with its cause, start time, missing write sets and remedy
    #[command(after_help = "\
Each node quarantines feeds independently. The command queries any node of the profile, or --node, and covers its \
placements. With --json, one line per origin:
  {\"origin\", \"cause\": \"fork\"|\"poison\"|\"waits\", \"gtid\", \"reason\", \"on\",
   \"members\": [{\"server_id\", \"side\"}], \"since_ms\", \"applied\", \"behind\", \"to_do\",
   \"placement\" (unless it is the root)}
\"gtid\" is where the feed stopped: the last write set whose running hash differs, or the write set that cannot be read. \
\"on\" is the origin that the feed waits for. \"side\" is \"other\" for a member that has a different branch from \
this node, and \"stopped\" for a member that has also quarantined the origin. Fields that do not apply are null or \
empty.

Examples:
  polyarch quarantine list --node 127.0.0.1:7401
  polyarch quarantine list --json | jq -r .origin")]
    List {
        #[command(flatten)]
        coverage: CoverageArguments,
        /// Print JSON lines
        #[arg(long)]
        json: bool,
    },
    /// Resume a node's quarantined feeds from where they stopped
    #[command(after_help = "\
Run this command after fixing the cause, for example by an upgrade or a higher limit. Without ORIGIN, all \
quarantined feeds resume. A feed resumes together with the feed that it waits for, and with all feeds that wait for \
it. No write set is skipped: if the cause remains, the feed is quarantined again and an alarm is raised.

Requires the operate or admin role. With --json: {\"origins\": [ORIGIN..]}

Examples:
  polyarch quarantine retry 3-9f2c01ab --node 127.0.0.1:7401
  polyarch quarantine retry --node 127.0.0.1:7401")]
    Retry(Retry),
}

#[derive(Debug, Args)]
pub(crate) struct Retry {
    /// The origin, as `quarantine list` prints it [default: all]
    #[arg(value_name = "ORIGIN", value_parser = parse_origin)]
    origin: Option<Origin>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Quarantine {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::List { coverage, json } => list(connection, coverage, json).await,
            Self::Retry(retry) => retry.run(connection).await,
        })
    }
}

async fn list(connection: &Connection, arguments: CoverageArguments, json: bool) -> Result<(), Failure> {
    let (address, _) = connection.client.status_with_node().await?;
    let node = connection.client.only(&address);
    let mut found = vec![(None, quarantined(&node).await?)];
    let mut coverage = Coverage::default();
    for (placement, client) in coverage.of_node(&node).await? {
        if let Some(feeds) = coverage.keep(&placement, quarantined(&client).await)? {
            found.push((Some(placement), feeds));
        }
    }
    let mut output = Output::stdout();
    for (placement, feeds) in &found {
        for paused in feeds {
            if json {
                output.json(&PartObject::of(placement.as_ref(), PausedObject::from(paused)))?;
                continue;
            }
            output.line(format_args!("{}  {}", paused.origin, described(paused)))?;
            output.line(format_args!("  to do  {}", quarantine_remedy(paused)))?;
            if let Some(placement) = placement {
                output.line(format_args!("  note   add `--placement {placement}` to these commands"))?;
            }
        }
    }
    if found.iter().all(|(_, feeds)| feeds.is_empty()) && !json {
        output.line("no feed is quarantined on this node")?;
    }
    output.flush()?;
    coverage.finish(arguments)
}

async fn quarantined(client: &Client) -> Result<Vec<PausedView>, Failure> {
    Ok(client.condition().await?.map(|condition| condition.paused).unwrap_or_default())
}

impl Retry {
    async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let retried = connection.client.retry_origin(picked(connection)?, self.origin).await?;
        note_if_root_only("the retry covers", &connection.client).await;
        let mut output = Output::stdout();
        match self.json {
            true => output.json(&RetriedObject::from(&retried[..]))?,
            false if retried.is_empty() => output.line("no feed was quarantined on this node")?,
            false => {
                retried.iter().try_for_each(|origin| output.line(format_args!("{origin} resumed")))?;
                output.line(
                    "if the cause remains, the feed is quarantined again; check with `polyarch quarantine list`",
                )?;
            }
        }
        output.flush()
    }
}

/// Each node quarantines feeds independently, so it matters which one receives the request.
fn picked(connection: &Connection) -> Result<&NodeAddress, Failure> {
    connection
        .nodes
        .first()
        .filter(|_| connection.is_picked)
        .ok_or_else(|| Failure::usage("use --node to choose the node whose feeds to resume"))
}

/// An origin as nodes print it: `SERVER_ID-EPOCH`.
pub(in crate::commands) fn parse_origin(text: &str) -> Result<Origin, String> {
    let first: Result<Dot, _> = format!("{text}:1").parse();
    first.map(|dot| dot.origin).map_err(|_| {
        format!("`{text}` is not an origin; expected a server id and an epoch of 8 hex digits, such as 3-9f2c01ab")
    })
}

/// One line with the cause, the start time and the effect of a feed's quarantine.
pub(crate) fn described(paused: &PausedView) -> String {
    let why = match &paused.cause {
        PauseCause::Fork { dot, members } => format!("FORK at {dot}{}", described_sides(members)),
        PauseCause::Poison { dot, reason } => format!("{dot} cannot be read on this node: {reason}"),
        PauseCause::Waits { on } => format!("depends on {on}, whose feed is quarantined"),
    };
    format!("{why}; since {}, {} missing", moment(paused.since_ms), plural(paused.behind, "write set"))
}

fn described_sides(members: &[ForkMember]) -> String {
    let side = |member: &ForkMember| match member.side {
        ForkSide::Other => format!("member {} has a different branch", member.server_id),
        ForkSide::Stopped => format!("member {} has also quarantined the feed", member.server_id),
    };
    let sides: Vec<String> = members.iter().map(side).collect();
    if sides.is_empty() { String::new() } else { format!(" ({})", sides.join(", ")) }
}

fn moment(unix_ms: u64) -> String {
    let at = Timestamp::from_second(i64::try_from(unix_ms / 1_000).unwrap_or(i64::MAX));
    at.map_or_else(|_| format!("{unix_ms} ms"), |at| at.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const O: Origin = Origin::new(3, 0x9f2c_01ab);

    fn paused(cause: PauseCause) -> PausedView {
        PausedView { origin: O, cause, since_ms: 1_764_950_400_000, applied: 41, behind: 7 }
    }

    #[test]
    fn an_origin_is_read_as_it_is_printed() {
        assert_eq!(parse_origin(&O.to_string()), Ok(O));
        assert_eq!(parse_origin("0-9f2c01ab"), Ok(Origin::new(0, 0x9f2c_01ab)), "an origin of certified write sets");
        for text in ["3", "3-", "3-9f2c01ab:1", "0-00000000", "3-9F2C01AB", "03-9f2c01ab"] {
            assert!(parse_origin(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_quarantine_is_described_with_its_cause_start_and_remedy() {
        let members = vec![
            ForkMember { server_id: 1, side: ForkSide::Other },
            ForkMember { server_id: 2, side: ForkSide::Stopped },
        ];
        let fork = paused(PauseCause::Fork { dot: Dot::new(O, 41), members });
        assert_eq!(
            described(&fork),
            "FORK at 3-9f2c01ab:41 (member 1 has a different branch, member 2 has also quarantined the feed); \
             since 2025-12-05T16:00:00Z, 7 write sets missing"
        );
        let waits = paused(PauseCause::Waits { on: Origin::new(1, 7) });
        assert_eq!(quarantine_remedy(&waits), "resume the feed of 1-00000007; this feed resumes with it");
        let poison = paused(PauseCause::Poison { dot: Dot::new(O, 42), reason: "malformed".to_owned() });
        assert!(described(&poison).contains("3-9f2c01ab:42 cannot be read on this node: malformed"));
        assert!(quarantine_remedy(&poison).contains("polyarch quarantine retry"));
    }
}
