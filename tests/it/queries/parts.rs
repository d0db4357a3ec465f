//! Live state in parts: listings and differences that resume, and new types that cause no reset.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::time::Duration;

use polyarch_client::{Filter, StateEvent, StatePosition, StreamExt};
use serde_json::{Value, json};

use super::documents::Documents;
use super::stream::{Stream, View, query_parameters};
use crate::coordination::ring::WITHIN;
use crate::http::api::{Api, Sites, column, text};
use crate::support::eventually;

/// A copy whose connection drops after every part.
#[derive(Default)]
struct Download {
    parameters: String,
    position: String,
    items: BTreeMap<String, Value>,
    received: usize,
    resets: usize,
}

impl Download {
    fn of(parameters: &str) -> Self {
        Self { parameters: parameters.to_owned(), ..Self::default() }
    }

    /// Returns whether the copy is complete.
    fn step(&mut self, api: &Api) -> bool {
        let mut stream = Stream::open(api, &format!("state&parts&{}&after={}", self.parameters, self.position));
        loop {
            let (name, data) = stream.event();
            self.position.clone_from(&stream.cursor);
            match name.as_str() {
                "reset" => {
                    self.items.clear();
                    self.resets += 1;
                }
                "synced" => return true,
                "part" | "message" => {
                    let items = data["items"].as_array().unwrap();
                    let gone = column(&data["gone"], "key");
                    self.received += items.len();
                    self.items.extend(items.iter().map(|item| (text(&item["key"]).to_owned(), item.clone())));
                    self.items.retain(|key, _| !gone.contains(key));
                    if !items.is_empty() {
                        return false;
                    }
                }
                _ => panic!("{name}: {data}"),
            }
        }
    }

    /// Completes the copy at these nodes in turn, and compares it with a new listing.
    #[track_caller]
    fn finish(&mut self, nodes: &[&Api]) {
        assert!(nodes.iter().cycle().take(500).any(|api| self.step(api)), "the download makes no progress");
        let listed = View::open(nodes[0], &self.parameters).items;
        assert_eq!(Vec::from_iter(self.items.keys()), Vec::from_iter(listed.keys()));
        assert!(self.items == listed, "a value is outdated");
    }
}

fn key(number: u64) -> String {
    format!("{number:03}")
}

fn document(n: u64) -> Value {
    json!({"n": n, "text": "x".repeat(6_000)})
}

fn fill(documents: &Documents, numbers: impl Iterator<Item = u64>, n: u64) {
    documents.fill(numbers.map(|number| (key(number), document(n))));
}

fn two_sites() -> (Sites, [Documents; 2]) {
    let sites = Sites::start(2, "");
    let nodes = [1, 2].map(|server_id| Documents::at(sites.admin(server_id)));
    (sites, nodes)
}

#[test]
fn each_key_arrives_once_from_nodes_whose_logs_have_different_orders() {
    let (sites, [one, two]) = two_sites();
    fill(&one, 0..100, 0);
    sites.converge();
    let mut copy = Download::of("keyspace=doc");
    copy.finish(&[&one.api, &two.api]);
    assert_eq!((copy.received, copy.resets), (100, 1));
    sites.partition(|| {
        fill(&one, (0..100).step_by(2), 1);
        fill(&two, (1..100).step_by(2), 2);
        assert!(!copy.step(&one.api));
    });
    copy.finish(&[&two.api, &one.api]);
    assert_eq!((copy.received, copy.resets), (200, 1));
}

#[test]
fn a_copy_includes_the_writes_between_its_parts() {
    write_between_parts(12);
}

/// The copies are completed and compared after every twelfth round.
fn write_between_parts(rounds: u32) {
    let (sites, nodes) = two_sites();
    nodes[0].add_index(&["/n"]);
    fill(&nodes[0], 0..100, 1);
    let filtered = query_parameters(&json!({"where": [{"path": "/n", "value": 1}]}));
    let mut copies = [Download::of("keyspace=doc"), Download::of(&filtered)];
    let mut seed = 116_u64;
    let mut below = |end: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % end
    };
    for round in 1..=rounds {
        let writer = &nodes[below(2) as usize];
        fill(writer, (below(20)..120).step_by(3 + below(30) as usize), below(3).min(1));
        writer.delete(&key(below(120)));
        sites.converge();
        for copy in &mut copies {
            copy.step(&nodes[below(2) as usize].api);
            if round % 12 == 0 {
                copy.finish(&[&nodes[0].api, &nodes[1].api]);
                assert_eq!(copy.resets, 1);
            }
        }
    }
}

