//! Flipped bits, truncated files and swapped pages in the files of a stopped node. Each corruption is detected,
//! repaired or irrelevant, and corrupt data is never served or replicated.
//!
//! `POLYARCH_DAMAGES` sets the number of corruptions (default 20), and `POLYARCH_SEED` selects them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::load::{Shown, cluster, put, try_all};
use super::{EQUAL_WITHIN, turn};
use crate::support::writers::{Rng, size};
use crate::support::{Cluster, command, eventually, finish};

const KEYS: u64 = 2_000;
const PAGE: usize = 4_096;
/// Frequent segments and checkpoints, log truncation, and a short timeout to detect a state store whose pages form a
/// cycle.
const SMALL: &str = "[storage]\nlog_hours_min = 0\nlog_retention = \"members\"\nsegment_mib = 1\nmemtable_mib = 1\ncheckpoint_log_mib = 1\n\
                     open_timeout_ms = 2000\n";

/// The outcome of a corruption.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
enum Outcome {
    /// The node started and converged.
    Served,
    /// The node started, reported the corruption, and recovered after a restart.
    StartedAgain,
    /// The node did not start, and recovered after a repair.
    Repaired,
    /// The node did not start, and an operator had to restore a small file before the repair.
    PutBack,
}

/// Recovers node 3 from corrupt files as an operator would, until it has the same contents as the others.
async fn recover(cluster: &mut Cluster, whole: &Path, shown: &Shown) -> Outcome {
    let mut outcome = Outcome::Served;
    for _ in 0..4 {
        if !cluster.node(3).try_serve() {
            outcome = outcome.max(run_repair(cluster, whole));
            continue;
        }
        match shown_once_equal(cluster).await {
            Some(found) => {
                assert!(found == *shown, "node 3 shows what is not so");
                return outcome;
            }
            None => outcome = outcome.max(Outcome::StartedAgain),
        }
        cluster.node(3).kill();
    }
    panic!("node 3 is not well after four starts: {}", last_lines(&cluster.node(3).log()));
}

/// The contents of node 3 after it has caught up, or `None` if it detected corruption.
async fn shown_once_equal(cluster: &mut Cluster) -> Option<Shown> {
    let is_equal = eventually("node 3 to be equal, or to say that it cannot", EQUAL_WITHIN, || {
        let (here, there) = (cluster.status(3), cluster.status(1)?);
        match here {
            None => (!cluster.node(3).is_running()).then_some(false),
            Some(here) if here["writes_refused"].as_str().is_some_and(|why| why.contains("disk")) => Some(false),
            Some(here) => (here["applied"] == there["applied"] && here["salvage"].is_null()).then_some(true),
        }
    });
    if !is_equal {
        return None;
    }
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
    try_all(&cluster.client_of(3)).await.ok()
}

/// Performs the repair that the node's error message asks for.
fn run_repair(cluster: &mut Cluster, whole: &Path) -> Outcome {
    let repair = |cluster: &mut Cluster| {
        let mut command = command();
        command.args(["repair", "--config"]).arg(cluster.node(3).config());
        finish(command, b"")
    };
    if repair(cluster).code == Some(0) {
        return Outcome::Repaired;
    }
    // The directory's identity can only be restored from a copy.
    fs::copy(whole.join("identity.toml"), cluster.node(3).data_dir().join("identity.toml")).unwrap();
    repair(cluster).ok();
    Outcome::PutBack
}

/// Corrupts one file of a directory, and describes the corruption.
fn damage(data: &Path, random: &mut Rng) -> String {
    let files = files(data);
    let path = loop {
        let path = &files[random.below(files.len() as u64) as usize];
        if fs::metadata(path).unwrap().len() > 0 {
            break path;
        }
    };
    let mut bytes = fs::read(path).unwrap();
    // The bytes after the last nonzero byte are mostly unused.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1) as u64;
    let at = random.below(used) as usize;
    let len = bytes.len();
    let page = |index: usize| index / PAGE * PAGE..((index / PAGE + 1) * PAGE).min(len);
    let what = match random.below(8) {
        0..4 => {
            bytes[at] ^= 1 << random.below(8);
            format!("a bit of byte {at}")
        }
        4 => {
            bytes.truncate(at);
            format!("cut at {at}")
        }
        5 => {
            bytes[page(at)].fill(0);
            format!("zeros in the page of byte {at}")
        }
        _ => {
            let other = random.below(used) as usize;
            let (one, two) = (page(at), page(other));
            let [first, second] = [bytes[one.clone()].to_vec(), bytes[two.clone()].to_vec()];
            let len = first.len().min(second.len());
            bytes[one.start..one.start + len].copy_from_slice(&second[..len]);
            bytes[two.start..two.start + len].copy_from_slice(&first[..len]);
            format!("the pages of bytes {at} and {other} swapped")
        }
    };
    fs::write(path, bytes).unwrap();
    format!("{}: {what}", path.strip_prefix(data).unwrap().display())
}

/// All files except the lock file, sorted.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        match entry.file_type().unwrap().is_dir() {
            true => found.extend(files(&entry.path())),
            false if entry.file_name() == "LOCK" => {}
            false => found.push(entry.path()),
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("every Unix has cp");
    assert!(copied.success(), "cp -a {} {}", from.display(), to.display());
}

/// The digest of nodes 1 and 2, which receive no writes.
fn digest(cluster: &Cluster) -> serde_json::Value {
    let equal = cluster.wait_until_equal(&[1, 2], EQUAL_WITHIN);
    equal[0]["digest"].clone()
}

fn last_lines(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().rev().take(12).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn corrupt_files_of_a_stopped_node_are_never_served_or_replicated() {
        let _turn = turn().await;
        let (_, mut random) = Rng::from_environment();
        let mut cluster = cluster(SMALL).await;
        for id in [1, 2, 3] {
            put(&cluster.client_of(id), &format!("of-{id}"), KEYS).await;
        }
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_WITHIN);
        let shown = try_all(&cluster.client_of(1)).await.unwrap();
        cluster.node(3).stop();
        let whole = cluster.directory().join("whole");
        copy(&cluster.node(3).data_dir(), &whole);
        let digest = digest(&cluster);

        let mut outcomes = std::collections::BTreeMap::new();
        for number in 0..size("POLYARCH_DAMAGES", 20) {
            let data = cluster.node(3).data_dir();
            fs::remove_dir_all(&data).unwrap();
            copy(&whole, &data);
            let what = damage(&data, &mut random);
            println!("{number}: {what}");
            let outcome = recover(&mut cluster, &whole, &shown).await;
            println!("{number}: {outcome:?}");
            *outcomes.entry(outcome).or_insert(0) += 1;
            // Node 3 had no data of its own, so the other nodes must be unchanged.
            assert_eq!(self::digest(&cluster), digest, "{what}");
            assert_eq!(try_all(&cluster.client_of(1)).await.unwrap(), shown, "{what}");
            cluster.node(3).kill();
        }
        // The kinds of outcomes depend on the seed. The loop has asserted that each one ended in recovery.
        println!("{outcomes:?}");
    }
}
