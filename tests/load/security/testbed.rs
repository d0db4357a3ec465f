//! The cluster under attack and its measurements.

use std::fs;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};

use polyarch_client::KeyspaceKind;
use polyarch_rogue::{ExtendedKeyUsagePurpose, RawIdentity, SanType, uri};
use polyarch_transport::Credentials;
use polyarch_transport::certs::{self, CertificateOptions};

use crate::security::load::Load;
use crate::security::{SLOWER_MAX, window};
use crate::support::{Cluster, EQUAL_MAX, eventually, resident_kib};

/// The memtables are small, so that they do not hide the memory growth from an attack. The stall timeout is shorter
/// than an attack.
const SETTINGS: &str = "[storage]\nmemtable_mib = 4\nsegment_mib = 4\ncheckpoint_log_mib = 16\n\
                        log_retention = \"all\"\n\n\
                        [limits]\nclient_stall_ms = 1000\n";
/// On a disk with fast syncs, a delay of a few milliseconds from another process dominates a percentile.
const P99_FLOOR: Duration = Duration::from_millis(8);
/// The interval between samples of the node's memory use.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The cluster name that `certs dev` uses.
const CLUSTER: &str = "dev";
/// The node that is attacked.
pub(crate) const TARGET: u32 = 1;

/// Three nodes with honest clients at each.
pub(crate) struct Testbed {
    pub(crate) cluster: Cluster,
    load: Option<Load>,
    baseline: Duration,
}

impl Testbed {
    /// Starts the cluster and measures the baseline latency of the honest clients.
    pub(crate) async fn open() -> Self {
        let cluster = Self::without_load().await.cluster;
        let nodes = cluster.server_ids().into_iter().map(|id| cluster.address(id)).collect();
        let load = Load::start(cluster.profile(), nodes);
        // The first calls connect.
        tokio::time::sleep(window() / 4).await;
        let baseline = baseline(&load).await;
        Self { cluster, load: Some(load), baseline }
    }

    /// Starts the cluster without the honest clients, for a test that measures nothing.
    pub(crate) async fn without_load() -> Self {
        let mut cluster = Cluster::prepare(3);
        // Log every rejection, instead of only the first one per second.
        cluster.node(TARGET).set_environment("RUST_LOG", "info,polyarch_transport=debug");
        cluster.begin(SETTINGS);
        cluster.client_of(TARGET).create_keyspace("k", KeyspaceKind::Lww).await.expect("the node takes writes");
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        Self { cluster, load: None, baseline: Duration::ZERO }
    }

    fn load(&self) -> &Load {
        self.load.as_ref().expect("a measurement needs the honest clients")
    }

    /// Runs an attack for at least one window, and checks that the honest clients are unaffected. Memory may grow by
    /// `growth_mib_max` MiB.
    pub(crate) async fn under<T>(&mut self, name: &str, growth_mib_max: u64, attack: impl Future<Output = T>) -> T {
        let pid = self.cluster.node(TARGET).pid().expect("it runs");
        let (resident, begun) = (resident_kib(pid), Instant::now());
        let mut attack = pin!(async { tokio::join!(attack, tokio::time::sleep(window())).0 });
        let mut peak = resident;
        let outcome = loop {
            tokio::select! {
                outcome = &mut attack => break outcome,
                () = tokio::time::sleep(POLL_INTERVAL) => peak = peak.max(resident_kib(pid)),
            }
        };
        let p99 = self.load().p99(begun, Instant::now());
        let growth_kib = peak.max(resident_kib(pid)) - resident;
        println!(
            "{name}: {:.1?}, p99 {p99:.1?} (before {:.1?}), memory +{:.1} MiB (allowed {growth_mib_max})",
            begun.elapsed(),
            self.baseline,
            growth_kib as f64 / 1024.0
        );
        assert!(growth_kib <= growth_mib_max << 10, "{name}: the node grew by {growth_kib} KiB");
        if p99 > self.baseline.max(P99_FLOOR) * SLOWER_MAX {
            // Other load on the machine may have started since. In that case the baseline is slower too.
            self.baseline = self.baseline.max(baseline(self.load()).await);
            println!("{name}: p99 {:.1?} after it", self.baseline);
        }
        assert!(p99 <= self.baseline.max(P99_FLOOR) * SLOWER_MAX, "{name}: honest clients waited {p99:?}");
        outcome
    }

    /// Waits until the latency of the honest clients is back at the baseline.
    pub(crate) async fn until_baseline(&self) {
        let deadline = Instant::now() + EQUAL_MAX;
        while baseline(self.load()).await > self.baseline.max(P99_FLOOR) * 2 {
            assert!(Instant::now() < deadline, "the nodes do not come to rest within {EQUAL_MAX:?}");
        }
    }

    /// Checks that no honest request failed and that all nodes are equal.
    pub(crate) fn close(self) {
        let mut cluster = self.end_load();
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        cluster.stop();
        cluster.verify_equal_histories();
    }

    /// Ends the load and checks that no honest request failed.
    pub(crate) fn end_load(self) -> Cluster {
        if let Some(answers) = self.load.map(Load::finish) {
            assert!(answers > 1_000, "{answers} honest calls are too few to say anything");
        }
        self.cluster
    }

    /// The address of the attacked node.
    pub(crate) fn target(&self) -> SocketAddr {
        self.cluster.address(TARGET).parse().expect("it is an address")
    }

    /// A client certificate as the cluster's CA would issue it.
    pub(crate) fn client_certificate(&self, name: &str) -> RawIdentity {
        let uses = [ExtendedKeyUsagePurpose::ClientAuth];
        RawIdentity::forge(self.cluster.directory(), &[self.name(&format!("client/{name}"))], &uses, 0)
    }

    /// The credentials of a node or client of this cluster, issued as an operator would.
    pub(crate) fn credentials(&self, who: &str) -> Credentials {
        let (directory, identity) = (self.cluster.directory(), format!("polyarch://{CLUSTER}/{who}"));
        let identity = identity.parse().expect("it is an identity");
        let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
        let files = certs::issue(directory, &identity, &options).expect("the authority's key is there");
        Credentials::load(directory.join("ca.pem"), files.certificate, files.key).expect("they were just issued")
    }

    /// The name of a node or client of this cluster in a certificate.
    pub(crate) fn name(&self, who: &str) -> SanType {
        uri(&format!("polyarch://{CLUSTER}/{who}"))
    }

    /// Waits until the node's log contains `words` after its first `from` bytes.
    pub(crate) fn wait_for_log(&mut self, from: usize, words: &str) {
        let path = self.cluster.node(TARGET).log();
        eventually(&format!("`{words}` in the node's log"), Duration::from_secs(5), || {
            let log = fs::read(&path).expect("the node has a log");
            String::from_utf8_lossy(&log[from.min(log.len())..]).contains(words).then_some(())
        });
    }

    /// The length of the node's log, in bytes.
    pub(crate) fn log_len(&mut self) -> usize {
        fs::metadata(self.cluster.node(TARGET).log()).expect("the node has a log").len() as usize
    }
}

/// The p99 latency of the honest clients without an attack.
async fn baseline(load: &Load) -> Duration {
    let begun = Instant::now();
    tokio::time::sleep(window()).await;
    load.p99(begun, Instant::now())
}
