//! Inputs from outside the simulation: the real clock and the repository.

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use polyarch_sim::Rng;
use time::OffsetDateTime;

/// Fresh seeds begin at multiples of this.
const FRESH_STEP: u64 = 1_000_000;

/// The checked-out commit, with `-dirty` if the code differs from it.
pub(crate) fn commit() -> String {
    let Some(commit) = git(&["rev-parse", "--short=10", "HEAD"]) else { return "unknown".to_owned() };
    // Ignore the files that a run writes itself: the run history and the regression cases.
    let paths = ["--", "Cargo.toml", "Cargo.lock", "crates", "dev", ":!dev/polyarch-sim/regressions"];
    let changes = git(&[&["status", "--porcelain", "--untracked-files=no"][..], &paths[..]].concat());
    match changes.is_some_and(|changes| changes.is_empty()) {
        true => commit,
        false => format!("{commit}-dirty"),
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let output = Command::new("git").arg("-C").arg(root).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// Today, in UTC.
pub(crate) fn date() -> String {
    OffsetDateTime::now_utc().date().to_string()
}

/// A starting seed derived from the clock, so that the seeds have most likely never been run.
pub(crate) fn fresh_seed() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Rng::new(since_epoch.as_nanos() as u64).below(1 << 30) * FRESH_STEP
}
