//! `polyarch bench`: the throughput, latency and resource use of a cluster.
//!
//! - `plan`: the requested benchmark as steps: initial records, loads, probes, catch-ups and idle periods.
//! - `cluster`: nodes that the benchmark starts, or a cluster that is already running.
//! - `load`: the load generator. `draw`: its keys and values.
//! - `lag`: the time until a write is readable on every node.
//! - `arrivals`: the catch-up of a restarted or new node.
//! - `idle`: the resource use without requests.
//! - `process`: the CPU time, memory and disk use of a process.
//! - `figures`: the results. `report` prints them as text, and `chart` draws them.

mod catch_up;
mod chart;
mod cluster;
mod figures;
mod generator;
mod idle;
mod lag;
mod load;
mod plan;
mod process;
mod progress;
mod report;

use std::fs;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use polyarch_client::Topology;
use tokio::runtime::Builder;
use toml::Table;

use self::chart::Chart;
use self::cluster::Cluster;
use self::figures::Report;
use self::plan::{Counts, Missed, Newcomer, Point, Probes, Rest, Series, Step};
use crate::connection::ConnectionArguments;
use crate::failure::Failure;
use crate::signals::{StopSignal, StopSignals};
use crate::terminal::{self, Output};
use crate::version::UNOPTIMIZED_WARNING;

/// Measure a cluster's throughput, latency and resource use.
#[derive(Debug, Args)]
#[command(after_help = "\
Starts nodes on 127.0.0.1 with mutual TLS and on-disk storage, measures them, and removes them. All benchmarks \
except `catch-up` and `bootstrap` can also measure an existing cluster.

Examples:
  polyarch bench load --clients 16 --seconds 20
  polyarch bench load mixed --distribution zipfian --value-bytes 1000
  polyarch bench load put --sustained --nodes 5 --topology star
  polyarch bench suite --chart suite.svg

docs/benchmarks.md has published results, and links to the definition of each result and of the fields of --json.")]
pub(crate) struct Bench {
    #[command(subcommand)]
    what: What,
    /// Print one JSON object
    #[arg(long, global = true)]
    json: bool,
    /// Write an SVG chart of each workload's CPU cost and throughput
    #[arg(long, global = true, value_name = "FILE")]
    chart: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Run one workload with many clients; measure throughput, latency, CPU time, traffic, syncs and memory
    Load {
        #[command(flatten)]
        point: Point,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Run the standard series of workloads and replication lag probes
    Suite {
        #[command(flatten)]
        series: Series,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Measure writes and reads as the number of records grows
    Growth {
        #[command(flatten)]
        growth: Counts,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Measure replication lag: the time until a write is readable on every node
    Lag {
        #[command(flatten)]
        probes: Probes,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Measure how long a stopped or killed node takes to restart and catch up
    CatchUp {
        #[command(flatten)]
        missed: Missed,
        #[command(flatten)]
        started: StartedCluster,
    },
    /// Measure how long a new node takes to receive all records, and the space that they use on each node
    Bootstrap {
        #[command(flatten)]
        newcomer: Newcomer,
        #[command(flatten)]
        started: StartedCluster,
    },
    /// Measure the resource use of an idle cluster
    Idle {
        #[command(flatten)]
        rest: Rest,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

/// The cluster to measure.
#[derive(Debug, Args)]
struct ClusterArguments {
    #[command(flatten)]
    started: StartedCluster,
    #[command(flatten)]
    running: RunningCluster,
}

/// The nodes that are started for the run.
#[derive(Debug, Args)]
#[command(next_help_heading = "Temporary cluster")]
struct StartedCluster {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(2..=32))]
    nodes: u32,
    /// Topology: mesh, ring or star
    #[arg(long, value_name = "NAME", default_value_t)]
    topology: Topology,
    /// Whether a write is acknowledged after or before it is synced
    #[arg(long, value_enum, default_value = "sync")]
    durability: DurabilityArgument,
    /// Log growth that triggers a checkpoint, in MiB [default: the node's default; 32 with --sustained]
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(1..=1_048_576))]
    checkpoint_log_mib: Option<u64>,
    /// Memtable size that triggers a checkpoint, in MiB [default: the node's default]
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(1..=65_536))]
    memtable_mib: Option<u64>,
    /// Any other node setting, such as `gossip.compression=always`; can be repeated
    #[arg(long, value_name = "TABLE.KEY=VALUE", value_parser = parse_setting)]
    set: Vec<Table>,
    /// Directory for the nodes' data during the run. Syncs are free on an in-memory file system [default: the system's
    /// temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// An existing cluster.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Existing cluster")]
struct RunningCluster {
    /// Measure the nodes of the profile, which must list the whole cluster and use an admin client. Writes to the
    /// keyspaces `bench`, `bench-mv` and `bench-certified`, and does not delete them
    #[arg(long)]
    #[arg(conflicts_with_all = ["nodes", "topology", "durability", "checkpoint_log_mib", "memtable_mib", "set",
        "dir"])]
    running: bool,
    /// Process ids of the nodes on this machine, in the profile's order, to measure CPU time and memory
    #[arg(long, value_name = "PID,..", value_delimiter = ',', requires = "running")]
    pids: Vec<u32>,
}

