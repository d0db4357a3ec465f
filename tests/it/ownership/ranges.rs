//! Forwarding, routing policies and moves.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use polyarch_client::{
    Client, Error, KeyRange, KeyspaceKind, Profile, Refusal, RoutingPolicy, Supersede, WriteConcern, Written,
};

use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::ownership::load::Load;
use crate::support::{Cluster, eventually};

/// Member `id` starts with the keys from `id * 100` to `id * 100 + 99`.
pub(crate) fn range_of(id: u32) -> KeyRange {
    KeyRange::integers(u64::from(id) * 100, u64::from(id) * 100 + 99).unwrap()
}

/// A ring in which each member owns a range of the keyspace `k`.
pub(crate) async fn ring_with_owners() -> Cluster {
    let cluster = ring("");
    cluster.client_of(1).set_ranges("k", ALL.map(|id| (range_of(id), id))).await.unwrap();
    cluster.converge();
    cluster
}

fn writer(written: &Written) -> u32 {
    written.dot.expect("something was written").origin.server_id
}

#[track_caller]
fn refusal(result: Result<Written, Error>) -> Refusal {
    match result {
        Err(Error::Refused(refusal)) => refusal,
        other => panic!("expected a refusal, got {other:?}"),
    }
}

async fn assert_no_conflict(cluster: &Cluster, key: &str) {
    cluster.converge();
    for client in ALL.map(|id| cluster.client_of(id)) {
        assert_eq!(client.get("k", key).await.unwrap().unwrap().siblings().len(), 1);
        assert_eq!(client.conflicts_of("k", key).await.unwrap(), []);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_updates_through_three_nodes_are_all_the_owners_and_never_conflict() {
    let cluster = ring_with_owners().await;
    // Node 3 has no link to the owner.
    let clients = [2, 3, 4].map(|id| cluster.client_of(id));
    let updates = async |task: usize| {
        let mut gtids = Vec::new();
        for update in 0..100 {
            let written =
                clients[task % 3].put_with("k", "100", format!("{task}.{update}"), Supersede::all()).await.unwrap();
            assert_eq!(writer(&written), 1);
            gtids.push(written.dot);
        }
        gtids
    };
    let gtids: BTreeSet<_> = join_all((0..100).map(updates)).await.into_iter().flatten().collect();
    assert_eq!(gtids.len(), 10_000);
    assert_no_conflict(&cluster, "100").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_reads_its_forwarded_writes_and_learns_the_owner() {
    let cluster = ring_with_owners().await;
    let everywhere = Client::builder(Profile::load(cluster.profile()).unwrap()).prefer(2).connect().unwrap();
    let entry = cluster.client_of(3);
    let forwarded = async || entry.ranges("k").await.unwrap().counts.forwarded;
    let put_and_get = async |client: &Client, value: u32| {
        assert_eq!(writer(&client.put("k", "100", value.to_string()).await.unwrap()), 1);
        assert_eq!(*client.get("k", "100").await.unwrap().unwrap().single_value().unwrap(), value.to_string());
    };
    for value in 0..20 {
        put_and_get(&entry, value).await;
    }
    assert_eq!(forwarded().await, 20);
    let goes_directly = async {
        for value in 20.. {
            let before = forwarded().await;
            put_and_get(&everywhere, value).await;
            if forwarded().await == before {
                break;
            }
        }
    };
    tokio::time::timeout(WITHIN, goes_directly).await.expect("the client learns the ranges");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_policy_keeps_its_promise_when_the_owner_is_killed() {
    let mut cluster = ring_with_owners().await;
    let client = cluster.client_of(3).with_timeout(Duration::from_secs(5));
    let put_under = async |policy| {
        client.set_routing_policy("k", policy).await.unwrap();
        client.put("k", "100", "v").await
    };
    assert_eq!(writer(&put_under(RoutingPolicy::Route).await.unwrap()), 1);
    assert_eq!(writer(&put_under(RoutingPolicy::Prefer).await.unwrap()), 1);
    let not_owner = Refusal::NotOwner { owner: 1, addresses: vec![cluster.address(1)] };
    assert_eq!(refusal(put_under(RoutingPolicy::Refuse).await), not_owner);

    cluster.node(1).kill();
    assert_eq!(refusal(put_under(RoutingPolicy::Refuse).await), not_owner);
    // Until the links time out, a write is forwarded and its outcome is unknown.
    let unreachable = async {
        loop {
            match put_under(RoutingPolicy::Route).await {
                Err(error) if error.is_outcome_unknown() => {}
                result => break refusal(result),
            }
        }
    };
    assert_eq!(tokio::time::timeout(WITHIN, unreachable).await.unwrap(), Refusal::OwnerUnreachable { owner: 1 });
    assert_eq!(writer(&put_under(RoutingPolicy::Prefer).await.unwrap()), 3);
    assert_eq!(client.ranges("k").await.unwrap().counts.misrouted, 1);
    let conditional = || client.batch().put("k", "101", "v").if_absent("k", "101").commit();
    assert_eq!(refusal(conditional().await), Refusal::OwnerUnreachable { owner: 1 });

    client.set_routing_policy("k", RoutingPolicy::Route).await.unwrap();
    assert_eq!(refusal(client.move_range("k", range_of(1), 3).await), Refusal::OwnerUnreachable { owner: 1 });
    assert!(matches!(refusal(client.move_range("k", range_of(3), 1).await), Refusal::InvalidRange(_)));
    client.force_move_range("k", range_of(1), 3).await.unwrap();
    assert_eq!(writer(&client.put("k", "100", "v").await.unwrap()), 3);
    assert_eq!(refusal(conditional().await), Refusal::Unconfirmed { server_id: 3, missing: vec![1] });
    client.confirm(&[1]).await.unwrap();
    assert_eq!(writer(&conditional().await.unwrap()), 3);

    cluster.node(1).serve();
    cluster.converge();
    assert_eq!(writer(&cluster.client_of(1).put("k", "100", "v").await.unwrap()), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_range_is_moved_twenty_times_under_load_without_loss_or_conflict() {
    let cluster = ring_with_owners().await;
    cluster.client_of(1).create_keyspace("names", KeyspaceKind::Lww).await.unwrap();
    cluster.converge();
    let clients = ALL.map(|id| cluster.client_of(id));
    let load = Load::start(clients.iter().cycle().take(12).cloned(), async |client, name| {
        let written = client
            .batch()
            .put_with("k", "100", name.clone(), Supersede::all())
            .put("names", &name, "")
            .commit()
            .await
            .unwrap();
        (true, (name, writer(&written)))
    });
    for (index, to) in [3, 2, 4, 1].into_iter().cycle().take(20).enumerate() {
        load.advance(50);
        clients[index % 3].move_range("k", range_of(1), to).await.unwrap();
    }
    let (names, writers): (BTreeSet<_>, BTreeSet<_>) = load.finish().await.into_iter().unzip();
    assert_eq!(writers, ALL.into());
    assert_no_conflict(&cluster, "100").await;
    assert_eq!(cluster.keys(3, "names"), Vec::from_iter(names));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_over_two_owners_is_refused_whole_and_keys_without_owners_wait_for_nobody() {
    let mut cluster = ring_with_owners().await;
    let client = cluster.client_of(3);
    client.create_keyspace("free", KeyspaceKind::Mv).await.unwrap();
    let batch = client.batch().put("free", "a", "v").put("k", "100", "v").put("k", "200", "v");
    assert_eq!(refusal(batch.commit().await), Refusal::SeveralOwners { owners: vec![1, 2] });
    assert!(matches!(refusal(client.put("k", "500", "v").await), Refusal::NoOwner { .. }));
    cluster.converge();
    assert!(cluster.keys(1, "k").is_empty() && cluster.keys(1, "free").is_empty());

    // A restarted node is not confirmed, and no member is left to confirm it.
    cluster.stop();
    cluster.node(3).serve();
    eventually("the node to accept writes", WITHIN, || cluster.status(3).filter(|s| s["writes_refused"].is_null()));
    let client = cluster.client_of(3);
    client.create_keyspace("counters", KeyspaceKind::Counter).await.unwrap();
    assert_eq!(writer(&client.put("free", "a", "v").await.unwrap()), 3);
    assert_eq!(writer(&client.keyspace("counters").increment("a", 1).await.unwrap()), 3);
    assert_eq!(writer(&client.put("k", "300", "v").await.unwrap()), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_deletion_that_stops_at_an_owner_reports_what_it_deleted() {
    let cluster = ring_with_owners().await;
    ["put k 100 v", "put k 200 v", "ranges policy k refuse"].into_iter().for_each(|line| _ = cluster.at(1, line).ok());
    cluster.at(1, "delete k --prefix= --yes").exits(3).says("stopped after deleting 1 key");
    cluster.at(1, "ranges set k 100-199=1").ok();
    cluster.at(1, "delete k --prefix 2").exits(3).says("no range of keyspace `k`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wait_for_an_absent_member_delay_no_other_call_of_their_client() {
    let mut cluster = ring_with_owners().await;
    let client = cluster.client_of(3).with_timeout(WITHIN);
    client.create_keyspace("free", KeyspaceKind::Mv).await.unwrap();
    // The client requests the ranges after its first forwarded write, and the later ones follow that request.
    for _ in 0..3 {
        client.put("k", "100", "v").await.unwrap();
    }
    cluster.node(1).stop();
    let concerned = client.with_write_concern(WriteConcern::All);
    let waiting = async { tokio::join!(client.put("k", "100", "v"), concerned.put("free", "a", "v")) };
    let plain = async {
        for _ in 0..20 {
            client.put("free", "b", "v").await.unwrap();
        }
    };
    tokio::select! {
        biased;
        results = waiting => panic!("the plain writes waited for {results:?}"),
        () = plain => {}
    }
}
