//! The plan of a benchmark: steps that run in sequence on one cluster.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};

use super::cluster::{CERTIFIED_KEYSPACE, KEYSPACE, MV_KEYSPACE};
use crate::failure::Failure;

/// Keys that one request of [`Workload::Batch`] puts.
pub(super) const BATCH_KEYS: u64 = 100;

/// The default number of clients per connection. An application's tasks share one client, so more clients here
/// represent more applications.
const CLIENTS_PER_CONNECTION: u32 = 16;

/// The default number of keys.
const KEYS: u64 = 100_000;

/// The default duration of a load.
const SECONDS: u64 = 10;

/// The minimum duration of a sustained load.
const SUSTAINED_SECONDS_MIN: u64 = 60;

/// The time limit of a sustained load that waits for checkpoints.
const SUSTAINED_MAX: Duration = Duration::from_secs(15 * 60);

/// The time limit of a load that counts requests.
const REQUESTS_MAX: Duration = Duration::from_secs(60 * 60);

/// The default number of probe writes.
const PROBES: u64 = 300;

/// One step of a benchmark. All except the first kind are measured.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Fill(Fill),
    Load(Point),
    Lag(Probes),
    CatchUp(Missed),
    /// A new node joins a cluster that has this many records.
    Bootstrap(u64),
    Idle(Rest),
}

/// The initial records, each of which is written once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fill {
    pub(super) keyspace: &'static str,
    /// The number of records that already exist.
    pub(super) present: u64,
    pub(super) records: Records,
}

/// A load: a number of clients that run the same workload.
#[derive(Debug, Clone, Args)]
pub(super) struct Point {
    /// The workload that each client runs
    #[arg(value_enum, default_value = "put")]
    pub(super) workload: Workload,
    /// Number of concurrent clients; the default for `hot` is 3
    #[arg(long, value_name = "N", default_value_if("workload", "hot", "3"), default_value_t = 64)]
    #[arg(value_parser = value_parser!(u32).range(1..=4_096))]
    pub(super) clients: u32,
    /// Requests that each client keeps in flight
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_024))]
    pub(super) pipeline: u32,
    /// Number of connections that the clients share [default: one per 16 clients]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=256))]
    pub(super) connections: Option<u32>,
    /// The nodes that receive requests; the default for `hot` and `pair` is all
    #[arg(long, value_enum, default_value = "one")]
    #[arg(default_value_ifs([("workload", "hot", "all"), ("workload", "pair", "all")]))]
    pub(super) at: Placement,
    /// Stop after this many requests, or after an hour
    #[arg(long, value_name = "N", conflicts_with_all = ["seconds", "sustained"])]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    pub(super) requests: Option<u64>,
    #[command(flatten)]
    pub(super) length: Length,
    #[command(flatten)]
    pub(super) records: Records,
}

/// The requests that the clients of a load send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    /// Put a value
    Put,
    /// Get a value; all keys are written beforehand
    Get,
    /// Put and get at random, in equal shares
    Mixed,
    /// Put 100 values in one atomic write; each value counts as an operation
    Batch,
    /// Put one of 100 keys that all clients write concurrently on different nodes
    Hot,
    /// Put one of many keys on two nodes concurrently; both puts count
    Pair,
    /// Get a key of a multi-value keyspace, then put a value with that read's context
    Mv,
    /// Put a value in a certified keyspace, whose voters are the first three nodes; with --running, the cluster needs voters
    Certified,
}

/// The nodes that receive requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Placement {
    /// The first node
    One,
    /// All nodes, assigned to the clients round-robin
    All,
}

/// The duration of a load.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Length {
    /// Stop after this many seconds [default: 10; 60 with --sustained]
    #[arg(long, value_name = "S", value_parser = value_parser!(u64).range(1..=3_600))]
    pub(super) seconds: Option<u64>,
    /// Run for at least 60 s and until every node has finished two checkpoints, but at most 15 minutes
    #[arg(long)]
    pub(super) sustained: bool,
    /// Seconds to run the load before measurement starts
    #[arg(long, value_name = "S", default_value_t = 2, value_parser = value_parser!(u64).range(0..=600))]
    pub(super) warm_up: u64,
}

/// The number of keys and their access distribution.
#[derive(Debug, Clone, Copy, Args)]
#[command(next_help_heading = "Keys and values")]
pub(super) struct Records {
    /// Number of keys; the default for `hot` is 100
    #[arg(long, value_name = "N", default_value_if("workload", "hot", "100"), default_value_t = KEYS)]
    #[arg(value_parser = value_parser!(u64).range(1..=100_000_000))]
    pub(super) keys: u64,
    /// Distribution of requests over the keys
    #[arg(long, value_enum, default_value = "uniform")]
    pub(super) distribution: Distribution,
    #[command(flatten)]
    pub(super) sizes: Sizes,
}

