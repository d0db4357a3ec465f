//! A run: a sequence of clusters, each with several rounds of faults, recovery and checks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use polyarch_client::{Client, Dot, StatusView};

use crate::fault_injection::checks::{self, Held, Payloads};
use crate::fault_injection::faults::{Faults, Sweep, topology_name};
use crate::fault_injection::load::{ClientHistory, Load};
use crate::fault_injection::report::Report;
use crate::fault_injection::testbed::{KEYSPACES, Testbed};
use crate::support::writers::Rng;

/// The time after the faults end within which all members must be active, accept writes and serve every session.
const ALIVE_WITHIN: Duration = Duration::from_secs(90);
/// The time after the last write within which all nodes must be equal.
const EQUAL_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of steps that each node and each session must complete to count as alive.
const STEPS_MIN: u64 = 3;
const ROUNDS_MAX: u64 = 8;

/// Injects faults for the duration `lasts`, and panics if a promise is violated.
pub(crate) async fn run(form: &'static str, seed: u64, lasts: Duration) {
    let mut report = Report::new(form, seed);
    let (mut rng, mut sweep) = (Rng(seed), Sweep::default());
    while report.began.elapsed() < lasts {
        report.clusters += 1;
        let mut trial = Trial::begin(&mut report, &mut rng, &mut sweep).await;
        let rounds = 2 + trial.rng.below(ROUNDS_MAX - 1);
        for round in 0..rounds {
            // On a slow machine, the start of the cluster can take all the time.
            if round == 0 || trial.report.began.elapsed() < lasts {
                trial = trial.round(round).await;
            }
        }
        trial.end();
    }
}

/// One cluster and its recorded history.
struct Trial<'a> {
    testbed: Testbed,
    client_history: ClientHistory,
    payloads: Payloads,
    chains: BTreeSet<Dot>,
    clients: Vec<Client>,
    report: &'a mut Report,
    rng: &'a mut Rng,
    sweep: &'a mut Sweep,
}

impl<'a> Trial<'a> {
    async fn begin(report: &'a mut Report, rng: &'a mut Rng, sweep: &'a mut Sweep) -> Self {
        let (nodes, settings, has_clocks) = (3 + rng.below(3) as u32, settings(rng), rng.below(2) == 0);
        let testbed = Testbed::start(nodes, &settings, has_clocks, rng.next(), &report.relayed).await;
        let client_history = ClientHistory::new(&testbed, rng.next());
        let clients = testbed.ids().into_iter().map(|id| testbed.client_of(id)).collect();
        let mut trial = Self {
            testbed,
            client_history,
            payloads: Payloads::default(),
            chains: BTreeSet::new(),
            clients,
            report,
            rng,
            sweep,
        };
        trial.shape().await;
        trial
    }

    /// Sets a random topology.
    async fn shape(&mut self) {
        let topology = Faults::new(&mut self.testbed, self.rng, self.sweep).draw_topology();
        self.clients[0].set_topology(&topology).await.expect("nothing is done to the cluster yet");
        let name = format!("{} of {}", topology_name(&topology), self.clients.len());
        println!("[{:>4} s] cluster {}: {topology}", self.report.began.elapsed().as_secs(), self.report.clusters);
        *self.report.topologies.entry(name).or_default() += 1;
    }

    async fn round(mut self, round: u64) -> Self {
        self.report.rounds += 1;
        let load = self.client_history.start(&self.testbed, round);
        let mut faults = Faults::new(&mut self.testbed, self.rng, self.sweep);
        let kinds = faults.draw_kinds();
        let names: Vec<_> = kinds.iter().map(|kind| kind.words()).collect();
        println!("[{:>4} s]   round {round}: {}", self.report.began.elapsed().as_secs(), names.join(", "));
        let end = Instant::now() + faults.draw_length();
        while Instant::now() < end && faults.violations.is_empty() {
            faults.step(&kinds).await;
            // This is the interval between faults, not a wait for an event.
            tokio::time::sleep(faults.draw_pause()).await;
        }
        faults.heal().await;
        let healed = Instant::now();
        until_alive(&mut faults, &load, &self.clients).await;
        let permitted_loss = faults.permitted_loss.take();
        self.report.resident_kib = self.report.resident_kib.max(faults.resident_kib);
        self.report.counted.violations.append(&mut faults.violations);
        for (fault, count) in std::mem::take(&mut faults.counts) {
            *self.report.faults.entry(fault).or_default() += count;
        }
        let (client_history, counted) = load.finish().await;
        self.client_history = client_history;
        self.report.counted.add(counted);
        let statuses = self.until_equal().await;
        self.report.longest_to_equality = self.report.longest_to_equality.max(healed.elapsed());
        self.report.digests += statuses.len() as u64;
        self.report.counted.violations.extend(statuses.iter().flat_map(checks::reported_problems));
        let applied = &statuses[0].applied;
        let gone = self.client_history.acked().into_iter().filter(|gtid| !checks::has(applied, *gtid));
        let (permitted_losses, lost): (BTreeSet<Dot>, BTreeSet<Dot>) =
            gone.partition(|gtid| permitted_loss.as_ref().is_some_and(|permitted_loss| permitted_loss.permits(*gtid)));
        self.report.permitted_losses += permitted_losses.len() as u64;
        let lost = lost.iter().map(|gtid| format!("{gtid} was acknowledged and is on no node"));
        self.report.counted.violations.extend(lost);
        self.look(applied, &permitted_losses).await;
        self.assert_clean();
        self.report.save("not at its end, every promise held so far");
        if permitted_loss.is_some() {
            self.client_history.renew(&self.testbed);
        }
        self
    }

