//! The load generator and its latency measurement.
//!
//! The load is a closed loop: a client sends its next request when it receives a response. Latencies are therefore
//! those of a cluster that is as busy as its clients can make it, and a stall delays requests instead of queueing them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use polyarch_client::{Client, Supersede};
use tokio::task::JoinSet;

use super::cluster::{Cluster, KEYSPACE, MV_KEYSPACE};
use super::figures::LoadFigures;
use super::generator::{Generator, random_bytes};
use super::plan::{BATCH_KEYS, End, Fill, Placement, Point, Workload, name_of};
use super::progress::{Progress, outcome};
use crate::failure::Failure;

/// Latencies are recorded from a microsecond to two minutes, with three significant digits.
const LATENCY_NS_MIN: u64 = 1_000;
const LATENCY_NS_MAX: u64 = 120_000_000_000;
const LATENCY_DIGITS: u8 = 3;

/// The number of batches in flight while the initial records are written.
const FILL_BATCHES: u64 = 16;

/// The nodes have converged before the measurement begins, and it ends when they have converged again.
pub(super) async fn measure(cluster: &Cluster, point: &Point) -> Result<LoadFigures, Failure> {
    if point.workload == Workload::Certified {
        cluster.prepare_certified().await?;
    }
    // Background work from earlier steps must not count towards this one.
    cluster.settle().await?;
    let clients = Clients::connect(cluster, point)?;
    clients.warm_up().await?;
    cluster.wait_until_equal().await?;
    let before = cluster.sample(&clients.connections).await?;
    let begun = Instant::now();
    let outcome = clients.run(cluster).await?;
    cluster.wait_until_equal().await?;
    let sustained = begun.elapsed();
    let after = cluster.sample(&clients.connections).await?;
    clients.close().await;
    Ok(LoadFigures::of(point, &outcome, sustained, &before, &after))
}

/// Writes the missing records on the first node.
pub(super) async fn fill(cluster: &Cluster, fill: &Fill) -> Result<(), Failure> {
    let client = cluster.connect(&cluster.nodes()[0].address)?;
    let (next, values, mut tasks) = (Arc::new(AtomicU64::new(fill.present)), random_bytes(), JoinSet::new());
    for seed in 0..FILL_BATCHES {
        let draw = Generator::new(fill.records, values.clone(), seed);
        tasks.spawn(put_next(client.clone(), *fill, next.clone(), draw));
    }
    let (progress, position) = (Progress::of("filling", fill.records.keys), || next.load(Ordering::Relaxed));
    progress.watch(&mut tasks, position, async || Ok(false), &AtomicBool::new(false)).await?;
    client.close().await;
    Ok(())
}

/// Puts batches of the records that no other task has claimed, until none remain.
async fn put_next(client: Client, fill: Fill, next: Arc<AtomicU64>, mut draw: Generator) -> Result<(), Failure> {
    loop {
        let first = next.fetch_add(BATCH_KEYS, Ordering::Relaxed);
        if first >= fill.records.keys {
            return Ok(());
        }
        let mut batch = client.batch();
        for index in first..fill.records.keys.min(first + BATCH_KEYS) {
            batch = batch.put_with(fill.keyspace, draw.key_at(index), draw.value(), Supersede::all());
        }
        batch.commit().await?;
    }
}

/// The connected clients of one load.
pub(super) struct Clients<'a> {
    point: &'a Point,
    /// Each has its own socket, like a separate application.
    connections: Vec<Client>,
    values: Bytes,
}

/// The result of a load.
pub(super) struct Outcome {
    /// The number of keys written.
    pub(super) writes: u64,
    pub(super) elapsed: Duration,
    pub(super) connections: usize,
    /// The latency of each request, in nanoseconds.
    pub(super) latencies: Histogram<u64>,
}

impl<'a> Clients<'a> {
    pub(super) fn connect(cluster: &Cluster, point: &'a Point) -> Result<Self, Failure> {
        let nodes = cluster.nodes();
        let connections = (0..point.connections(nodes.len())).map(|index| match point.at {
            Placement::One => cluster.connect(&nodes[0].address),
            Placement::All => cluster.connect(&nodes[index % nodes.len()].address),
        });
        Ok(Self { point, connections: connections.collect::<Result<_, _>>()?, values: random_bytes() })
    }