/// The distribution of requests over the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Distribution {
    /// All keys are equally likely
    Uniform,
    /// A few keys receive most requests (Zipf distribution, exponent 0.99)
    Zipfian,
}

/// The sizes of keys and values.
#[derive(Debug, Clone, Copy, Args)]
#[command(next_help_heading = "Keys and values")]
pub(super) struct Sizes {
    /// Value size in bytes; values are random and do not compress
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=1_048_576))]
    pub(super) value_bytes: u32,
    /// Key size in bytes
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u32).range(2..=1_024))]
    pub(super) key_bytes: u32,
}

/// The loads and probes of `polyarch bench suite`.
#[derive(Debug, Clone, Args)]
pub(super) struct Series {
    #[command(flatten)]
    length: Length,
    #[command(flatten)]
    records: Records,
}

/// The put and get workloads, at growing record counts.
#[derive(Debug, Clone, Args)]
pub(super) struct Counts {
    /// The record counts to measure at
    #[arg(long, value_name = "N,..", value_delimiter = ',', default_values_t = [100_000, 1_000_000])]
    #[arg(value_parser = value_parser!(u64).range(1..=100_000_000))]
    records: Vec<u64>,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u32).range(1..=4_096))]
    clients: u32,
    #[command(flatten)]
    length: Length,
    #[command(flatten)]
    sizes: Sizes,
}

/// Single writes whose replication lag is measured.
#[derive(Debug, Clone, Args)]
pub(super) struct Probes {
    /// Number of probe writes, sent one at a time with pauses
    #[arg(long = "probes", value_name = "N", default_value_t = PROBES)]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000))]
    pub(super) count: u64,
    /// Number of clients that put other values on the same node in the background
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u32).range(0..=4_096))]
    pub(super) writers: u32,
    #[command(flatten)]
    pub(super) sizes: Sizes,
}

/// The writes that a stopped node misses.
#[derive(Debug, Clone, Args)]
pub(super) struct Missed {
    /// Number of writes that the other nodes accept while the node is stopped
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    pub(super) writes: u64,
    /// Number of records that all nodes store beforehand
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u64).range(0..=100_000_000))]
    pub(super) records: u64,
    /// Kill the node to simulate a crash, instead of stopping it cleanly
    #[arg(long)]
    pub(super) kill: bool,
    #[command(flatten)]
    pub(super) sizes: Sizes,
}

/// The data that a new node must fetch.
#[derive(Debug, Clone, Args)]
pub(super) struct Newcomer {
    /// Number of records in the cluster when the node joins
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    #[arg(value_parser = value_parser!(u64).range(1..=100_000_000))]
    records: u64,
    #[command(flatten)]
    sizes: Sizes,
}

/// The duration of an idle measurement.
#[derive(Debug, Clone, Args)]
pub(super) struct Rest {
    /// Seconds to measure; CPU time has a resolution of 10 ms
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = value_parser!(u64).range(1..=86_400))]
    pub(super) seconds: u64,
}

/// When a load ends: whichever comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End {
    pub(super) requests: Option<u64>,
    pub(super) after: Duration,
    /// The load continues until every node has finished this many checkpoints, but at most for this time.
    pub(super) checkpoints: Option<(u64, Duration)>,
}

impl Step {
    /// Rejects invalid arguments before anything is started.
    pub(super) fn check(&self) -> Result<(), Failure> {
        match self {
            Self::Fill(fill) => fill.records.check(),
            Self::Load(point) => point.check(),
            Self::CatchUp(missed) => Records::uniform(KEYS, missed.sizes).check(),
            Self::Lag(_) | Self::Bootstrap(_) | Self::Idle(_) => Ok(()),
        }
    }

    /// Whether the step must include checkpoints.
    pub(super) fn is_sustained(&self) -> bool {
        matches!(self, Self::Load(point) if point.length.sustained)
    }
}

impl Workload {
    /// Whether the workload needs existing records to read.
    fn reads(self) -> bool {
        matches!(self, Self::Get | Self::Mixed | Self::Mv)
    }

    pub(super) fn keyspace(self) -> &'static str {
        match self {
            Self::Mv => MV_KEYSPACE,
            Self::Certified => CERTIFIED_KEYSPACE,
            Self::Put | Self::Get | Self::Mixed | Self::Batch | Self::Hot | Self::Pair => KEYSPACE,
        }
    }

    /// The number of operations in one request.
    pub(super) fn operations(self) -> u64 {
        match self {
            Self::Batch => BATCH_KEYS,
            Self::Pair => 2,
            Self::Put | Self::Get | Self::Mixed | Self::Hot | Self::Mv | Self::Certified => 1,
        }
    }
}

