//! The checker catches a lost update, a stale read and a lost commit. Each test scripts the operations that meet its
//! bug, because a random load can miss it.
//!
//! The `polyarch` binary has no switch for these bugs. Each node is therefore this test binary, which runs the same test
//! again and serves instead.

use std::process::ExitCode;

use adya::Valid;

use super::trial::Trial;
use super::workload::History;
use crate::coordination::ring::{ALL, WITHIN};
use crate::support::programs::SHELL;
use crate::support::test_name;

/// `start` would reject the prefix `POLYARCH_`.
const CONFIG_VARIABLE: &str = "SEEDED_NODE_CONFIG";
/// Receives `TEST_BINARY TEST polyarch start --config FILE`. It discards the output of the test harness, and keeps
/// standard output for the node as descriptor 3.
const WRAPPER: &str = r#"SEEDED_NODE_CONFIG=$5 exec "$0" --exact "$1" --nocapture 3>&1 > /dev/null"#;
/// An isolated leader continues to lead for about 5 s, which is enough for one transaction on a loaded machine.
const LONG_LEASE: &str = "[cluster]\nvoter_heartbeat_ms = 2000\n";

/// Starts the calling test's nodes with a bug. In the process of such a node, it serves and never returns.
fn start_with_bug(bug: &str) -> Trial {
    if let Some(config) = std::env::var_os(CONFIG_VARIABLE) {
        restore_standard_output();
        polyarch_crdt::switch_on_in_process(bug);
        let status = polyarch_cli::run(["polyarch".into(), "start".into(), "--config".into(), config]);
        std::process::exit(i32::from(status != ExitCode::SUCCESS));
    }
    let binary = std::env::current_exe().expect("the test binary has a path").display().to_string();
    let wrapper = [SHELL, "-c", WRAPPER, &binary, &test_name()].map(str::to_owned);
    Trial::start("mesh", false, LONG_LEASE, &wrapper)
}

#[expect(unsafe_code, reason = "the standard library cannot replace standard output")]
fn restore_standard_output() {
    // SAFETY: `dup2` takes no pointers, and standard output stays open.
    let descriptor = unsafe { libc::dup2(3, libc::STDOUT_FILENO) };
    assert_eq!(descriptor, libc::STDOUT_FILENO, "the wrapper opens descriptor 3");
}

#[track_caller]
fn assert_rejected(history: &History, anomaly: &str) {
    let adya::Report { valid, anomaly_types, .. } = history.check();
    let is_found = valid == Valid::False && anomaly_types.iter().any(|found| found.contains(anomaly));
    assert!(is_found, "the checker found {anomaly_types:?} in\n{}", history.to_json_lines());
}

#[test]
fn a_lost_update_is_caught() {
    let mut trial = start_with_bug("conditions-ignored");
    trial.append_concurrently();
    assert_rejected(&trial.finish(), "lost-update");
}

#[test]
fn a_stale_read_is_caught() {
    let mut trial = start_with_bug("read-barrier-skipped");
    trial.isolate(4);
    trial.append(1);
    trial.read(4);
    trial.relay.heal();
    trial.cluster.wait_until_equal(&ALL, WITHIN);
    let history = trial.finish();
    assert_rejected(&history, "realtime");
    assert!(history.lost_appends().is_empty());
}

#[test]
fn a_lost_commit_is_caught() {
    let mut trial = start_with_bug("acknowledged-before-commit");
    let leader = trial.leader_except(None);
    // The read barrier renews the lease.
    trial.read(leader);
    trial.isolate(leader);
    trial.append(leader);
    // The next leader appends to the same empty list.
    trial.append(trial.leader_except(Some(leader)));
    let history = trial.finish();
    assert_rejected(&history, "lost-update");
    assert!(history.lost_appends().contains(&0));
}