/// Parses a setting as TOML, in which a string may omit its quotes. The nodes check whether the setting exists.
fn parse_setting(text: &str) -> Result<Table, String> {
    let quoted = || text.split_once('=').map(|(key, value)| format!("{key} = {:?}", value.trim())).unwrap_or_default();
    let table = text.parse().or_else(|_| quoted().parse::<Table>()).ok();
    let is_in_table = |table: &Table| !table.is_empty() && table.values().all(toml::Value::is_table);
    let table = table.filter(is_in_table).ok_or("expected TABLE.KEY=VALUE")?;
    // These settings need their flags, so that the report has their values.
    for (key, flag) in [
        ("durability", "--durability"),
        ("checkpoint_log_mib", "--checkpoint-log-mib"),
        ("memtable_mib", "--memtable-mib"),
    ] {
        if table.get("storage").is_some_and(|storage| storage.get(key).is_some()) {
            return Err(format!("use {flag}"));
        }
    }
    Ok(table)
}

/// See [`StartedCluster::durability`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DurabilityArgument {
    /// Sync before acknowledging; acknowledged writes survive a power failure
    Sync,
    /// Sync every 100 ms
    Interval,
}

impl Bench {
    pub(crate) fn run(self, connection: &ConnectionArguments) -> Result<(), Failure> {
        let (plan, arguments) = self.what.plan();
        plan.iter().try_for_each(Step::check)?;
        if self.chart.is_some() && !plan.iter().any(|step| matches!(step, Step::Load(_))) {
            return Err(Failure::usage("--chart needs a benchmark that runs a workload"));
        }
        if let Some(warning) = UNOPTIMIZED_WARNING {
            terminal::note(warning);
        }
        // One thread, so that the clients leave the cores to the nodes.
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::system("start threads", &error))?;
        let report = runtime.block_on(run_until_stopped(&plan, &arguments, connection))?;
        let mut output = Output::stdout();
        match self.json {
            true => output.json(&report)?,
            false => output.bytes(report.to_string().as_bytes())?,
        }
        output.flush()?;
        match self.chart {
            Some(path) => {
                fs::write(&path, Chart(&report.runs).to_string()).map_err(|error| Failure::file(&path, &error))
            }
            None => Ok(()),
        }
    }
}

impl What {
    /// The steps to run, and the cluster to run them on.
    fn plan(self) -> (Vec<Step>, ClusterArguments) {
        let started_here = |started| ClusterArguments { started, running: RunningCluster::default() };
        match self {
            Self::Load { point, cluster } => (point.steps(), cluster),
            Self::Suite { series, cluster } => (series.steps(), cluster),
            Self::Growth { growth, cluster } => (growth.steps(), cluster),
            Self::Lag { probes, cluster } => (vec![Step::Lag(probes)], cluster),
            Self::CatchUp { missed, started } => (missed.steps(), started_here(started)),
            Self::Bootstrap { newcomer, started } => (newcomer.steps(), started_here(started)),
            Self::Idle { rest, cluster } => (vec![Step::Idle(rest)], cluster),
        }
    }
}

/// However the run ends, the nodes that it started are stopped.
async fn run_until_stopped(
    plan: &[Step],
    arguments: &ClusterArguments,
    connection: &ConnectionArguments,
) -> Result<Report, Failure> {
    // Each of these signals must remove the nodes.
    let mut stop_signals = StopSignals::listen()?.and_hang_up()?;
    let ClusterArguments { started, running } = arguments;
    let mut cluster = match running.running {
        true => Cluster::running(connection.settings()?, &running.pids)?,
        false if connection.placement()?.is_some() => return Err(Failure::usage("--placement needs --running")),
        false => tokio::select! {
            cluster = Cluster::start(started, plan) => cluster?,
            signal = stop_signals.next() => return Err(interrupted(signal)),
        },
    };
    let report = tokio::select! {
        report = measure(&mut cluster, plan) => report,
        signal = stop_signals.next() => Err(interrupted(signal)),
    };
    cluster.stop().await;
    report
}

async fn measure(cluster: &mut Cluster, plan: &[Step]) -> Result<Report, Failure> {
    cluster.prepare().await?;
    if cluster.is_in_memory() {
        terminal::note(
            "the nodes' data is on an in-memory file system, where syncs are free; use --dir to choose a directory \
             on disk",
        );
    }
    let mut report = Report::of(cluster);
    for step in plan {
        match step {
            Step::Fill(fill) => load::fill(cluster, fill).await?,
            Step::Load(point) => report.runs.push(load::measure(cluster, point).await?),
            Step::Lag(probes) => report.lags.push(lag::measure(cluster, probes).await?),
            Step::CatchUp(missed) => report.catch_up = Some(catch_up::catch_up(cluster, missed).await?),
            Step::Bootstrap(records) => report.bootstrap = Some(catch_up::bootstrap(cluster, *records).await?),
            Step::Idle(rest) => report.idle = Some(idle::measure(cluster, rest).await?),
        }
    }
    Ok(report)
}

fn interrupted(signal: StopSignal) -> Failure {
    Failure::stopped(
        signal,
        format_args!("the run was interrupted by {}; its temporary files were removed", signal.name()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_toml_whose_strings_may_omit_their_quotes() {
        for (text, read) in [
            ("gossip.compression=always", "[gossip]\ncompression = \"always\"\n"),
            ("storage.state_backend=\"fjall\"", "[storage]\nstate_backend = \"fjall\"\n"),
            ("gossip.compression = always", "[gossip]\ncompression = \"always\"\n"),
            ("storage.segment_mib = 16", "[storage]\nsegment_mib = 16\n"),
        ] {
            assert_eq!(parse_setting(text).unwrap().to_string(), read);
        }
        for text in ["", "gossip", "compression=always", "gossip.=always", "a b.c=1", "storage.durability=sync"] {
            assert!(parse_setting(text).is_err(), "{text:?}");
        }
    }
}