    /// Waits until all nodes report the same applied-set, and asserts that their digests are equal.
    async fn until_equal(&mut self) -> Vec<StatusView> {
        let deadline = Instant::now() + EQUAL_WITHIN;
        loop {
            let statuses = statuses(&self.clients).await;
            let is_equal = statuses.windows(2).all(|pair| pair[0].applied == pair[1].applied);
            let is_known = statuses.iter().all(|status| !status.digest.is_empty());
            if statuses.len() == self.clients.len() && is_equal && is_known {
                if statuses.windows(2).any(|pair| pair[0].digest != pair[1].digest) {
                    self.fail(format!("nodes that applied the same hold not the same: {statuses:#?}"));
                }
                return statuses;
            }
            if Instant::now() >= deadline {
                self.fail(format!("nodes are not equal within {EQUAL_WITHIN:?}: {statuses:#?}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads and checks the contents of all nodes.
    async fn look(&mut self, applied: &[Dot], lost: &BTreeSet<Dot>) {
        let mut shown: Vec<[Held; 5]> = Vec::new();
        for client in &self.clients {
            let mut of_node: [Held; 5] = Default::default();
            for (held, (keyspace, _)) in of_node.iter_mut().zip(KEYSPACES) {
                *held = checks::held(client, keyspace).await.expect("a node that is healed answers");
                self.report.gtids_read += held.values().map(|siblings| siblings.len() as u64).sum::<u64>();
                self.report.counted.violations.extend(self.payloads.note(keyspace, held));
            }
            shown.push(of_node);
        }
        if shown.windows(2).any(|pair| pair[0] != pair[1]) {
            self.fail("nodes with equal digests show not the same".to_owned());
        }
        self.report.counted.violations.extend(self.client_history.check(&shown[0], applied, lost));
        self.report.counted.violations.extend(self.payloads.timestamps_increase());
        let chains = checks::chains(&self.clients, applied, &mut self.chains).await;
        self.report.counted.violations.extend(chains.expect("a node that is healed answers"));
    }

    /// Stops the cluster and compares the data directories.
    fn end(mut self) {
        // Without a quiesce, a node could sweep while the others stop. It needs the time, which a wrong clock can have cost.
        for id in self.testbed.ids() {
            self.testbed.cluster.at(id, &format!("node reset-timestamps {id} --force")).ok();
        }
        self.testbed.cluster.at(self.testbed.ids()[0], "quiesce --all --for 10m --timeout 60s").ok();
        self.testbed.cluster.stop();
        self.testbed.cluster.verify_equal_histories();
        let (gtids, violations) = checks::compare_logs(&self.testbed.data_dirs());
        self.report.gtids_in_logs += gtids as u64;
        self.report.counted.violations.extend(violations);
        for id in self.testbed.ids() {
            let log = self.testbed.cluster.node(id).log();
            self.report.counted.violations.extend(checks::panics(&log));
        }
        self.assert_clean();
    }

    fn assert_clean(&self) {
        let violations = &self.report.counted.violations;
        let shown: Vec<&str> = violations.iter().take(20).map(String::as_str).collect();
        let (count, seed) = (violations.len(), self.report.seed);
        assert!(violations.is_empty(), "POLYARCH_SEED={seed}: {count} breaches:\n{}", shown.join("\n"));
    }

    fn fail(&mut self, violation: String) -> ! {
        self.report.counted.violations.push(violation);
        self.assert_clean();
        unreachable!("there is a breach");
    }
}

/// Waits until all members are active, and every node and every session has made progress.
async fn until_alive(faults: &mut Faults<'_>, load: &Load, clients: &[Client]) {
    let deadline = Instant::now() + ALIVE_WITHIN;
    // If a disk was replaced, sessions may have read writes that are lost.
    let must_progress = faults.permitted_loss.is_none();
    while !faults.readmit_members().await {
        if Instant::now() >= deadline {
            let statuses = statuses(clients).await;
            faults.violations.push(format!("not all members are active {ALIVE_WITHIN:?} after healing: {statuses:#?}"));
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let (steps, written) = (load.steps(), written(clients).await);
    loop {
        let has_written = written.iter().zip(self::written(clients).await).all(|(was, is)| is >= was + STEPS_MIN);
        let has_progressed = load.steps().iter().zip(&steps).all(|(is, was)| *is >= was + STEPS_MIN);
        if has_written && (has_progressed || !must_progress) {
            return;
        }
        if Instant::now() >= deadline {
            let (is, was) = (load.steps(), &steps);
            faults.violations.push(format!(
                "not every node takes writes and serves every session {ALIVE_WITHIN:?} after healing: \
                 nodes have written: {has_written}; steps of sessions {was:?}, then {is:?}"
            ));
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The number of writes of each node, or 0 if it does not respond.
async fn written(clients: &[Client]) -> Vec<u64> {
    let mut written = Vec::new();
    for client in clients {
        written.push(client.status().await.map_or(0, |status| status.counters.written));
    }
    written
}

/// The statuses of the nodes that respond.
async fn statuses(clients: &[Client]) -> Vec<StatusView> {
    let mut statuses = Vec::new();
    for client in clients {
        statuses.extend(client.status().await);
    }
    statuses
}

/// Small files, so that faults coincide with checkpoints and new segments. Some clusters also truncate log that an
/// absent member still needs.
fn settings(rng: &mut Rng) -> String {
    let log_mib_max = [0, 1, 2, 4_096][rng.below(4) as usize];
    let checkpoint = 1 + rng.below(3);
    format!(
        "[storage]\nlog_hours_min = 0\nmemtable_mib = 1\nsegment_mib = 1\ncheckpoint_log_mib = {checkpoint}\n\
         disk_reserve_mib = 16\nlog_mib_max = {log_mib_max}\n"
    )
}
