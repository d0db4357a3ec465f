//! `polyarch fork`: show where an origin's write sets diverged, and choose the branch to keep.
//!
//! Each origin's write sets form a hash chain, so two nodes hold the same history up to a write set if and only if its
//! hash is the same on both. A binary search finds where they diverge.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use clap::{Args, Subcommand};
use polyarch_client::{ChainHash, Client, Dot, Origin};
use polyarch_crdt::AppliedSet;
use polyarch_model::text::plural;
use polyarch_node::{NodeConfig, RepairDataError, repair, resume_repair};
use polyarch_store::{Parting, RepairError, RepairReport, chain_heads};

use super::dropped_writes::DroppedWritesFile;
use super::repair::nothing_changed;
use crate::commands::cluster::diff::{Pair, Peer};
use crate::commands::cluster::quarantine::parse_origin;
use crate::connection::{Connection, ConnectionArguments};
use crate::failure::Failure;
use crate::json::{ForkObject, KeptObject};
use crate::node_config::ConfigArguments;
use crate::signals::stoppable;
use crate::terminal::Output;

/// Show where an origin's write sets diverged, and choose the branch to keep.
#[derive(Debug, Subcommand)]
pub(crate) enum Fork {
    Show(Show),
    Keep(Keep),
}

/// Show where an origin's write sets diverge between two nodes
#[derive(Debug, Args)]
#[command(after_help = "\
Compares a node (any node of the profile, or --node) with PEER. Requires the admin role. With --json:
  {\"origin\", \"here\": ID, \"there\": ID, \"equal\", \"common\", \"differs\", \"applied_here\", \"applied_there\"}
\"common\" is the last write set known to be equal on both nodes, and \"differs\" is the first known to differ. Any \
write sets between the two are no longer in both logs. `polyarch log dump` prints the write sets after the \
divergence from each node's log.

Exit status: 0 if the branches are equal as far as both go, 1 if they diverge.

Examples:
  polyarch quarantine list --node 127.0.0.1:7401
  polyarch fork show 3-9f2c01ab 2 --node 127.0.0.1:7401")]
pub(crate) struct Show {
    /// The origin, as `quarantine list` prints it
    #[arg(value_parser = parse_origin)]
    origin: Origin,
    /// The other node: a member's server id, or its address
    peer: Peer,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Switch a stopped node to the branch that another member has
#[derive(Debug, Args)]
#[command(after_help = "\
Stop every member that has the branch to discard, and run this command for each of them. --node names a running \
member that has the branch to keep.

The origin's write sets after the divergence, and all write sets that depend on them, are written to the --left-out \
file as JSON lines for review (`polyarch repair --help` has the format). The first write set of an epoch depends on \
everything that its process had applied. The file therefore includes all writes of processes that started with the \
discarded branch.

All other data is kept: the node starts with an empty state store, fetches what the other members have, and applies \
the rest of its own log. If data to keep exists only in the node's state store, because the log was pruned, the \
command changes nothing. The old log and state store are set aside, not deleted.

Do not restart any of these members until all of them are stopped, or they replicate the discarded branch to it \
again. Then start the node, check it with `polyarch fork show`, and run `polyarch quarantine retry ORIGIN` on the \
members that have the kept branch.

With --json: {\"origin\", \"common\", \"left_out\", \"waiting\", \"set_aside\": [..]}

Example:
  polyarch fork keep 3-9f2c01ab --config node-3.toml --left-out lost.jsonl --node 127.0.0.1:7401")]
pub(crate) struct Keep {
    /// The origin, as `quarantine list` prints it
    #[arg(value_parser = parse_origin)]
    origin: Origin,
    #[command(flatten)]
    config: ConfigArguments,
    /// The file to create for the discarded write sets; it must not exist
    #[arg(long, value_name = "FILE")]
    left_out: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Fork {
    pub(crate) fn run(self, connection: ConnectionArguments) -> Result<(), Failure> {
        connection.run(async |connection| match self {
            Self::Show(show) => show.run(connection).await,
            Self::Keep(keep) => keep.run(connection).await,
        })
    }
}

/// How far two histories are known to be the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compared {
    /// The histories are equal as far as both reach.
    Equal,
    /// The histories diverge between the last seq that is known to be common, if any, and one that differs.
    Parted { common: Option<u64>, differs: u64 },
    /// The hash of the last write set that both have is not available for comparison.
    Unknown,
}

/// Bisects the range from seq 0 to `last`, the last seq that both sides have. `is_same` returns `None` if one side has
/// no hash.
async fn compare(
    last: u64,
    mut is_same: impl AsyncFnMut(u64) -> Result<Option<bool>, Failure>,
) -> Result<Compared, Failure> {
    match is_same(last).await? {
        _ if last == 0 => return Ok(Compared::Equal),
        Some(true) => return Ok(Compared::Equal),
        None => return Ok(Compared::Unknown),
        Some(false) => {}
    }
    let (mut low, mut differs, mut common) = (0, last, Some(0));
    while low + 1 < differs {
        let middle = low + (differs - low) / 2;
        match is_same(middle).await? {
            Some(false) => differs = middle,
            same => {
                // Logs are pruned from the start, so if a hash is missing, all earlier ones are too.
                low = middle;
                common = same.map(|_| middle);
            }
        }
    }
    Ok(Compared::Parted { common, differs })
}

impl Show {
    async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        let pair = Pair::find(connection, &self.peer).await?;
        let applied_here = applied(&pair.here.client, self.origin).await?;
        let applied_there = applied(&pair.there.client, self.origin).await?;
        let compared = compare(applied_here.min(applied_there), async |seq| {
            let dot = Dot::new(self.origin, seq);
            let (here, there) = (pair.here.client.chain_hash(dot).await?, pair.there.client.chain_hash(dot).await?);
            Ok(here.zip(there).map(|(here, there)| here == there))
        });
        let compared = compared.await?;
        let (common, differs) = match compared {
            Compared::Parted { common, differs } => (common, Some(differs)),
            _ => (None, None),
        };
        let object = ForkObject {
            origin: self.origin.to_string(),
            here: pair.here.server_id,
            there: pair.there.server_id,
            equal: compared == Compared::Equal,
            common,
            differs,
            applied_here,
            applied_there,
        };
        let mut output = Output::stdout();
        match compared {
            _ if self.json => output.json(&object)?,
            Compared::Equal => output.line(described(&object, compared))?,
            _ => {}
        }
        output.flush()?;
        match compared {
            Compared::Equal => Ok(()),
            Compared::Parted { .. } => Err(Failure::different(described(&object, compared))),
            Compared::Unknown => Err(log_is_gone(self.origin)),
        }
    }
}

fn described(object: &ForkObject, compared: Compared) -> String {
    let ForkObject { origin, here, there, applied_here, applied_there, .. } = object;
    let both = format!(
        "node {here} has {applied_here} of {origin}, node {there} has {applied_there}",
        applied_here = plural(applied_here, "write set")
    );
    match compared {
        Compared::Equal => format!("{both}; the branches are equal as far as both go"),
        Compared::Unknown => format!("{both}; the point of divergence is unknown"),
        Compared::Parted { common: Some(common), differs } if common + 1 == differs => format!(
            "{both}; the branches diverge after {origin}:{common}: {} on node {here}, {} on node {there}",
            applied_here - common,
            applied_there - common
        ),
        Compared::Parted { common, differs } => format!(
            "{both}; the branches are equal up to {} and differ at {origin}:{differs}",
            common.map_or_else(
                || "a position that is no longer in both logs".to_owned(),
                |seq| format!("{origin}:{seq}")
            ),
        ),
    }
}

/// The last write set of an origin that a node has applied.
async fn applied(client: &Client, origin: Origin) -> Result<u64, Failure> {
    Ok(applied_by(client).await?.seq(origin))
}

async fn applied_by(client: &Client) -> Result<AppliedSet, Failure> {
    Ok(client.status().await?.applied.into_iter().collect())
}

fn log_is_gone(origin: Origin) -> Failure {
    Failure::refused(format_args!(
        "one of the two logs no longer contains the write sets of {origin} that both nodes have applied"
    ))
}

impl Keep {
    async fn run(&self, connection: &Connection) -> Result<(), Failure> {
        if !connection.is_picked {
            return Err(Failure::usage("use --node to choose a member that has the branch to keep"));
        }
        let config = self.config.load_for(connection.client.placement_name())?;
        if resume_repair(&config)?.is_some() {
            let mut output = Output::stdout();
            output.line("completed an interrupted run, whose --left-out file is complete; start the node")?;
            return output.flush();
        }
        let kept = applied_by(&connection.client).await?;
        let common = self.common(&config, &connection.client).await?;
        let (mut left_out, origin) = (DroppedWritesFile::create(&self.left_out)?, self.origin);
        let ((repaired, left_out), signal) = stoppable("repair", move |is_stopped| {
            let parting = Parting { origin, common, kept: &kept, left_out: &mut left_out };
            (repair(&config, Some(parting), |_| !is_stopped.load(Ordering::Relaxed)), left_out)
        })
        .await?;
        let report = match (repaired, signal) {
            (Ok(report), _) => report,
            // The write sets in the file are already discarded.
            (Err(error @ RepairDataError::Repair(RepairError::NotEnded(_))), _) => return Err(error.into()),
            (Err(error), signal) => {
                left_out.remove();
                return Err(match (error, signal) {
                    (RepairDataError::Repair(RepairError::Stopped), Some(signal)) => nothing_changed(signal),
                    (error, _) => error.into(),
                });
            }
        };
        self.print(common, &report)
    }

    /// The last write set that this node and the member have in common.
    async fn common(&self, config: &NodeConfig, keeper: &Client) -> Result<u64, Failure> {
        let ours: BTreeMap<u64, ChainHash> =
            chain_heads(&config.data_dir, self.origin)?.into_iter().map(|head| (head.seq, head.hash)).collect();
        let theirs = applied(keeper, self.origin).await?;
        let Some(last) = ours.keys().copied().rfind(|seq| *seq <= theirs) else {
            return Err(Failure::refused(format_args!(
                "this node and that member have no write sets of {} to compare",
                self.origin
            ))
            .hint("use --node to choose a member that has the other branch"));
        };
        let compared = compare(last, async |seq| {
            let Some(ours) = ours.get(&seq) else { return Ok(None) };
            let theirs = keeper.chain_hash(Dot::new(self.origin, seq)).await?;
            Ok(theirs.map(|theirs| *ours == theirs))
        });
        match compared.await? {
            Compared::Equal => Err(Failure::refused(format_args!(
                "this node and that member have the same write sets of {}",
                self.origin
            ))
            .hint("nothing was changed; `polyarch quarantine retry` resumes a quarantined feed")),
            Compared::Unknown => Err(log_is_gone(self.origin)),
            // Write sets before the first known common one may differ.
            Compared::Parted { common, .. } => Ok(common.unwrap_or(0)),
        }
    }

    fn print(&self, common: u64, report: &RepairReport) -> Result<(), Failure> {
        let set_aside: Vec<String> = report.set_aside.iter().map(|path| path.display().to_string()).collect();
        let RepairReport { left_out, waiting, .. } = report;
        let mut output = Output::stdout();
        if self.json {
            let (origin, left_out, waiting) = (self.origin.to_string(), *left_out, *waiting);
            output.json(&KeptObject { origin, common, left_out, waiting, set_aside })?;
        } else {
            output.line(format_args!(
                "discarded {left_out} after {}:{common}, dependents included: {}",
                self.origin,
                self.left_out.display(),
                left_out = plural(left_out, "write set")
            ))?;
            output.line(format_args!(
                "waiting   {waiting}, to be applied after the node starts",
                waiting = plural(waiting, "write set")
            ))?;
            set_aside.iter().try_for_each(|path| output.line(format_args!("set aside {path}")))?;
            output.line(format_args!(
                "now run `{}`, and on the members that have the kept branch\n`polyarch \
                 quarantine retry {}`",
                self.config.start_command(),
                self.origin
            ))?;
        }
        output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares histories of `last` write sets that diverge after `common`, where the logs begin at `begins`.
    fn compared(last: u64, common: u64, begins: u64) -> Compared {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let compared = compare(last, async |seq| Ok((seq >= begins).then_some(seq <= common)));
        runtime.block_on(compared).ok().unwrap()
    }

    #[test]
    fn a_binary_search_finds_where_two_histories_diverge() {
        for last in 1..40 {
            for common in 0..last {
                let expected = Compared::Parted { common: Some(common), differs: common + 1 };
                assert_eq!(compared(last, common, 0), expected, "{common} of {last}");
                for begins in common + 1..=last {
                    assert_eq!(
                        compared(last, common, begins),
                        match begins {
                            1 => expected,
                            _ => Compared::Parted { common: None, differs: begins },
                        }
                    );
                }
            }
            assert_eq!(compared(last, last, 0), Compared::Equal);
            assert_eq!(compared(last, 0, last + 1), Compared::Unknown);
        }
    }
}