    /// Runs the load to its end.
    pub(super) async fn run(&self, cluster: &Cluster) -> Result<Outcome, Failure> {
        self.run_until(&name_of(&self.point.workload), self.point.end(), Some(cluster)).await
    }

    /// Runs the load in the background while `work` runs, without measuring it.
    pub(super) async fn run_during<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let mut running = self.start(u64::MAX);
        tokio::select! {
            done = work => done,
            Some(task) = running.tasks.join_next() => {
                outcome(task)?;
                unreachable!("a client without an end has ended")
            }
        }
    }

    pub(super) async fn close(self) {
        for connection in self.connections {
            connection.close().await;
        }
    }

    /// Runs the load without measuring it.
    async fn warm_up(&self) -> Result<(), Failure> {
        if self.point.length.warm_up == 0 {
            return Ok(());
        }
        let after = Duration::from_secs(self.point.length.warm_up);
        self.run_until("warming up", End { requests: None, after, checkpoints: None }, None).await.map(drop)
    }

    async fn run_until(&self, title: &str, end: End, cluster: Option<&Cluster>) -> Result<Outcome, Failure> {
        let checkpoints = match (end.checkpoints, cluster) {
            (Some((wanted, at_most)), Some(cluster)) => Some((Checkpoints::at(cluster, wanted).await?, at_most)),
            _ => None,
        };
        let progress = Progress::of(title, end.requests.unwrap_or(end.after.as_millis() as u64));
        let mut running = self.start(end.requests.unwrap_or(u64::MAX));
        let (run, begun) = (running.run.clone(), running.begun);
        let position = || match end.requests {
            Some(_) => run.taken.load(Ordering::Relaxed),
            None => begun.elapsed().as_millis() as u64,
        };
        let is_over = async || {
            if begun.elapsed() < end.after {
                return Ok(false);
            }
            Ok(match &checkpoints {
                Some((checkpoints, at_most)) => begun.elapsed() >= *at_most || checkpoints.are_done().await?,
                None => true,
            })
        };
        progress.watch(&mut running.tasks, position, is_over, &run.ended).await?;
        Ok(running.outcome())
    }

    /// Starts the workers.
    fn start(&self, requests_max: u64) -> RunningLoad {
        let run = Arc::new(Run {
            requests_max,
            taken: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        });
        let latencies: Vec<_> = self.connections.iter().map(|_| Arc::new(Mutex::new(new_histogram()))).collect();
        let (mut tasks, begun) = (JoinSet::new(), Instant::now());
        let (clients, pipeline) = (self.point.clients as usize, self.point.pipeline as usize);
        for client in 0..clients {
            let at = client % self.connections.len();
            for slot in 0..pipeline {
                let worker = Worker {
                    run: run.clone(),
                    client: self.connections[at].clone(),
                    rival: self.connections[(at + 1) % self.connections.len()].clone(),
                    latencies: latencies[at].clone(),
                    workload: self.point.workload,
                    draw: self.draw((client * pipeline + slot) as u64),
                };
                tasks.spawn(worker.work());
            }
        }
        RunningLoad { run, tasks, latencies, begun }
    }

    fn draw(&self, seed: u64) -> Generator {
        Generator::new(self.point.records, self.values.clone(), seed)
    }
}

/// A running load.
struct RunningLoad {
    run: Arc<Run>,
    tasks: JoinSet<Result<(), Failure>>,
    /// One histogram per connection.
    latencies: Vec<Arc<Mutex<Histogram<u64>>>>,
    begun: Instant,
}

impl RunningLoad {
    fn outcome(self) -> Outcome {
        let elapsed = self.begun.elapsed();
        let mut all = new_histogram();
        for part in &self.latencies {
            all += &*part.lock().unwrap_or_else(PoisonError::into_inner);
        }
        let writes = self.run.writes.load(Ordering::Relaxed);
        Outcome { writes, elapsed, connections: self.latencies.len(), latencies: all }
    }
}

