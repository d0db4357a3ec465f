//! Documents, sets, counters and losing values on real nodes.
//!
//! `POLYARCH_SET_ELEMENTS` sets the size of the large set (default 12,000).

use std::time::{Duration, Instant};

use crate::support::{Cluster, EQUAL_MAX};
use polyarch_client::{
    Batch, Client, ConflictOrder, ConflictQuery, ConflictState, Dot, FieldRule, FieldRules, KeyspaceKind, Supersede,
};

/// The number of documents that all three nodes change during a partition.
const DOCUMENTS: u32 = 20;

/// The number of keys with a value that loses a conflict.
const CONFLICTS: usize = 1_000;

/// More conflicts than a node scans for one response.
const LEDGER_ENTRIES: usize = 12_000;

/// The number of elements that are added individually and timed.
const ONE_BY_ONE: u64 = 200;
/// The maximum number of changes in one write.
const CHANGES_PER_WRITE_MAX: u64 = 4_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_to_a_large_set_costs_what_it_costs_in_a_small_one() {
    let elements: u64 =
        std::env::var("POLYARCH_SET_ELEMENTS").ok().and_then(|text| text.parse().ok()).unwrap_or(12_000);
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1).with_timeout(Duration::from_secs(60));
    client.create_keyspace("tags", KeyspaceKind::Set).await.expect("it is new");
    let small = add_one_by_one(&client, "small").await;
    let begun = Instant::now();
    for first in (0..elements).step_by(CHANGES_PER_WRITE_MAX as usize) {
        let some = (first..elements.min(first + CHANGES_PER_WRITE_MAX)).map(|number| format!("element-{number:08}"));
        client.add("tags", "large", some).await.expect("it is writable");
    }
    let filled = begun.elapsed();
    let large = add_one_by_one(&client, "large").await;
    let begun = Instant::now();
    let all = client.get("tags", "large").await.expect("it is readable").expect("it is there");
    let read = begun.elapsed();
    assert_eq!(all.values().len() as u64, elements + ONE_BY_ONE);
    println!("{elements} elements added in {filled:.2?}, all read in {read:.2?}");
    println!("one more: {} bytes of log and {:.2?}, in a small set {} and {:.2?}", large.0, large.1, small.0, small.1);
    assert!(large.0 <= small.0 + 8, "{} bytes of log for one element, {} in a small set", large.0, small.0);
}

