//! Certified transactions across a long link.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::runtime::Runtime;

use crate::certified::group::{SLOW_ELECTIONS, VOTERS};
use crate::support::http;
use crate::support::writers::Rng;
use crate::support::{EQUAL_MAX, bytes_of, eventually, gateways};
use crate::wan::coordination::two_members;
use crate::wan::links::{BRANCH, INTERCONTINENTAL, Link};
use crate::wan::sites::{ARRIVES_WITHIN, Sites, noise};

/// Node 1 leads these voters, and the last node is at the far site.
fn group(link: Link, nodes: u32, voters: &str) -> Sites {
    let settings = gateways::settings("http", "anonymous_role = 'read'") + SLOW_ELECTIONS;
    let mut sites = Sites::start(link, nodes, &settings);
    sites.start_far();
    eventually("the far node to join", EQUAL_MAX, || sites.cluster.status(nodes).filter(|s| s["status"] == "active"));
    sites.converge();
    sites.cluster.decided(1, &format!("certify voters {voters} --timeout 60s")).ok();
    sites.cluster.decided(1, "keyspace create accounts --kind lww --certified --if-not-exists").ok();
    sites
}

mod long {
    use super::*;

    /// With one voter at each site, every commit and every heartbeat that keeps the leader crosses the link.
    #[test]
    #[ignore = "long"]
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

    /// The round trip is so long that all other times are small beside it.
    #[test]
    #[ignore = "long"]
    fn a_commit_takes_one_round_trip_and_a_read_of_many_keys_one_barrier() {
        let link = Link { round_trip_ms: 600, lost_per_mille: 0, ..INTERCONTINENTAL };
        let round_trip = Duration::from_millis(link.round_trip_ms);
        let sites = group(link, 2, "1,2");
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(async { sites.cluster.client_of(1) });
        for bytes in [10, 2_000] {
            let mut times = Vec::new();
            for key in 0..11 {
                let started = Instant::now();
                runtime.block_on(async { client.put("accounts", key.to_string(), vec![b'v'; bytes]).await }).unwrap();
                times.push(started.elapsed());
            }
            times.sort();
            println!("median commit of {bytes} bytes: {:.2?}", times[5]);
            assert!(times[5] < round_trip * 3 / 2, "{times:?}");
        }

        let keys: Vec<_> = (0..51).map(|key| json!({"keyspace": "accounts", "key": key.to_string()})).collect();
        let url = format!("http://{}/v1/read", sites.cluster.gateway(2, "http"));
        let body = json!({"keys": keys}).to_string();
        let started = Instant::now();
        let response = http::request("POST", &url, &["Content-Type: application/json"], body.as_bytes());
        assert_eq!(response.status, 200);
        let records: serde_json::Value = serde_json::from_slice(&response.bytes()).unwrap();
        println!("51 keys at the follower: {:.2?}", started.elapsed());
        // A barrier at a follower takes two round trips.
        assert!(started.elapsed() < round_trip * 4, "{:?}", started.elapsed());
        assert_eq!(records["items"].as_array().map(Vec::len), Some(51), "{records}");
    }

    #[test]
    #[ignore = "long"]
    fn a_voter_behind_a_slow_link_does_not_grow_the_leaders_log() {
        let mut sites = group(Link { kbit_per_second: 20_000, ..BRANCH }, 3, "1,2,3");
        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(async { sites.cluster.client_of(1) }).with_timeout(EQUAL_MAX);
        let directory = sites.cluster.raft_directory(1);
        let value = noise(&mut Rng(1), 500_000);
        let mut largest = 0;
        for count in 0..300 {
            runtime.block_on(async { client.put("accounts", (count % 4).to_string(), value.clone()).await }).unwrap();
            largest = largest.max(bytes_of(&directory));
        }
        println!("largest Raft log during 150 MB of writes: {} MiB", largest >> 20);
        assert!(largest < 64 << 20, "{largest} bytes");
        sites.converge();
        sites.cluster.wait_for_voters(&VOTERS);
        sites.cluster.node(2).kill();
        sites.cluster.commit(3, "last", "v");
    }
}
