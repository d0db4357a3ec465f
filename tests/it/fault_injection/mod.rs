//! Fault injection on real nodes. Process, network, disk and clock faults are generated from a seed, while clients
//! write to all nodes and record the responses. After each round all faults end. Every node must then recover within a
//! time limit, all nodes must converge, and their contents must match the promises.
//!
//! ```sh
//! POLYARCH_FAULT_SECONDS=180 cargo test-all --test it fault_injection:: -- --nocapture
//! POLYARCH_FAULT_SECONDS=300 cargo test-all --test it fault_injection:: -- --nocapture --ignored
//! ```
//!
//! `POLYARCH_SEED` repeats the random choices, `POLYARCH_FAULT_REPORT` names a file for the report, and
//! `POLYARCH_FAULT_TRACE=1` prints each fault. With `--ignored`, as root, it creates namespaces, veth pairs and disks,
//! which disappear with its process. That form needs iproute2, e2fsprogs and util-linux, and adds more faults if
//! strace, nftables and libfaketime are installed.
//!
//! A cluster has three to five nodes, and a round lasts 6 to 14 s. After each round, every node must accept writes
//! within 90 s, and all must converge within 60 s once the writes stop. The test then checks durability, sessions,
//! causal order, atomic batches and digests. A failed run keeps its directories.
//!
//! The loopback form, without `--ignored`, kills and pauses processes, disturbs datagrams in a relay, changes the
//! membership and replaces data directories. The root form adds power failures, failing system calls (strace), full
//! disks, clock offsets (libfaketime) and packet filters (nftables).

mod batches;
mod checks;
mod faults;
mod load;
mod namespaces;
mod registers;
pub(crate) mod relay;
mod report;
mod roaming;
mod run;
mod self_tests;
mod sessions;
mod tally;
mod testbed;

use std::time::Duration;

use crate::support::writers::{Rng, size};

/// The maximum cluster size.
const NODES_MAX: u32 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promises_hold_under_faults() {
    let (seed, _) = Rng::from_environment();
    run::run("on loopback", seed, lasts(15)).await;
}

fn lasts(seconds: u64) -> Duration {
    Duration::from_secs(size("POLYARCH_FAULT_SECONDS", seconds))
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long, and needs root"]
    fn promises_hold_under_disk_clock_and_packet_filter_faults() {
        if !namespaces::is_isolated() {
            return namespaces::run_isolated();
        }
        namespaces::make_networks(NODES_MAX);
        let (seed, _) = Rng::from_environment();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let body = run::run("with networks and disks of its own", seed, lasts(300));
        runtime.expect("a runtime can be made").block_on(body);
    }
}