impl Point {
    /// Clients that put values on the first node.
    pub(super) fn puts(clients: u32, sizes: Sizes) -> Self {
        Self {
            workload: Workload::Put,
            clients,
            pipeline: 1,
            connections: None,
            at: Placement::One,
            requests: None,
            length: Length::default(),
            records: Records::uniform(KEYS, sizes),
        }
    }

    /// The load, preceded by a step that writes the records that it reads.
    pub(super) fn steps(self) -> Vec<Step> {
        let fill = Fill { keyspace: self.workload.keyspace(), present: 0, records: self.records };
        let fill = self.workload.reads().then_some(Step::Fill(fill));
        fill.into_iter().chain([Step::Load(self)]).collect()
    }

    /// The number of connections. With several nodes, each node gets the same number.
    pub(super) fn connections(&self, nodes: usize) -> usize {
        let clients = self.clients as usize;
        let wanted = self.connections.unwrap_or(self.clients.div_ceil(CLIENTS_PER_CONNECTION)) as usize;
        match self.at {
            Placement::One => wanted.min(clients),
            Placement::All => wanted.min(clients).next_multiple_of(nodes),
        }
    }

    pub(super) fn end(&self) -> End {
        let seconds = |default| Duration::from_secs(self.length.seconds.unwrap_or(default));
        match (self.length.sustained, self.requests) {
            (true, _) => {
                let (after, checkpoints) = (seconds(SUSTAINED_SECONDS_MIN), Some((2, SUSTAINED_MAX)));
                End { requests: None, after, checkpoints }
            }
            (false, Some(requests)) => End { requests: Some(requests), after: REQUESTS_MAX, checkpoints: None },
            (false, None) => End { requests: None, after: seconds(SECONDS), checkpoints: None },
        }
    }

    fn check(&self) -> Result<(), Failure> {
        self.records.check()?;
        if self.workload == Workload::Batch && self.records.keys < BATCH_KEYS {
            return Err(Failure::usage(format_args!(
                "--keys must be at least {BATCH_KEYS}, the number of distinct keys in a batch"
            )));
        }
        if self.length.seconds.is_some_and(|seconds| self.length.sustained && seconds < SUSTAINED_SECONDS_MIN) {
            return Err(Failure::usage(format_args!("--sustained needs --seconds {SUSTAINED_SECONDS_MIN} or more")));
        }
        Ok(())
    }
}

impl Records {
    /// Keys with a uniform distribution.
    pub(super) fn uniform(keys: u64, sizes: Sizes) -> Self {
        Self { keys, distribution: Distribution::Uniform, sizes }
    }

    /// Checks that the key length allows this many distinct keys.
    fn check(&self) -> Result<(), Failure> {
        let (keys, key_bytes) = (self.keys, self.sizes.key_bytes);
        let keys_max = 10_u64.checked_pow(key_bytes - 1).unwrap_or(u64::MAX);
        match keys <= keys_max {
            true => Ok(()),
            false => Err(Failure::usage(format_args!(
                "--key-bytes {key_bytes} allows at most {keys_max} distinct keys, not {keys}"
            ))),
        }
    }
}

impl Series {
    pub(super) fn steps(&self) -> Vec<Step> {
        let load = |workload, clients, pipeline| {
            let (length, records) = (self.length.clone(), self.records);
            Point { workload, pipeline, length, records, ..Point::puts(clients, records.sizes) }.steps()
        };
        let lag = |writers| vec![Step::Lag(Probes { count: PROBES, writers, sizes: self.records.sizes })];
        let steps = [
            load(Workload::Put, 1, 1),
            load(Workload::Put, 16, 1),
            load(Workload::Put, 64, 1),
            load(Workload::Put, 16, 16),
            load(Workload::Get, 64, 1),
            lag(0),
            lag(16),
        ];
        steps.concat()
    }
}

impl Counts {
    pub(super) fn steps(mut self) -> Vec<Step> {
        self.records.sort_unstable();
        let (mut steps, mut present) = (Vec::new(), 0);
        for keys in self.records {
            let records = Records::uniform(keys, self.sizes);
            steps.push(Step::Fill(Fill { keyspace: KEYSPACE, present, records }));
            present = keys;
            for workload in [Workload::Put, Workload::Get] {
                let length = self.length.clone();
                steps.push(Step::Load(Point { workload, length, records, ..Point::puts(self.clients, self.sizes) }));
            }
        }
        steps
    }
}

