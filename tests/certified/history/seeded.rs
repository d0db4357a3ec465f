//! The checker catches a lost update, a stale read and a lost commit.
//!
//! The `polyarch` binary has no switch for these bugs. Each node is therefore this test binary, which runs the same test
//! again and serves instead.

use std::process::ExitCode;

use adya::Valid;

use super::faults::Fault;
use super::trial::Trial;
use super::workload::History;

const CONFIG_VARIABLE: &str = "POLYARCH_SEEDED_NODE";
/// Receives `TEST_BINARY TEST polyarch serve --config FILE`. The filter removes the output of the test harness.
const WRAPPER: &str =
    r#"POLYARCH_SEEDED_NODE=$5 exec "$0" --exact "$1" --nocapture > >(grep --line-buffered -o 'listening on .*')"#;
/// On a slow machine, a trial can pass without an operation that meets the bug.
const TRIALS_MAX: usize = 4;

/// Runs the calling test's trial until the checker rejects a history for which `shows_bug` holds.
fn assert_caught(test: &str, bug: &str, shows_bug: impl Fn(&[String], &History) -> bool) {
    if let Some(config) = std::env::var_os(CONFIG_VARIABLE) {
        polyarch_crdt::switch_on_in_process(bug);
        let status = polyarch_cli::run(["polyarch".into(), "serve".into(), "--config".into(), config]);
        std::process::exit(i32::from(status != ExitCode::SUCCESS));
    }
    let binary = std::env::current_exe().expect("the test binary has a path").display().to_string();
    let wrapper = ["bash", "-c", WRAPPER, &binary, &format!("history::seeded::{test}")].map(str::to_owned);
    let is_caught = (0..TRIALS_MAX).any(|_| {
        let mut trial = Trial::start("mesh", false, &wrapper);
        trial.suffer(Fault::IsolateLeader);
        let history = trial.finish();
        let report = history.check();
        println!("{bug}: {:?}, {} appends lost", report.anomaly_types, history.lost_appends().len());
        report.valid == Valid::False && shows_bug(&report.anomaly_types, &history)
    });
    assert!(is_caught, "the checker missed `{bug}`");
}

fn has(anomalies: &[String], name: &str) -> bool {
    anomalies.iter().any(|anomaly| anomaly.contains(name))
}

#[test]
fn a_lost_update_is_caught() {
    assert_caught("a_lost_update_is_caught", "conditions-ignored", |anomalies, _| has(anomalies, "lost-update"));
}

#[test]
fn a_stale_read_is_caught() {
    assert_caught("a_stale_read_is_caught", "read-barrier-skipped", |anomalies, history| {
        (has(anomalies, "realtime") || has(anomalies, "process")) && history.lost_appends().is_empty()
    });
}

#[test]
fn a_lost_commit_is_caught() {
    // The next leader commits another append to the list that the lost transaction had read.
    assert_caught("a_lost_commit_is_caught", "acknowledged-before-commit", |anomalies, history| {
        has(anomalies, "lost-update") && !history.lost_appends().is_empty()
    });
}
