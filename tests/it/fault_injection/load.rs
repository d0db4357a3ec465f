//! The concurrent client workloads that run during the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use polyarch_client::Dot;
use tokio::task::{JoinHandle, JoinSet};

use crate::fault_injection::batches::{Batches, SumReader, Winners};
use crate::fault_injection::checks::{Held, Sibling};
use crate::fault_injection::roaming::RoamingSession;
use crate::fault_injection::sessions::{Chain, ChainReader, Churn, Values};
use crate::fault_injection::tally::{Counted, Tally, micros};
use crate::fault_injection::testbed::Testbed;
use crate::support::history::WriteHistory;
use crate::support::writers::{Pace, Writers};

/// Sessions of each kind.
const SESSIONS: u64 = 2;
/// These pauses limit all writers together to a few hundred writes per second.
const PACE: Pace = Pace { every: Duration::from_millis(35), padding: 800 };
const BATCH_EVERY: Duration = Duration::from_millis(70);
const SESSION_EVERY: Duration = Duration::from_millis(40);

/// The requests and responses of one cluster, over all its rounds.
pub(crate) struct ClientHistory {
    seed: u64,
    parts: u64,
    history: WriteHistory,
    chains: Vec<Chain>,
    readers: Vec<ChainReader>,
    churns: Vec<Churn>,
    batches: Vec<Batches>,
    sums: SumReader,
    winners: Winners,
}

/// The running clients.
pub(crate) struct Load {
    writers: Writers,
    others: JoinSet<Part>,
    stop: Arc<AtomicBool>,
    tally: Arc<Tally>,
    /// The number of completed steps of each session.
    steps: Vec<Arc<AtomicU64>>,
    rest: ClientHistory,
}

enum Part {
    Chain(Chain),
    Reader(ChainReader),
    Churn(Churn),
    Batches(Batches),
    Sums(SumReader),
}

impl ClientHistory {
    pub(crate) fn new(testbed: &Testbed, seed: u64) -> Self {
        let at = |part: u64| roaming_session(testbed, seed ^ part << 8);
        let chains: Vec<Chain> = (0..SESSIONS).map(|n| Chain::new(format!("chain-{n}"), at(n))).collect();
        let batches = |id: u32| Batches::new(format!("batch-{id}"), testbed.client_of(id), seed ^ u64::from(id) << 16);
        Self {
            seed,
            parts: 100,
            history: WriteHistory::default(),
            readers: (20..).zip(&chains).map(|(n, chain)| chain.reader(at(n))).collect(),
            churns: (0..SESSIONS).map(|n| Churn::new(format!("churn-{n}"), at(40 + n))).collect(),
            batches: testbed.ids().into_iter().map(batches).collect(),
            sums: SumReader::new(at(60)),
            chains,
            winners: Winners::default(),
        }
    }

    /// Continues with new sessions, because the old ones may have read writes that were lost with a disk.
    pub(crate) fn renew(&mut self, testbed: &Testbed) {
        let (seed, parts) = (self.seed, &mut self.parts);
        let mut at = || {
            *parts += 1;
            roaming_session(testbed, seed ^ *parts << 8)
        };
        self.chains.iter_mut().for_each(|chain| chain.renew(at()));
        self.readers.iter_mut().for_each(|reader| reader.renew(at()));
        self.churns.iter_mut().for_each(|churn| churn.renew(at()));
        self.sums = SumReader::new(at());
    }

    /// Starts clients on all nodes.
    pub(crate) fn start(mut self, testbed: &Testbed, round: u64) -> Load {
        let clients: Vec<_> = testbed.ids().into_iter().map(|id| testbed.client_of(id)).collect();
        let writers = Writers::start_paced(&clients, 1, "adds", self.seed ^ round << 40, PACE);
        let (stop, tally) = (Arc::<AtomicBool>::default(), Arc::<Tally>::default());
        let mut others = JoinSet::new();
        let mut steps = Vec::new();
        let mut spawn = |part: Part, every| {
            others.spawn(work(part, every, Arc::clone(&stop), Arc::clone(&tally)));
        };
        for chain in self.chains.drain(..) {
            steps.push(chain.steps());
            spawn(Part::Chain(chain), SESSION_EVERY);
        }
        for reader in self.readers.drain(..) {
            steps.push(reader.steps());
            spawn(Part::Reader(reader), SESSION_EVERY);
        }
        for churn in self.churns.drain(..) {
            steps.push(churn.steps());
            spawn(Part::Churn(churn), SESSION_EVERY);
        }
        self.batches.drain(..).for_each(|batches| spawn(Part::Batches(batches), BATCH_EVERY));
        let idle = SumReader::new(roaming_session(testbed, self.seed));
        spawn(Part::Sums(std::mem::replace(&mut self.sums, idle)), SESSION_EVERY);
        Load { writers, others, stop, tally, steps, rest: self }
    }