/// The state that the workers of a load share.
struct Run {
    requests_max: u64,
    taken: AtomicU64,
    writes: AtomicU64,
    ended: AtomicBool,
}

impl Run {
    /// Claims one more request, and returns false if the load has ended.
    fn take(&self) -> bool {
        !self.ended.load(Ordering::Relaxed) && self.taken.fetch_add(1, Ordering::Relaxed) < self.requests_max
    }
}

/// A loop that keeps one request of one client in flight.
struct Worker {
    run: Arc<Run>,
    client: Client,
    /// A client of the next node, if the load uses all nodes.
    rival: Client,
    latencies: Arc<Mutex<Histogram<u64>>>,
    workload: Workload,
    draw: Generator,
}

impl Worker {
    async fn work(mut self) -> Result<(), Failure> {
        let mut writes = 0;
        while self.run.take() {
            let begun = Instant::now();
            writes += self.request().await?;
            let took = nanoseconds(begun.elapsed());
            self.latencies.lock().unwrap_or_else(PoisonError::into_inner).saturating_record(took);
        }
        self.run.writes.fetch_add(writes, Ordering::Relaxed);
        Ok(())
    }

    /// Sends one request, and returns the number of keys that it wrote.
    async fn request(&mut self) -> Result<u64, Failure> {
        match self.workload {
            Workload::Get => self.get().await,
            Workload::Mixed if self.draw.coin() => self.get().await,
            Workload::Put | Workload::Hot | Workload::Mixed | Workload::Certified => self.put().await,
            Workload::Pair => self.put_pair().await,
            Workload::Batch => self.put_batch().await,
            Workload::Mv => self.replace().await,
        }
    }

    async fn get(&mut self) -> Result<u64, Failure> {
        let key = self.draw.key();
        match self.client.get(KEYSPACE, &key).await? {
            Some(_) => Ok(0),
            None => Err(Failure::refused(format_args!("key {key} was written but not found"))),
        }
    }

    async fn put(&mut self) -> Result<u64, Failure> {
        self.client.put(self.workload.keyspace(), self.draw.key(), self.draw.value()).await?;
        Ok(1)
    }

    async fn put_pair(&mut self) -> Result<u64, Failure> {
        let (key, value, other) = (self.draw.key(), self.draw.value(), self.draw.value());
        tokio::try_join!(self.client.put(KEYSPACE, &key, value), self.rival.put(KEYSPACE, &key, other))?;
        Ok(2)
    }

    async fn put_batch(&mut self) -> Result<u64, Failure> {
        let mut batch = self.client.batch();
        for key in self.draw.keys(BATCH_KEYS) {
            batch = batch.put(KEYSPACE, key, self.draw.value());
        }
        batch.commit().await?;
        Ok(BATCH_KEYS)
    }

    /// Reads a key, and replaces only the values that the read returned.
    async fn replace(&mut self) -> Result<u64, Failure> {
        let key = self.draw.key();
        let record = self.client.get(MV_KEYSPACE, &key).await?;
        let shown = record.map_or(Supersede::Nothing, |record| record.shown());
        self.client.put_with(MV_KEYSPACE, &key, self.draw.value(), shown).await?;
        Ok(1)
    }
}

/// Checks whether every node has finished a number of checkpoints since the start.
struct Checkpoints<'a> {
    cluster: &'a Cluster,
    wanted: Vec<u64>,
}

impl<'a> Checkpoints<'a> {
    async fn at(cluster: &'a Cluster, more: u64) -> Result<Self, Failure> {
        let statuses = cluster.statuses().await?;
        Ok(Self { cluster, wanted: statuses.iter().map(|status| status.counters.checkpoints + more).collect() })
    }

    async fn are_done(&self) -> Result<bool, Failure> {
        let statuses = self.cluster.statuses().await?;
        Ok(statuses.iter().zip(&self.wanted).all(|(status, wanted)| status.counters.checkpoints >= *wanted))
    }
}

/// A histogram for times in nanoseconds.
pub(super) fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(LATENCY_NS_MIN, LATENCY_NS_MAX, LATENCY_DIGITS).expect("the bounds are in order")
}

pub(super) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
