//! List-append histories under faults, checked for strict serializability by `adya`.
//!
//! ```sh
//! POLYARCH_CERTIFIED_SECONDS=600 POLYARCH_CERTIFIED_DISKS=1 \
//!     cargo test-all --test it strictly -- --include-ignored --nocapture
//! ```
//!
//! `POLYARCH_CERTIFIED_SECONDS` is the least duration (default 20); each kind of fault occurs at least once.
//! `POLYARCH_CERTIFIED_DISKS=1` puts each node on an ext4 image and adds power cuts, which needs root, loop devices and
//! e2fsprogs. `POLYARCH_SEED` repeats the choice of faults.
//!
//! Four nodes run the transactions under partitions, pauses, kills and one restored voter. Further tests show that the
//! checker catches a seeded lost update, stale read and lost commit.
//!
//! Run the form with disks as root and alone, because the mount namespace of another test can keep a loop device
//! mounted.

pub(crate) mod faults;
mod seeded;
pub(crate) mod trial;
mod workload;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use adya::Valid;

use crate::certified::group::ALL_MEMBERS;
use crate::coordination::ring::ALL;
use crate::support::writers::size;
use faults::Fault;
use trial::Trial;

#[test]
fn histories_in_a_mesh_are_strictly_serializable() {
    run("mesh", "", &Fault::ALL);
}

/// The heartbeat keeps its default. It must exceed the round trip through the relay and two loaded nodes.
fn run(topology: &str, settings: &str, faults: &[Fault]) {
    let has_disks = size("POLYARCH_CERTIFIED_DISKS", 0) > 0;
    let mut trial = Trial::start(topology, has_disks, settings, &[]);
    trial.start_load();
    let started = Instant::now();
    let until = started + Duration::from_secs(size("POLYARCH_CERTIFIED_SECONDS", 20));
    let kinds = faults.iter().copied().filter(|fault| has_disks || !fault.needs_disks()).collect::<Vec<_>>();
    let (mut round, mut counts) = (Vec::new(), BTreeMap::<Fault, u32>::new());
    while Instant::now() < until || counts.len() < kinds.len() {
        if round.is_empty() {
            round.clone_from(&kinds);
        }
        let fault = round.swap_remove(trial.rng.below(round.len() as u64) as usize);
        eprintln!("{:.0?}: {fault:?}", started.elapsed());
        trial.suffer(fault);
        *counts.entry(fault).or_default() += 1;
    }
    let history = trial.finish();
    println!("{topology}: {}; {counts:?}", history.summary());
    let (report, lost) = (history.check(), history.lost_appends());
    if report.valid != Valid::True || !lost.is_empty() {
        let path = trial.cluster.directory().join("history.jsonl");
        std::fs::write(&path, history.to_json_lines()).expect("the history can be saved");
        trial.cluster.keep_files();
        let first: Vec<_> = report.anomalies.values().map(|found| &found[0].explanation).collect();
        panic!("{}: anomalies {:?}, lost appends {lost:?}: {first:#?}", path.display(), report.anomaly_types);
    }
    trial.cluster.assert_one_history(&ALL);
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn with_all_members_histories_with_unnoticed_restores_are_strictly_serializable() {
        run("mesh", &format!("[cluster]\n{ALL_MEMBERS}"), &[&Fault::ALL[..], &[Fault::UnnoticedRestore]].concat());
    }

    #[test]
    #[ignore = "long"]
    fn histories_in_a_ring_are_strictly_serializable() {
        run("ring", "", &Fault::ALL);
    }
}
