//! A node whose wall clock is wrong. Needs libfaketime, which shifts the clock of a single process:
//!
//! ```sh
//! POLYARCH_FAKETIME=/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1 cargo test-all --test it clock:: -- --ignored --nocapture
//! ```

use std::time::Duration;

use crate::support::clock::Clock;
use crate::support::{Cluster, eventually};
use polyarch_client::{Error, KeyspaceKind};
use polyarch_protocol::client::Refusal;

/// How long nodes may take to detect that a clock is wrong, or correct again.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);
/// More than the hour by which a clock may be ahead.
const AHEAD_S: i64 = 7_200;
/// Less than an hour, but enough skew to raise an alarm.
const SKEWED_S: i64 = 300;
/// The tolerated error of a measured clock offset on a loaded machine.
const MEASURED_WITHIN_MS: u64 = 10_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime, named by POLYARCH_FAKETIME; .ci/long runs it"]
async fn a_node_whose_clock_is_ahead_rejects_writes_until_it_is_corrected() {
    let (mut cluster, clock) = with_a_clock_at_the_last_of(3);
    let [other, client] = [1, 3].map(|server_id| cluster.client_of(server_id));
    client.create_keyspace("k", KeyspaceKind::Lww).await.expect("its clock is right");
    cluster.wait_until_equal(&[1, 2, 3], NOTICED_WITHIN);

    clock.set_ahead(AHEAD_S);
    let refused = || cluster.status(3).filter(|status| !status["writes_refused"].is_null());
    let status = eventually("node 3 to notice its clock", NOTICED_WITHIN, refused);
    let told = client.put("k", "key", "3").await.expect_err("it takes no writes");
    let Error::Refused(refusal @ Refusal::ClockAhead { ahead_ms, of }) = &told else { panic!("{told}") };
    assert!(ahead_ms.abs_diff(AHEAD_S as u64 * 1_000) < MEASURED_WITHIN_MS, "{refusal}");
    assert_eq!((of.as_slice(), status["writes_refused"].as_str().is_some()), ([1, 2].as_slice(), true));
    // That node rejects administrative writes too. The other nodes continue.
    let by_operator = cluster.polyarch(["topology", "set", "ring", "--node", &cluster.address(3)]);
    by_operator.exits(3).says("so the node rejects writes. Correct its clock");
    other.put("k", "key", "1").await.expect("node 1 takes writes");
    cluster.wait_until_equal(&[1, 2, 3], NOTICED_WITHIN);
    let read = client.get("k", "key").await.expect("it is read").expect("it was fed");
    assert_eq!(read.siblings()[0].value, "1");
    for (server_id, words) in [(1, "the clock of member 3 is off by "), (3, "s ahead of a majority (members 1, 2)")] {
        eventually(&format!("the alarm at node {server_id}"), NOTICED_WITHIN, || {
            let alarms = cluster.polyarch(["events", "--alarms", "--node", &cluster.address(server_id)]).ok().text();
            alarms.contains(words).then_some(())
        });
    }

    clock.set_ahead(0);
    eventually("node 3 to take writes again", NOTICED_WITHIN, || {
        cluster.status(3).filter(|status| status["writes_refused"].is_null())
    });
    client.put("k", "key", "3").await.expect("its clock is right");
    cluster.wait_until_equal(&[1, 2, 3], NOTICED_WITHIN);
    let read = other.get("k", "key").await.expect("it is read").expect("it was fed");
    assert_eq!(read.siblings()[0].value, "3", "it wrote after what it saw");
    cluster.stop();
    cluster.verify_equal_histories();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime, named by POLYARCH_FAKETIME; .ci/long runs it"]
async fn doctor_names_the_clock_that_lets_one_side_win() {
    let (cluster, clock) = with_a_clock_at_the_last_of(2);
    let [right, ahead] = [1, 2].map(|server_id| cluster.client_of(server_id));
    right.create_keyspace("k", KeyspaceKind::Lww).await.expect("it is new");
    cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
    clock.set_ahead(SKEWED_S);
    eventually("node 1 to notice the clock", NOTICED_WITHIN, || {
        let alarms = cluster.polyarch(["events", "--alarms", "--node", &cluster.address(1)]).ok().text();
        alarms.contains("the clock of member 2 is off by ").then_some(())
    });
    cluster.cut(1, 2);
    for key in (0..20).map(|number| number.to_string()) {
        ahead.put("k", &key, "earlier").await.expect("it is not so far ahead");
        right.put("k", &key, "later").await.expect("it is writable");
    }
    cluster.mend(1, 2);
    cluster.wait_until_equal(&[1, 2], NOTICED_WITHIN);
    let said = cluster.polyarch(["doctor"]).ok().text();
    assert!(said.contains("Set the clocks of members 2 and 1"), "{said}");
}

/// Starts `nodes` nodes, and returns the adjustable clock of the last one, which is initially correct.
fn with_a_clock_at_the_last_of(nodes: u32) -> (Cluster, Clock) {
    let mut cluster = Cluster::start(nodes);
    let library = std::env::var("POLYARCH_FAKETIME").expect("POLYARCH_FAKETIME names libfaketime.so.1");
    let clock = Clock::of(&mut cluster, nodes, &library);
    cluster.node(nodes).stop();
    cluster.node(nodes).serve();
    cluster.wait_until_linked(NOTICED_WITHIN);
    (cluster, clock)
}
