//! Replays every corpus input and every seed. Each must stay within its target's bounds and cause no panic.

use std::collections::BTreeSet;
use std::fs;

use polyarch_fuzz::corpus::Corpus;
use polyarch_fuzz::{TARGETS, Target};

/// The size limit of all committed corpora together.
const CORPUS_BYTES_MAX: u64 = 2 << 20;
/// The minimum number of inputs of a useful corpus.
const INPUTS_MIN: usize = 20;

/// Runs all inputs of a target, and prints the highest costs.
fn replay(name: &str) {
    let target = Target::find(name).expect("there is such a target");
    let corpus = Corpus::read(&Corpus::path(name)).unwrap_or_else(|error| panic!("{error}"));
    assert!(corpus.inputs().len() >= INPUTS_MIN, "{name}: {} inputs", corpus.inputs().len());
    let read = corpus.inputs().map(|(input, data)| (input.to_owned(), data.to_vec()));
    let seeds = (target.seeds)().into_iter().enumerate().map(|(number, seed)| (format!("seed {number}"), seed));
    let (mut share, mut time) = (0.0_f64, std::time::Duration::ZERO);
    for (input, data) in read.chain(seeds) {
        println!("{name}: {input}");
        assert!(data.len() <= target.len_max, "{input}: {} bytes, at most {}", data.len(), target.len_max);
        let cost = target.check(&data);
        share = share.max(cost.peak_bytes as f64 / target.memory.of(data.len()) as f64);
        time = time.max(cost.time);
    }
    println!("{name}: at most {:.0} % of the memory that an input may hold, and {time:?}", 100.0 * share);
}

macro_rules! replayed {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            replay(stringify!($name));
        })*

        #[test]
        fn each_target_is_replayed() {
            let replayed = [$(stringify!($name)),*];
            assert!(TARGETS.iter().map(|target| target.name).eq(replayed));
        }
    };
}

replayed! {
    wire_frames
    compressed_groups
    applied_sets
    contexts_and_tokens
    histories
    documents
    declared_forms
    conditions
    query_cursors
    log_recovery
    snapshot_parts
    snapshot_requests
    backups
    hostile_members
    configurations
    names
    command_lines
    resp_requests
    lua_decoders
    jwts
}

#[test]
fn corpora_are_small_and_each_belongs_to_a_target() {
    let entries = fs::read_dir(Corpus::directory()).expect("the directory is read");
    let found: BTreeSet<_> = entries.map(|entry| entry.expect("the directory is read").path()).collect();
    let expected: BTreeSet<_> = TARGETS.iter().map(|target| Corpus::path(target.name)).collect();
    assert_eq!(found, expected);
    let sizes = found.iter().map(|path| fs::metadata(path).expect("the file exists").len());
    let bytes: u64 = sizes.sum();
    assert!(bytes <= CORPUS_BYTES_MAX, "{bytes} bytes");
}