#[test]
fn a_listing_restarts_at_a_node_that_is_missing_its_writes() {
    let (sites, [one, two]) = two_sites();
    fill(&one, 1..40, 0);
    sites.converge();
    sites.partition(|| {
        let mut copy = Download::of("keyspace=doc");
        assert!(!copy.step(&one.api));
        fill(&one, 1..40, 1);
        assert!(!copy.step(&one.api));
        copy.finish(&[&two.api]);
        assert_eq!(copy.resets, 2);
    });
}

/// During a cut, the sweeper deletes no expired key.
#[test]
fn a_key_that_expires_between_two_parts_leaves_the_copy() {
    let (sites, [one, _]) = two_sites();
    fill(&one, 0..40, 0);
    sites.partition(|| {
        one.edit("000", json!({"ttl": 2}));
        let mut copy = Download::of("keyspace=doc");
        assert!(!copy.step(&one.api));
        eventually("the deadline", WITHIN, || (!one.scan().contains_key("000")).then_some(()));
        copy.finish(&[&one.api]);
        assert_eq!((copy.items.len(), copy.resets), (39, 1));
    });
}

#[test]
fn a_listing_continues_only_within_the_same_grants() {
    let sites = Sites::start(1, "");
    let admin = Documents::at(sites.admin(1));
    fill(&admin, (0..500).step_by(4), 0);
    let grants = ["1", "3"].map(|prefix| json!({"access": "read", "keyspace": "doc", "prefix": prefix}));
    let ada = sites.user("ada", json!({"grants": grants}));
    let mut copy = Download::of("keyspace=doc");
    assert!(!copy.step(&admin.api));
    admin.api.get(&format!("/changes?state&keyspace=doc&after={}", copy.position)).is(400);
    copy.received = 0;
    copy.finish(&[&ada]);
    assert_eq!((copy.received, copy.resets), (50, 2));
}

#[test]
fn a_listing_of_sets_or_of_long_keys_resumes() {
    let sites = Sites::start(1, "");
    let api = sites.admin(1);
    for number in 0..60 {
        let set =
            json!({"keyspace": "set", "key": format!("s{number}"), "add": ["a".repeat(2_000), "b".repeat(2_000)]});
        let long = json!({"keyspace": "lww", "key": format!("{number:x<4000}"), "value": "v"});
        api.post("/batch", json!({"edits": [set, long]})).ok();
    }
    for parameters in ["keyspace=set", "keyspace=lww"] {
        let mut copy = Download::of(parameters);
        assert!(!copy.step(&api) && copy.items.len() < 60 && copy.position.len() < 2_000);
        copy.finish(&[&api]);
        assert_eq!((copy.items.len(), copy.resets), (60, 1));
    }
}

/// The first stream is not woken by the other documents, but its successor finds their keys in the log.
#[test]
fn differences_resume_among_more_keys_than_a_stream_holds_in_memory() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let parameters = query_parameters(&json!({"where": [{"path": "/n", "value": 1}]}));
    let mut view = View::open(&documents.api, &format!("parts&{parameters}"));
    for batch in 0..120 {
        documents.fill((0..20).map(|number| (format!("other/{batch}/{number:x<4000}"), json!({"n": 0}))));
    }
    fill(&documents, 0..400, 1);
    let mut copy = Download::of(&parameters);
    while copy.items.is_empty() {
        let (_, data) = view.stream.event();
        let items = data["items"].as_array().into_iter().flatten();
        copy.items.extend(items.map(|item| (text(&item["key"]).to_owned(), item.clone())));
    }
    copy.position = view.stream.cursor;
    copy.finish(&[&documents.api]);
    assert_eq!((copy.items.len(), copy.resets), (400, 0));
}

