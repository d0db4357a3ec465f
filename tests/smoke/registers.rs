//! Typed `lww` and `mv` keyspaces.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use polyarch::client::Lifetime;
use polyarch::{Client, Error, FieldMerger, Refusal, TestCluster};
use serde_json::{Value, json};

#[derive(Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
struct Cart {
    items: BTreeSet<u8>,
    #[schemars(extend("x-rule" = "max", "format" = "decimal"))]
    tip: String,
}

async fn start(nodes: u32) -> TestCluster {
    let schema = "keyspaces = { mv.kind = 'mv', lww.kind = 'lww', strict = { kind = 'lww', certified = true } }";
    TestCluster::start_with_schema(nodes, &schema.parse().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_edits_of_several_clients_of_a_node_all_count_and_keep_the_deadline() {
    let cluster = start(1).await;
    let clients = [cluster.client(1), Client::connect(cluster.profile()).unwrap()];
    for keyspace in ["mv", "strict"] {
        let add = |client: &Client| client.registers::<u32>(keyspace).edit("n", |n| *n += 1).or_default();
        // A certified keyspace has no deadlines.
        let expires = keyspace != "strict";
        let first = add(&clients[0]);
        if expires { first.ttl(Duration::from_secs(3_600)) } else { first }.await.unwrap();
        try_join_all(clients.iter().cycle().take(10).map(|client| add(client).into_future())).await.unwrap();
        assert_eq!(clients[0].registers(keyspace).get("n").await.unwrap(), Some(11));
        assert_eq!(clients[0].ttl(keyspace, "n").await.unwrap() != Lifetime::Unlimited, expires, "{keyspace}");
    }
    let in_lww = clients[0].registers::<u32>("lww").edit("n", |n| *n += 1).or_default().await;
    assert!(matches!(in_lww, Err(Error::Refused(Refusal::Context(_)))), "{in_lww:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_resolves_a_concurrent_delete_and_a_resolution_revives_nothing() {
    let cluster = start(2).await;
    let [one, two] = [1, 2].map(|site| cluster.client(site).registers::<u32>("mv"));
    let deadline_ms = async || match cluster.client(1).ttl("mv", "n").await.unwrap() {
        Lifetime::Limited { deadline_ms, .. } => deadline_ms,
        other => panic!("{other:?}"),
    };
    one.put("n", &1).await.unwrap();
    cluster.sync().await.unwrap();
    cluster.cut(2).await.unwrap();
    one.delete("n").await.unwrap();
    two.edit("n", |n| *n += 1).ttl(Duration::from_secs(3_600)).await.unwrap();
    cluster.heal(2).await.unwrap();
    assert_eq!(one.siblings("n").await.unwrap().unwrap().deletes().len(), 1);

    let before_ms = deadline_ms().await;
    one.edit("n", |_| {}).await.unwrap();
    let read = one.siblings("n").await.unwrap().unwrap();
    assert_eq!(read.values(), [2]);
    assert!(read.deletes().is_empty());
    one.resolve(&read, &3).await.unwrap();
    assert_eq!(deadline_ms().await, before_ms);

    assert!(one.delete("n").await.is_err(), "the value has the data of another writer");
    let read = one.siblings("n").await.unwrap().unwrap();
    one.delete_with("n", read.record().shown()).await.unwrap();
    assert!(matches!(one.resolve(&read, &4).await, Err(Error::Refused(Refusal::Outdated { .. }))));
}

#[tokio::test(flavor = "multi_thread")]
async fn siblings_are_followed_and_merged_by_the_rules_of_their_type() {
    let cluster = start(2).await;
    let plain = |site| cluster.client(site).registers::<Value>("mv");
    cluster.cut(2).await.unwrap();
    plain(1).put("a", &json!({"items": [1], "tip": "10", "new": true})).await.unwrap();
    plain(2).edit("a", |cart| *cart = json!({"items": [2], "tip": "9"})).or_default().await.unwrap();
    cluster.heal(2).await.unwrap();

    let carts = cluster.client(1).registers::<Cart>("mv");
    let mut live = carts.live("");
    assert_eq!(live.next().await.unwrap().get("a").unwrap().values().len(), 2);
    assert!(matches!(carts.edit("a", |_| {}).await, Err(Error::MultipleValues(_))));
    let partial = carts.clone().merge_fields(FieldMerger::new([("/items", "union")]).unwrap());
    assert!(matches!(partial.get("a").await, Err(Error::OpenConflict { paths, .. }) if paths == ["/tip"]));

    let merger = FieldMerger::of::<Cart>().unwrap();
    let expected = Some(json!({"items": [1, 2], "tip": "10", "new": true}));
    assert_eq!(carts.siblings("a").await.unwrap().unwrap().record().merged(&merger), expected);
    carts.merge_fields(merger).edit("a", |_| {}).await.unwrap();
    assert_eq!(plain(1).get("a").await.unwrap(), expected);
    assert!(!live.next().await.unwrap().get("a").unwrap().is_conflict());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resolution_keeps_the_unknown_fields_of_every_sibling() {
    let cluster = start(2).await;
    let plain = |site| cluster.client(site).registers::<Value>("mv");
    cluster.cut(2).await.unwrap();
    plain(1).put("a", &json!({"items": [1], "tip": "0", "coupon": 1})).await.unwrap();
    plain(2).put("a", &json!({"items": [2], "tip": "0", "gift": 2})).await.unwrap();
    cluster.heal(2).await.unwrap();
    let carts = cluster.client(1).registers::<Cart>("mv");
    let read = carts.siblings("a").await.unwrap().unwrap();
    carts.resolve(&read, &Cart { items: [3].into(), tip: "1".to_owned() }).await.unwrap();
    assert_eq!(plain(1).get("a").await.unwrap(), Some(json!({"items": [3], "tip": "1", "coupon": 1, "gift": 2})));
}