/// Adds elements individually, and returns the log bytes and the time per element.
async fn add_one_by_one(client: &Client, set: &str) -> (u64, Duration) {
    let log_bytes = async || client.status().await.expect("it answers").counters.log_bytes;
    let (before, begun) = (log_bytes().await, Instant::now());
    for number in 0..ONE_BY_ONE {
        client.add("tags", set, [format!("single-{number:09}")]).await.expect("it is writable");
    }
    let took = begun.elapsed() / ONE_BY_ONE as u32;
    ((log_bytes().await - before) / ONE_BY_ONE, took)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_show_the_same_document_on_every_node_and_write_nothing() {
    let cluster = Cluster::start(3);
    let clients: Vec<Client> = (1..=3).map(|server_id| cluster.client_of(server_id)).collect();
    clients[0].create_keyspace("d", KeyspaceKind::Doc).await.expect("it is new");
    let rule = |pattern: &str, rule: &str| FieldRule {
        pattern: pattern.to_owned(),
        rule: rule.to_owned(),
        is_unlawful: false,
    };
    let rules = FieldRules { rules: vec![rule("/best", "max"), rule("/tags", "union"), rule("**", "lww")] };
    clients[0].set_field_rules("d", rules).await.expect("they are lawful");
    cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(20));
    (1..=3).for_each(|server_id| cluster.isolate(server_id));
    for number in 0..DOCUMENTS {
        for (client, at) in clients.iter().zip(1_u32..) {
            let best = (number * 31 + at * 17) % 101;
            let document = format!(r#"{{"best": {best}, "tags": [{at}], "own-{at}": true, "last": {at}}}"#);
            client.patch("d", number.to_string(), document).await.expect("it is writable alone");
        }
    }
    (1..=3).for_each(|server_id| cluster.heal(server_id));
    let applied = |statuses: &[serde_json::Value]| statuses[0]["applied"].clone();
    let before = applied(&cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(30)));
    for number in 0..DOCUMENTS {
        let best = (1..=3).map(|at| (number * 31 + at * 17) % 101).max().expect("there are three");
        let mut shown = Vec::new();
        for client in &clients {
            let document = client.get("d", number.to_string()).await.expect("it is readable").expect("it is there");
            shown.push(String::from_utf8(document.single_value().expect("it is one").to_vec()).expect("it is text"));
        }
        assert!(shown.windows(2).all(|pair| pair[0] == pair[1]), "{shown:?}");
        let own = r#""own-1":true,"own-2":true,"own-3":true,"tags":[1,2,3]}"#;
        assert!(shown[0].starts_with(&format!(r#"{{"best":{best},"last":"#)) && shown[0].ends_with(own), "{shown:?}");
    }
    for client in &clients {
        let merged = client.field_rules("d").await.expect("it is readable").merged;
        assert!(merged >= 2 * u64::from(DOCUMENTS), "the rules ran: {merged}");
    }
    let after = applied(&cluster.wait_until_equal(&[1, 2, 3], Duration::from_secs(5)));
    assert_eq!(before, after, "to merge is to read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_losing_value_is_restored_unchanged() {
    let cluster = Cluster::start(3);
    let client_of = |server_id| cluster.client_of(server_id).with_timeout(Duration::from_secs(60));
    let clients: Vec<Client> = (1..=3).map(client_of).collect();
    clients[0].create_keyspace("s", KeyspaceKind::Lww).await.expect("it is new");
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    cluster.isolate(1);
    let mut written = Vec::new();
    for (at, client) in clients.iter().take(2).enumerate() {
        let put = |number| {
            let client = client.clone();
            async move { client.put("s", key(number), value(at, number)).await }
        };
        let gtids = for_each_key(put).await.into_iter().map(|put| put.expect("it is writable").dot);
        written.push(gtids.map(|gtid| gtid.expect("it changed something")).collect::<Vec<_>>());
    }
    cluster.heal(1);
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);

    let shown = shown_in_order(&clients[2]).await;
    let lost: Vec<usize> = (0..CONFLICTS).map(|number| usize::from(shown[number].0 == written[0][number])).collect();
    let begun = Instant::now();
    let restore = |number: usize| {
        let (client, dot) = (clients[number % 3].clone(), written[lost[number]][number]);
        async move { client.restore("s", key(number), None, dot).await }
    };
    for_each_key(restore).await.into_iter().for_each(|restored| _ = restored.expect("its value is known"));
    println!("{CONFLICTS} values were brought back in {:.2?}", begun.elapsed());
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    for client in &clients {
        let values = shown_in_order(client).await.into_iter().map(|(_, value)| value);
        assert!(values.eq((0..CONFLICTS).map(|number| value(lost[number], number))), "one is not what it was");
    }
}

fn key(number: usize) -> String {
    format!("{number:04}")
}

/// The value of writer `at` for a key: arbitrary bytes of varying length.
fn value(at: usize, number: usize) -> Vec<u8> {
    (0..=number % 300).map(|byte| (2 * (byte + number) + at) as u8).collect()
}

/// Runs a task for each key concurrently, and returns the results in order.
async fn for_each_key<T, F>(task: impl Fn(usize) -> F) -> Vec<T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let tasks: Vec<_> = (0..CONFLICTS).map(|number| tokio::spawn(task(number))).collect();
    let mut done = Vec::new();
    for task in tasks {
        done.push(task.await.expect("no call panics"));
    }
    done
}

/// The one value of each key, with its GTID.
async fn shown_in_order(client: &Client) -> Vec<(Dot, Vec<u8>)> {
    let (mut scan, mut shown) = (client.scan("s", ""), Vec::new());
    while let Some((_, record)) = scan.next().await.expect("it is readable") {
        let [only] = record.siblings() else { panic!("{record:?}") };
        shown.push((only.dot, only.value.to_vec()));
    }
    assert_eq!(shown.len(), CONFLICTS);
    shown
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_exceed_one_response_are_reported_and_restored() {
    let limits = "[limits]\nvalue_bytes_max = 8_000_000\nwrite_set_bytes_max = 8_388_608";
    let cluster = Cluster::start_with(3, limits);
    let client_of = |server_id| cluster.client_of(server_id).with_timeout(Duration::from_secs(60));
    let clients: Vec<Client> = (1..=3).map(client_of).collect();
    clients[0].create_keyspace("s", KeyspaceKind::Lww).await.expect("it is new");
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    (1..=3).for_each(|server_id| cluster.isolate(server_id));
    // Only two of these values fit in a frame.
    let (mut writes, mut values) = (Vec::new(), Vec::new());
    for (client, byte) in clients.iter().zip(1..) {
        let value = vec![byte; 7 << 20];
        let written = client.put("s", "k", value.clone()).await.expect("it is writable alone");
        writes.push(written.dot.expect("it changed something"));
        values.push(value);
    }
    (1..=3).for_each(|server_id| cluster.heal(server_id));
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);

    assert_all_reported(&clients[1], ConflictState::Merged, &values).await;
    clients[2].put("s", "k", "another").await.expect("it is writable");
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    assert_all_reported(&clients[0], ConflictState::Settled, &values).await;
    clients[1].restore("s", "k", None, writes[0]).await.expect("the node has it");
    cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
    for client in &clients {
        let shown = client.get("s", "k").await.expect("it is readable").expect("it is there");
        assert!(shown.single_value().is_ok_and(|shown| *shown == values[0]), "the first is back");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_conflicts_are_found_anywhere_in_a_long_ledger() {
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1).with_timeout(Duration::from_secs(60));
    client.create_keyspace("s", KeyspaceKind::Mv).await.expect("it is new");
    let key = |number: usize| format!("{number:05}");
    for value in ["one", "other"] {
        for from in (0..LEDGER_ENTRIES).step_by(4_000) {
            let put = |batch: Batch, number| batch.put_with("s", key(number), value, Supersede::Nothing);
            let batch = (from..from + 4_000).fold(client.batch(), put);
            batch.commit().await.expect("it is writable");
        }
    }
    let newest = [LEDGER_ENTRIES - 1, 5, LEDGER_ENTRIES / 2].map(key);
    for key in newest.iter().rev() {
        client.put_with("s", key, "a third", Supersede::Nothing).await.expect("it is writable");
    }
    for states in [Vec::new(), vec![ConflictState::Open]] {
        let (keyspace, key, order) = (None, None, ConflictOrder::Newest);
        let query = ConflictQuery { keyspace, key, states, since_ms: 0, limit: 3, order, after: None };
        let told = client.conflicts(query).await.expect("it is readable");
        assert!(told.has_more && told.conflicts.iter().map(|conflict| &conflict.key).eq(&newest), "{told:?}");
    }
}

/// Asserts that the key has one conflict in this state, and that the node returns all values, ordered by writer.
async fn assert_all_reported(client: &Client, state: ConflictState, values: &[Vec<u8>]) {
    let conflicts = client.conflicts_of("s", "k").await.expect("it is readable");
    assert_eq!(conflicts.iter().map(|conflict| conflict.state).collect::<Vec<_>>(), [state]);
    let known = conflicts[0].values.iter().map(|value| value.known.as_ref().map(|(_, value)| &value[..]));
    assert!(known.eq(values.iter().map(|value| Some(&value[..]))), "one is missing, or another");
}
