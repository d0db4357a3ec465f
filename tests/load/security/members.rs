//! Members with a valid certificate that send false data, omit write sets, ignore limits or do not read.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use polyarch_client::KeyspaceId;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::limits::wire;
use polyarch_model::model::chain::{ChainHash, ChainHead};
use polyarch_protocol::peer::{ClusterId, PeerMessage, RefuseReason, Subscribe};
use polyarch_transport::Credentials;
use serde_json::Value;

use crate::security::rogue::{Rogue, write_set};
use crate::security::testbed::{TARGET, Testbed};
use crate::security::{turn_alone, window};
use crate::support::{Cluster, EQUAL_MAX, command, eventually, finish};

/// The memory of short-lived links, their buffers and one partial frame.
const GROWTH_MIB_MAX: u64 = 32;
/// The memory of a link whose peer does not read: the QUIC window and one group of a feed.
const LINK_MIB: u64 = 17;
/// The data written for the members that do not read. It far exceeds `LINK_MIB`, so unbounded buffering would be
/// detected.
const LONG_MIB: u64 = 48;
/// The epoch of all forged write sets.
const EPOCH: u32 = 0xbad;

/// What a holder of a member's certificate can know about the node.
#[derive(Debug, Clone, Copy)]
struct Node {
    address: SocketAddr,
    cluster: ClusterId,
    keyspace: KeyspaceId,
    /// The last write set of its process.
    newest: Dot,
}

impl Node {
    async fn of(testbed: &Testbed, server_id: u32) -> Self {
        let status = testbed.cluster.status(server_id).expect("the node answers");
        let cluster = status["cluster_id"].as_str().and_then(|id| u128::from_str_radix(id, 16).ok());
        let keyspaces = testbed.cluster.client_of(server_id).keyspaces().await.expect("the node answers");
        let keyspace = keyspaces.into_iter().find(|view| view.name == "k").expect("it was created").id;
        let own = applied(&status).into_iter().filter(|dot| dot.origin.server_id == server_id);
        Self {
            address: testbed.cluster.address(server_id).parse().expect("it is an address"),
            cluster: ClusterId(cluster.expect("it is a cluster's id")),
            keyspace,
            newest: own.max_by_key(|dot| dot.seq).expect("it has written"),
        }
    }
}

/// Sends the member's own write sets to a node, and disconnects when they are applied.
async fn sends_write_sets(node: Node, credentials: Credentials, keys: &[&str]) {
    let (mut rogue, subscription, origin) = subscribed(node, credentials, keys.len() as u64).await;
    let dots = (1..).map(|seq| Dot::new(origin, seq));
    let sent: Vec<_> = dots.zip(keys).map(|(dot, key)| write_set(dot, node.keyspace, key)).collect();
    let _feed = rogue.feed(subscription, &sent).await;
    let last = Dot::new(origin, keys.len() as u64);
    rogue.heartbeat_with(last).await;
}

/// The hello names a different server id than the certificate.
async fn claims_another_identity(node: Node, credentials: Credentials) {
    let mut rogue = Rogue::link(credentials, node.address).await;
    rogue.greet(node.cluster, TARGET, AppliedSet::new()).await;
    let end = rogue.closed().await;
    assert!(end.contains("certificate has server id 11, but its hello has 1"), "{end}");
}

/// The member sends its first write set and then its third.
async fn omits_a_write_set(node: Node, credentials: Credentials) {
    let (rogue, subscription, origin) = subscribed(node, credentials, 9).await;
    let sent = [1, 3].map(|seq| write_set(Dot::new(origin, seq), node.keyspace, "gap"));
    let _feed = rogue.feed(subscription, &sent).await;
    let end = rogue.closed().await;
    assert!(end.contains("feed has a gap"), "{end}");
}

/// The member forges a future write set of the node itself, and then sends one of its own. Only its own is applied.
async fn forges_a_write_set(node: Node, credentials: Credentials) {
    let (mut rogue, subscription, origin) = subscribed(node, credentials, 1).await;
    let (forged, own) = (Dot::new(node.newest.origin, node.newest.seq + 1_000_000), Dot::new(origin, 1));
    let sent = [write_set(forged, node.keyspace, "forged"), write_set(own, node.keyspace, "own")];
    let _feed = rogue.feed(subscription, &sent).await;
    rogue.heartbeat_with(own).await;
}