impl Missed {
    pub(super) fn steps(self) -> Vec<Step> {
        let fill = (self.records > 0).then(|| Fill::new(self.records, self.sizes));
        fill.map(Step::Fill).into_iter().chain([Step::CatchUp(self)]).collect()
    }
}

impl Newcomer {
    pub(super) fn steps(&self) -> Vec<Step> {
        vec![Step::Fill(Fill::new(self.records, self.sizes)), Step::Bootstrap(self.records)]
    }
}

impl Fill {
    /// Writes this many records into an empty keyspace.
    fn new(records: u64, sizes: Sizes) -> Self {
        Self { keyspace: KEYSPACE, present: 0, records: Records::uniform(records, sizes) }
    }
}

/// The name of a choice on the command line and in the results.
pub(super) fn name_of(choice: &impl ValueEnum) -> String {
    choice.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: Sizes = Sizes { value_bytes: 100, key_bytes: 16 };

    fn point() -> Point {
        Point::puts(64, SIZES)
    }

    fn points(steps: &[Step]) -> Vec<&Point> {
        steps.iter().filter_map(|step| if let Step::Load(point) = step { Some(point) } else { None }).collect()
    }

    #[test]
    fn connections_grow_with_clients_and_spread_evenly_over_nodes() {
        let connections = |clients, at| Point { clients, at, ..point() }.connections(3);
        assert_eq!([1, 16, 17, 64].map(|clients| connections(clients, Placement::One)), [1, 1, 2, 4]);
        assert_eq!([1, 16, 17, 64].map(|clients| connections(clients, Placement::All)), [3, 3, 3, 6]);
        assert_eq!(Point { clients: 2, connections: Some(8), ..point() }.connections(3), 2);
    }

    #[test]
    fn every_load_ends() {
        assert_eq!(point().end().after, Duration::from_secs(10));
        assert_eq!(Point { requests: Some(5), ..point() }.end().after, REQUESTS_MAX);
        let sustained = Length { sustained: true, ..Length::default() };
        let sustained = Point { length: sustained, ..point() }.end();
        assert_eq!((sustained.after, sustained.checkpoints), (Duration::from_secs(60), Some((2, SUSTAINED_MAX))));
    }

    #[test]
    fn an_invalid_load_is_rejected() {
        let keys = |key_bytes, keys| {
            let sizes = Sizes { key_bytes, ..SIZES };
            Point { records: Records::uniform(keys, sizes), ..point() }
        };
        assert!(keys(4, 1_000).check().is_ok());
        assert!(keys(4, 1_001).check().is_err());
        assert!(keys(1_024, 100_000_000).check().is_ok());
        assert!(Point { workload: Workload::Batch, ..keys(16, BATCH_KEYS - 1) }.check().is_err());
        let short = Length { sustained: true, seconds: Some(59), ..Length::default() };
        assert!(Point { length: short, ..point() }.check().is_err());
        let newcomer = Newcomer { records: 11, sizes: Sizes { key_bytes: 2, ..SIZES } };
        assert!(newcomer.steps().iter().any(|step| step.check().is_err()));
    }

    #[test]
    fn the_series_passes_its_arguments_to_each_load() {
        let length = Length { seconds: Some(3), ..Length::default() };
        let steps = Series { length, records: Records::uniform(7, SIZES) }.steps();
        let points = points(&steps);
        assert!(points.iter().all(|point| point.end().after == Duration::from_secs(3) && point.records.keys == 7));
        let clients: Vec<_> =
            points.iter().map(|point| (name_of(&point.workload), point.clients, point.pipeline)).collect();
        let expected = [("put", 1, 1), ("put", 16, 1), ("put", 64, 1), ("put", 16, 16), ("get", 64, 1)];
        assert_eq!(clients, expected.map(|(workload, clients, pipeline)| (workload.to_owned(), clients, pipeline)));
    }

    #[test]
    fn growth_writes_each_record_once_and_measures_both_loads_at_each_size() {
        let growth = Counts { records: vec![30, 10], clients: 2, length: Length::default(), sizes: SIZES };
        let steps = growth.steps();
        let fills = steps.iter().filter_map(|step| if let Step::Fill(fill) = step { Some(fill) } else { None });
        assert_eq!(fills.map(|fill| (fill.present, fill.records.keys)).collect::<Vec<_>>(), [(0, 10), (10, 30)]);
        let loads = points(&steps).into_iter().map(|point| (point.workload, point.records.keys));
        let expected = [(Workload::Put, 10), (Workload::Get, 10), (Workload::Put, 30), (Workload::Get, 30)];
        assert_eq!(loads.collect::<Vec<_>>(), expected);
    }
}
