//! Queries among a million documents. With `POLYARCH_MEASURED_BINARY`, the test prints the rates of that binary.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::documents::Documents;
use super::pages::Pages;
use crate::http::api::Sites;
use crate::support::{as_soon_as, cpu_seconds, eventually};

const COUNT: u64 = 1_000_000;
const CUSTOMERS: u64 = 10_000;
const WITHIN: Duration = Duration::from_secs(900);

/// It has to rank every document.
fn newest() -> Value {
    json!({"sort": "/created", "reverse": true, "limit": 20})
}

fn resident_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

fn wait_until_idle(pid: u32) {
    eventually("an idle node", WITHIN, || {
        let before = cpu_seconds(pid);
        std::thread::sleep(Duration::from_secs(1));
        (cpu_seconds(pid) - before < 0.1).then_some(())
    });
}

/// Runs more sorts than the node has threads for scans, while another client reads, writes and lists.
fn check_other_clients(documents: &Documents, pid: u32) {
    let sorts = std::thread::available_parallelism().unwrap().get() + 1;
    let resident_before = resident_mib(pid);
    let mut resident_max = resident_before;
    let mut latencies = Vec::new();
    std::thread::scope(|scope| {
        let sorting: Vec<_> = (0..sorts).map(|_| scope.spawn(|| first_page(documents, &newest()))).collect();
        while !sorting.iter().all(|thread| thread.is_finished()) {
            let start = Instant::now();
            documents.api.put("/keyspaces/lww/keys/k", "v").ok();
            documents.api.get(&documents.path("keys/0000007")).ok();
            documents.api.get(&documents.path("keys?limit=5")).ok();
            latencies.push(start.elapsed());
            resident_max = resident_max.max(resident_mib(pid));
            std::thread::sleep(Duration::from_millis(50));
        }
        for thread in sorting {
            let first: Vec<String> = thread.join().unwrap().keys();
            assert_eq!(first[0], format!("{:07}", COUNT - 1));
        }
    });
    latencies.sort();
    let median = latencies[latencies.len() / 2];
    println!("during {sorts} sorts: three requests in {median:?}, memory from {resident_before} to {resident_max} MiB");
    // A sort that kept its thread for a whole request would delay the listing by a second.
    assert!(median < Duration::from_millis(400));
    assert!(resident_max < resident_before + 128);
}

fn check_abandoned_query(sites: &Sites, pid: u32) {
    wait_until_idle(pid);
    let body = newest().to_string();
    let head = format!(
        "POST /v1/keyspaces/doc/find HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        sites.admin_token,
        body.len()
    );
    let before = cpu_seconds(pid);
    let mut client = TcpStream::connect(sites.cluster.gateway(1, "http")).unwrap();
    client.write_all((head + &body).as_bytes()).unwrap();
    eventually("the query to begin", WITHIN, || (cpu_seconds(pid) > before + 0.1).then_some(()));
    drop(client);
    wait_until_idle(pid);
    let spent = cpu_seconds(pid) - before;
    assert!(spent < 3.0, "the node has worked for {spent} s");
}

/// The responses up to the first that has documents.
fn first_page(documents: &Documents, query: &Value) -> Pages {
    let mut pages = Pages::of(query);
    while !pages.is_finished() && pages.items().next().is_none() {
        pages.advance(documents);
    }
    pages
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_query_of_a_million_documents_delays_no_other_client_and_ends_with_its_own() {
        let mut sites = Sites::start(1, "");
        let pid = sites.cluster.node(1).pid().unwrap();
        let documents = Documents::at(sites.admin(1));
        documents.fill((0..COUNT).map(|n| (format!("{n:07}"), json!({"customer": n % CUSTOMERS, "created": n}))));
        // This also fills the cache of the state store.
        let totals = documents.run(&json!({"sum": "/created"}));
        assert_eq!(*totals.totals(), json!([{"count": COUNT, "sum": COUNT * (COUNT - 1) / 2}]));
        wait_until_idle(pid);
        check_other_clients(&documents, pid);
        check_abandoned_query(&sites, pid);

        let resident_before = resident_mib(pid);
        let start = Instant::now();
        documents.post("indexes", json!({"paths": ["/customer", "/created"]})).ok();
        let index =
            as_soon_as("the index", WITHIN, || documents.indexes().pop().filter(|index| index["state"] == "ready"));
        let rate = COUNT as f64 / start.elapsed().as_secs_f64();
        let reported = index["bytes"].as_u64().unwrap() / COUNT;
        let resident = (resident_mib(pid).saturating_sub(resident_before) << 20) / COUNT;
        println!(
            "index: {rate:.0} documents a second; {reported} bytes each as reported, {resident} of resident memory"
        );
        assert_eq!(index["entries"], COUNT);
        let mut query = newest();
        query["where"] = json!([{"path": "/customer", "value": 7}]);
        let pages = first_page(&documents, &query);
        assert_eq!((pages.keys()[0].as_str(), pages.examined()), ("0990007", pages.keys().len() as u64));
    }
}
