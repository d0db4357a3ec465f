//! Certified transactions across a long link.

use std::time::Instant;

use crate::support::eventually;
use crate::support::writers::Rng;
use crate::wan::coordination::two_members;
use crate::wan::links::INTERCONTINENTAL;
use crate::wan::sites::{ARRIVES_WITHIN, noise};

/// With one voter at each site, every commit and every heartbeat that keeps the leader crosses the link.
#[test]
#[ignore = "long; .ci/long runs it"]
fn transactions_commit_across_the_intercontinental_link_without_repeated_elections() {
    let sites = two_members();
    let run = |id: u32, line: &str, input: &[u8]| {
        let node = sites.cluster.address(id);
        eventually(line, ARRIVES_WITHIN, || {
            let finished = sites.cluster.polyarch_with_input(line.split(' ').chain(["--node", &node]), input);
            eprint!("{}", finished.stderr);
            (finished.code == Some(0)).then_some(finished)
        })
    };
    run(1, "certify voters 1,2", b"");
    run(2, "keyspace create accounts --kind lww --certified --if-not-exists", b"");
    let term = || run(1, "certify status --json", b"").json()["term"].as_u64().unwrap();
    let (first_term, mut rng) = (term(), Rng(1));
    for bytes in [10, 10, 10, 1 << 20, 10, 1 << 20] {
        for (writer, reader) in [(1, 2), (2, 1)] {
            let (value, started) = (noise(&mut rng, bytes), Instant::now());
            run(writer, "put accounts a -", value.as_bytes());
            println!("{}: {bytes} bytes at node {writer}: {:.2?}", INTERCONTINENTAL.name, started.elapsed());
            assert!(run(reader, "get accounts a", b"").text() == value, "node {reader} read another value");
        }
    }
    let elections = term() - first_term;
    println!("{elections} elections");
    // A loaded machine can stall a process for long enough to cause one.
    assert!(elections <= 1, "{elections} elections");
    sites.converge();
}