async fn sends_an_oversized_message(node: Node, credentials: Credentials) {
    let mut rogue = Rogue::link(credentials, node.address).await;
    rogue.control.queue(&vec![0; wire::CONTROL_BYTES_MAX + 1]);
    // The node may close the link before all of it was written.
    let _ = rogue.control.flush().await;
    let end = rogue.closed().await;
    assert!(end.contains("a frame of 4194305 bytes was announced, the limit is 4194304"), "{end}");
}

async fn sends_an_oversized_group(node: Node, credentials: Credentials) {
    let (rogue, ..) = subscribed(node, credentials, 9).await;
    let mut feed = rogue.connection.open_uni().await.expect("the link is up");
    feed.queue(&vec![0; wire::FRAME_BYTES_MAX + 1]);
    let _ = feed.flush().await;
    let end = rogue.closed().await;
    assert!(end.contains("a frame of 17825793 bytes was announced, the limit is 17825792"), "{end}");
}

/// The members subscribe to all of the node's writes and read none of them.
async fn subscribe_and_do_not_read(node: Node, members: [Credentials; 4]) {
    let ended = Instant::now() + window();
    let mut non_readers = Vec::new();
    for credentials in members {
        let mut rogue = Rogue::link(credentials, node.address).await;
        rogue.greet(node.cluster, rogue.server_id, AppliedSet::new()).await;
        let subscribe = Subscribe { subscription: 1, origins: vec![(node.newest.origin, ChainHead::NONE)] };
        rogue.send(&PeerMessage::Subscribe(subscribe)).await;
        non_readers.push(rogue);
    }
    // The node sends this much before the QUIC windows are full.
    let is_fed = |rogue: &Rogue| rogue.connection.stats().bytes_received > 4 << 20;
    while Instant::now() < ended || !non_readers.iter().all(is_fed) {
        assert!(ended.elapsed() < EQUAL_MAX, "the node does not feed them");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The member subscribes from a chain head that is not in the node's history.
async fn subscribes_from_another_history(node: Node, credentials: Credentials) {
    let mut rogue = Rogue::link(credentials, node.address).await;
    rogue.greet(node.cluster, rogue.server_id, AppliedSet::new()).await;
    let head = ChainHead { seq: node.newest.seq, hash: ChainHash([7; 32]) };
    let subscribe = Subscribe { subscription: 1, origins: vec![(node.newest.origin, head)] };
    rogue.send(&PeerMessage::Subscribe(subscribe)).await;
    let refused = rogue.receive(|message| match message {
        PeerMessage::Refuse(refuse) => Some(refuse.reason),
        _ => None,
    });
    assert_eq!(refused.await, RefuseReason::Fork(node.newest));
}

/// A member that claims to have `written` write sets, and to which the node has subscribed.
async fn subscribed(node: Node, credentials: Credentials, written: u64) -> (Rogue, u64, Origin) {
    let mut rogue = Rogue::link(credentials, node.address).await;
    let origin = Origin::new(rogue.server_id, EPOCH);
    rogue.greet(node.cluster, rogue.server_id, [Dot::new(origin, written)].into_iter().collect()).await;
    let subscription = rogue.subscription_to(origin).await;
    (rogue, subscription, origin)
}

/// The certificate of an unknown member, as a thief would have it.
fn member(testbed: &Testbed, server_id: u32) -> Credentials {
    testbed.credentials(&format!("node/{server_id}"))
}

/// The applied-set in a node's status.
fn applied(status: &Value) -> Vec<Dot> {
    let gtids = status["applied"].as_array().expect("it is a list").iter();
    gtids.map(|gtid| gtid.as_str().expect("it is text").parse().expect("it is a GTID")).collect()
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn malicious_members_lose_their_links_and_change_nothing() {
        let _turn = turn_alone().await;
        let mut testbed = Testbed::open().await;
        let (node, logged) = (Node::of(&testbed, TARGET).await, testbed.log_len());
        let [another, gap, forger, long, long_feed, fork] = [11, 12, 13, 14, 15, 16].map(|id| member(&testbed, id));
        let attack = async {
            claims_another_identity(node, another).await;
            omits_a_write_set(node, gap).await;
            sends_an_oversized_message(node, long).await;
            sends_an_oversized_group(node, long_feed).await;
            subscribes_from_another_history(node, fork).await;
            forges_a_write_set(node, forger).await;
        };
        testbed.under("members that lie", GROWTH_MIB_MAX, attack).await;
        let forged = testbed.cluster.client_of(TARGET).get("k", "forged").await.expect("the node answers");
        assert!(forged.is_none(), "a member wrote in the name of another");
        testbed.wait_for_log(logged, "certificate has server id 11, but its hello has 1");
        testbed.wait_for_log(logged, "a frame of 4194305 bytes was announced");

        let client = testbed.cluster.client_of(TARGET);
        for number in 0..LONG_MIB {
            client
                .put("k", format!("long-{number}"), vec![number as u8; 1 << 20])
                .await
                .expect("the node takes writes");
        }
        // That data is still being replicated to the other nodes and written to their disks.
        testbed.until_baseline().await;
        let non_readers = [21, 22, 23, 24].map(|id| member(&testbed, id));
        let growth = non_readers.len() as u64 * LINK_MIB + GROWTH_MIB_MAX;
        testbed.under("members that do not read", growth, subscribe_and_do_not_read(node, non_readers)).await;
        testbed.close();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_member_that_sends_two_nodes_different_histories_is_detected() {
        let _turn = turn_alone().await;
        let mut testbed = Testbed::open().await;
        let (one, two) = (Node::of(&testbed, TARGET).await, Node::of(&testbed, 2).await);
        let credentials = member(&testbed, 31);
        let attack = async {
            sends_write_sets(one, credentials.clone(), &["x1", "x2"]).await;
            sends_write_sets(two, credentials, &["y1", "y2", "y3"]).await;
        };
        // The second node must not receive the first node's version beforehand.
        testbed.cluster.isolate(2);
        testbed.under("a member with two histories", GROWTH_MIB_MAX, attack).await;
        let short_history = serde_json::json!(format!("{}:2", Origin::new(31, EPOCH)));
        eventually("node 3 to have the first version", EQUAL_MAX, || {
            testbed.cluster.status(3)?["applied"].as_array()?.contains(&short_history).then_some(())
        });
        testbed.cluster.heal(2);

        // The node with the shorter history subscribes to the other node, whose hash chain differs.
        let (liar, mut cluster) = (Origin::new(31, EPOCH).to_string(), testbed.end_load());
        let is_forked = |cluster: &Cluster, id| {
            let paused = cluster.status(id)?["paused"].as_array().expect("it is a list").clone();
            paused.iter().any(|paused| paused["cause"] == "fork" && paused["origin"] == liar.as_str()).then_some(())
        };
        for id in [TARGET, 3] {
            eventually("the fork to be found", EQUAL_MAX, || is_forked(&cluster, id));
        }
        // An operator keeps the second node's branch. A node that still ran with the other one could send it again.
        [TARGET, 3].into_iter().for_each(|id| cluster.node(id).stop());
        for id in [TARGET, 3] {
            let left_out = cluster.directory().join(format!("left-out-{id}.jsonl"));
            let mut keep = command();
            keep.args(["fork", "keep", &liar, "--node", &cluster.address(2), "--profile"]).arg(cluster.profile());
            keep.arg("--config").arg(cluster.node(id).config()).arg("--left-out").arg(left_out);
            finish(keep, b"").ok();
            cluster.node(id).serve();
        }
        for id in cluster.server_ids() {
            // A retry has no effect on a node that has not quarantined the feed.
            cluster.polyarch(["quarantine", "retry", "--node", &cluster.address(id)]).ok();
        }
        cluster.wait_until_equal(&[1, 2, 3], EQUAL_MAX);
        cluster.stop();
        cluster.verify_equal_histories();
    }
}