#[test]
fn a_new_type_resets_only_the_copies_that_it_can_affect() {
    let sites = Sites::start(1, "");
    let documents = Documents::at(sites.admin(1));
    let api = &documents.api;
    let declare = |path: &str, name: Option<&str>| documents.post("types", json!({"path": path, "type": name})).ok();
    documents.put("a", &json!({"price": "1.50", "lines": [{"qty": "2"}], "note": "weight"}));
    let mut open = View::open(api, "keyspace=doc");
    let mut stored = Download::of("keyspace=doc");
    let mut filtered = Download::of(&query_parameters(&json!({"where": [{"path": "/weight", "value": 3}]})));
    stored.finish(&[api]);
    filtered.finish(&[api]);

    declare("/weight", Some("number"));
    declare("/lines/*/due", Some("time"));
    documents.put("b", &json!({}));
    open.reaches(&["a", "b"]);
    documents.put("c", &json!({"weight": "3"}));
    stored.finish(&[api]);
    filtered.finish(&[api]);
    assert_eq!([open.resets, stored.resets, filtered.resets], [1, 1, 2]);

    for (path, name) in [("/price", Some("number")), ("/lines/*/qty", Some("integer")), ("/price", None)] {
        declare(path, name);
        stored.resets = 0;
        stored.finish(&[api]);
        assert_eq!(stored.resets, 1, "{path}");
    }
}

/// After an outage, the mirror stores each position, and restarts at the other node after every 15 updates.
async fn check_mirror(count: usize, text_bytes: usize) {
    let (sites, [one, _]) = two_sites();
    let clients = [1, 2].map(|server_id| sites.cluster.client_of(server_id));
    let mut view = clients[0].documents::<Value>("doc").find(Filter::new()).live().unwrap();
    assert_eq!(view.next().await.unwrap().len(), 0);
    let mut events = clients[0].watch_state("doc", "").await.unwrap().skip(1);
    let Some(Ok(StateEvent::Synced(cursor))) = events.next().await else { panic!("the listing is not empty") };
    one.fill((0..count).map(|number| (number.to_string(), json!({"text": "x".repeat(text_bytes)}))));
    sites.converge();

    let mut stored = StatePosition::from(cursor).to_bytes();
    let mut received = 0;
    'restarts: for client in clients.iter().cycle().take(100) {
        let watch = client.watch_in_parts("doc", "", Filter::new(), StatePosition::from_bytes(&stored));
        let mut events = watch.await.unwrap().take(15);
        while let Some(event) = events.next().await {
            match event.unwrap() {
                StateEvent::Keys(update) => {
                    assert_eq!(update.cursor, None);
                    received += update.keys.len();
                    stored = update.position.unwrap().to_bytes();
                }
                StateEvent::Synced(_) => break 'restarts,
                other => panic!("{other:?}"),
            }
        }
    }
    assert_eq!(received, count);
    assert_eq!(view.next().await.unwrap().len(), count);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_resumes_differences_that_exceed_a_page() {
    check_mirror(900, 6_000).await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn the_rust_client_resumes_100_megabytes_of_differences() {
        check_mirror(100_000, 1_000).await;
    }

    /// The reader takes 16 kB/s for longer than the node waits for a blocked write.
    #[test]
    #[ignore = "long"]
    fn a_slow_download_is_not_taken_for_a_stalled_one() {
        let sites = Sites::start(1, "");
        let api = sites.admin(1);
        for number in 0..16 {
            api.put(&format!("/keyspaces/lww/keys/{number}"), "x".repeat(900_000)).ok();
        }
        let mut stream = BufReader::new(api.stream("/changes?state&keyspace=lww"));
        for _ in 0..45 {
            stream.read_exact(&mut [0; 16_000]).unwrap();
            std::thread::sleep(Duration::from_secs(1));
        }
        assert!(stream.lines().any(|line| line.unwrap() == "event: synced"));
    }

    #[test]
    #[ignore = "long"]
    fn a_completed_copy_includes_the_writes_between_its_later_parts() {
        write_between_parts(36);
    }
}