    /// All GTIDs that were acknowledged since they were last checked.
    pub(crate) fn acked(&self) -> BTreeSet<Dot> {
        let adds = self.history.all_acked().iter().filter_map(|write| write.gtid);
        let chains = self.chains.iter().flat_map(|chain| chain.registers.gtids());
        let churns = self.churns.iter().flat_map(|churn| churn.registers.gtids());
        let batches = self.batches.iter().flat_map(Batches::gtids);
        adds.chain(chains).chain(churns).chain(batches).collect()
    }

    /// Describes each violation in the contents that all nodes agree on. Writes that were lost with a disk are ignored.
    pub(crate) fn check(&mut self, shown: &[Held; 5], applied: &[Dot], lost: &BTreeSet<Dot>) -> Vec<String> {
        let [adds, churn, pairs, chains, sums] = shown;
        self.history.take_lost(applied);
        let adds = adds.iter().map(|(key, siblings)| {
            (key.clone(), siblings.iter().map(|(gtid, sibling)| (*gtid, sibling.value.clone())).collect())
        });
        let mut violations = self.history.compare(&adds.collect());
        let (chains, churn) = (values(chains), values(churn));
        for registers in self.chains.iter_mut().map(|chain| &mut chain.registers) {
            violations.extend(registers.check(&chains, lost));
        }
        for registers in self.churns.iter_mut().map(|churn| &mut churn.registers) {
            violations.extend(registers.check(&churn, lost));
        }
        violations.extend(self.winners.check(pairs, sums, &mut self.batches, lost));
        violations
    }
}

impl Load {
    /// The number of steps that each session has completed.
    pub(crate) fn steps(&self) -> Vec<u64> {
        self.steps.iter().map(|steps| steps.load(Ordering::Relaxed)).collect()
    }

    /// Waits for the current request of each client, and returns the history and the counts.
    pub(crate) async fn finish(mut self) -> (ClientHistory, Counted) {
        self.stop.store(true, Ordering::Relaxed);
        let writers: JoinHandle<WriteHistory> = tokio::spawn(self.writers.finish());
        let mut client_history = self.rest;
        while let Some(part) = self.others.join_next().await {
            match part.expect("a client does not panic") {
                Part::Chain(chain) => client_history.chains.push(chain),
                Part::Reader(reader) => client_history.readers.push(reader),
                Part::Churn(churn) => client_history.churns.push(churn),
                Part::Batches(batches) => client_history.batches.push(batches),
                Part::Sums(sums) => client_history.sums = sums,
            }
        }
        let mut history = writers.await.expect("a writer does not panic");
        let mut counted = self.tally.take();
        counted.acked += history.acked_len() as u64;
        counted.unknown += history.unknown_len() as u64;
        counted.refused += history.refused;
        counted.reads += history.reads;
        counted.took_us.extend(std::mem::take(&mut history.took).into_iter().map(micros));
        client_history.history.merge(history);
        (client_history, counted)
    }
}

async fn work(mut part: Part, every: Duration, stop: Arc<AtomicBool>, tally: Arc<Tally>) -> Part {
    while !stop.load(Ordering::Relaxed) {
        tokio::time::sleep(every).await;
        match &mut part {
            Part::Chain(chain) => chain.step(&tally).await,
            Part::Reader(reader) => reader.step(&tally).await,
            Part::Churn(churn) => churn.step(&tally).await,
            Part::Batches(batches) => batches.step(&tally).await,
            Part::Sums(sums) => sums.step(&tally).await,
        }
    }
    part
}

fn roaming_session(testbed: &Testbed, seed: u64) -> RoamingSession {
    RoamingSession::new(&testbed.client, &testbed.addresses(), seed)
}

fn values(held: &Held) -> Values {
    let values = |siblings: &BTreeMap<Dot, Sibling>| siblings.values().map(|sibling| sibling.value.clone()).collect();
    held.iter().map(|(key, siblings)| (key.clone(), values(siblings))).collect()
}
