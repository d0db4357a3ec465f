//! The cluster under attack, and what is measured of it.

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
use crate::support::{Cluster, EQUAL_MAX, eventually};

/// Small memtables, so that what is allowed for an attack is not little beside them; and a client that stalls loses its
/// connection within an attack.
const SETTINGS: &str = "[storage]\nmemtable_mib = 4\nsegment_mib = 4\ncheckpoint_log_mib = 16\n\
                        log_retention = \"all\"\n\n\
                        [limits]\nclient_stall_ms = 1000\n";
/// With a disk that syncs this fast a few milliseconds of another process are most of a percentile.
const P99_FLOOR: Duration = Duration::from_millis(8);
/// Between two looks at the node's memory.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// What `certs dev` calls it.
const CLUSTER: &str = "dev";
/// The node that is attacked.
pub(crate) const TARGET: u32 = 1;

/// Three nodes with honest clients at each.
pub(crate) struct Field {
    pub(crate) cluster: Cluster,
    load: Load,
    calm: Duration,
}

impl Field {
    /// Measures how the honest clients fare before anything happens.
    pub(crate) async fn open() -> Self {
        let mut cluster = Cluster::prepare(3);
        // So that each refusal is in the log, and not the first of a second alone.
        cluster.node(TARGET).set_environment("RUST_LOG", "info,polyarch_transport=debug");
        cluster.begin(SETTINGS);
        cluster.client_of(TARGET).create_keyspace("k", KeyspaceKind::Lww).await.expect("the node takes writes");
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        let nodes = cluster.server_ids().into_iter().map(|id| cluster.address(id)).collect();
        let load = Load::start(cluster.profile(), nodes);
        // The first calls connect.
        tokio::time::sleep(window() / 4).await;
        let calm = calm(&load).await;
        Self { cluster, load, calm }
    }

    /// Lets something happen, for as long as an attack lasts at least, and checks that nobody else notices. Memory may
    /// grow by so many MiB.
    pub(crate) async fn under<T>(&mut self, name: &str, growth_mib_max: u64, attack: impl Future<Output = T>) -> T {
        let pid = self.cluster.node(TARGET).pid().expect("it runs");
        let (resident, begun) = (resident_kib(pid), Instant::now());
        let mut attack = pin!(async { tokio::join!(attack, tokio::time::sleep(window())).0 });
        let mut peak = resident;
        let outcome = loop {
            tokio::select! {
                outcome = &mut attack => break outcome,
                () = tokio::time::sleep(LOOK_EVERY) => peak = peak.max(resident_kib(pid)),
            }
        };
        let p99 = self.load.p99(begun, Instant::now());
        let growth_kib = peak.max(resident_kib(pid)) - resident;
        println!(
            "{name}: {:.1?}, p99 {p99:.1?} (before {:.1?}), memory +{:.1} MiB (allowed {growth_mib_max})",
            begun.elapsed(),
            self.calm,
            growth_kib as f64 / 1024.0
        );
        assert!(growth_kib <= growth_mib_max << 10, "{name}: the node grew by {growth_kib} KiB");
        if p99 > self.calm.max(P99_FLOOR) * SLOWER_MAX {
            // Something else may have the machine since: then it is as slow without the attack.
            self.calm = self.calm.max(calm(&self.load).await);
            println!("{name}: p99 {:.1?} after it", self.calm);
        }
        assert!(p99 <= self.calm.max(P99_FLOOR) * SLOWER_MAX, "{name}: honest clients waited {p99:?}");
        outcome
    }

    /// Waits until the honest clients fare as before anything happened.
    pub(crate) async fn until_calm(&self) {
        let deadline = Instant::now() + EQUAL_MAX;
        while calm(&self.load).await > self.calm.max(P99_FLOOR) * 2 {
            assert!(Instant::now() < deadline, "the nodes do not come to rest within {EQUAL_MAX:?}");
        }
    }

    /// Nothing honest failed, and all nodes are equal.
    pub(crate) fn close(self) {
        let mut cluster = self.end_load();
        cluster.wait_until_equal(&cluster.server_ids(), EQUAL_MAX);
        cluster.stop();
        cluster.verify_equal_histories();
    }

    /// Nothing honest failed.
    pub(crate) fn end_load(self) -> Cluster {
        let answers = self.load.finish();
        assert!(answers > 1_000, "{answers} honest calls are too few to say anything");
        self.cluster
    }

    /// Where the node is attacked.
    pub(crate) fn target(&self) -> SocketAddr {
        self.cluster.address(TARGET).parse().expect("it is an address")
    }

    /// A certificate that the cluster's authority would issue to a client.
    pub(crate) fn client_certificate(&self, name: &str) -> RawIdentity {
        let uses = [ExtendedKeyUsagePurpose::ClientAuth];
        RawIdentity::forge(self.cluster.directory(), &[self.name(&format!("client/{name}"))], &uses, 0)
    }

    /// What a node or client of this cluster has to show, issued as operators do it.
    pub(crate) fn credentials(&self, who: &str) -> Credentials {
        let (directory, identity) = (self.cluster.directory(), format!("polyarch://{CLUSTER}/{who}"));
        let identity = identity.parse().expect("it is an identity");
        let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
        let files = certs::issue(directory, &identity, &options).expect("the authority's key is there");
        Credentials::load(directory.join("ca.pem"), files.certificate, files.key).expect("they were just issued")
    }

    /// The name of a node or client of this cluster, as certificates have it.
    pub(crate) fn name(&self, who: &str) -> SanType {
        uri(&format!("polyarch://{CLUSTER}/{who}"))
    }

    /// Waits until the node's log has these words behind its first `from` bytes.
    pub(crate) fn log_says(&mut self, from: usize, words: &str) {
        let path = self.cluster.node(TARGET).log();
        eventually(&format!("`{words}` in the node's log"), Duration::from_secs(5), || {
            let log = fs::read(&path).expect("the node has a log");
            String::from_utf8_lossy(&log[from.min(log.len())..]).contains(words).then_some(())
        });
    }

    /// How much the node has logged.
    pub(crate) fn log_len(&mut self) -> usize {
        fs::metadata(self.cluster.node(TARGET).log()).expect("the node has a log").len() as usize
    }
}

/// How honest clients fare while nothing happens.
async fn calm(load: &Load) -> Duration {
    let begun = Instant::now();
    tokio::time::sleep(window()).await;
    load.p99(begun, Instant::now())
}

fn resident_kib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("Linux has /proc");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it says what is resident");
    line.trim().trim_end_matches(" kB").parse().expect("it is a number")
}
