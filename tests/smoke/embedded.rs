//! Nodes that an application opens in a directory.

use std::fs;
use std::net::UdpSocket;
use std::time::Duration;

use polyarch::node::StartError;
use polyarch::{Client, Filter, KeyspaceKind, Node, Profile};
use polyarch_transport::Identity;
use polyarch_transport::certs::{CertificateOptions, issue_holder};
use tempfile::tempdir;

pub(crate) async fn visit(client: &Client) -> i128 {
    client.ensure_keyspace("visits", KeyspaceKind::Counter).await.unwrap();
    client.increment("visits", "home", 1).await.unwrap();
    client.counter("visits", "home").await.unwrap().unwrap()
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, StartError>, cause: &str) {
    let error = result.err().expect("it fails").to_string();
    assert!(error.contains(cause), "{error}");
}

#[tokio::test]
async fn a_directory_opens_again_after_a_stop_or_a_drop_while_old_clients_remain() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("new/läden \"1\"");
    let mut remains = Vec::new();
    for round in 1..=4 {
        let node = Node::open(&path).await.unwrap();
        assert_eq!(visit(&node.client()).await, round);
        let mut live = node.client().documents::<i64>("visits").live_key("home");
        live.next().await.unwrap();
        remains.push((node.client(), live));
        if round % 2 == 0 {
            node.stop().await;
        }
    }
    for (client, mut live) in remains {
        let error = client.counter("visits", "home").await.unwrap_err().to_string();
        assert!(error.contains("its `Node` was dropped"), "{error}");
        assert!(live.next().await.is_err());
    }
}

#[tokio::test]
async fn a_directory_in_use_or_with_other_files_or_without_its_data_is_rejected() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("node");
    let node = Node::open(&path).await.unwrap();
    assert_fails(Node::open(&path).await, "is in use");
    assert_fails(Node::open(&directory).await, "other files");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    node.stop().await;
    assert_fails(Node::builder().listen("0.0.0.0:7401".parse().unwrap()).open(&path).await, "`advertise` is required");
    let ports = polyarch_cli::ReservedPorts::reserve(1).unwrap();
    Node::builder().advertise("localhost:7401").open(&path).await.unwrap().stop().await;
    Node::builder().listen(ports.address(1)).open(&path).await.unwrap().stop().await;
    let stored = polyarch::NodeConfig::load(&path.join("node.toml")).unwrap();
    assert_eq!((stored.listen, stored.advertise), (ports.address(1), vec!["localhost:7401".to_owned()]));
    fs::rename(path.join("data"), directory.path().join("moved")).unwrap();
    assert_fails(Node::open(&path).await, "is not initialized");
}

#[tokio::test]
async fn nodes_join_later_and_find_each_other_after_a_port_is_taken() {
    let directory = tempdir().unwrap();
    let [one, two] = ["one", "two"].map(|name| directory.path().join(name));
    let first = Node::open(&one).await.unwrap();
    visit(&first.client()).await;
    assert_fails(first.invite(1), "server id 1");
    let invitation = first.invite(2).unwrap().to_string().parse().unwrap();
    assert_fails(Node::builder().advertise("no port").join(&two, &invitation).await, "HOST:PORT");
    assert_fails(Node::open(&two).await, "has not joined");
    let second = Node::join(&two, &invitation).await.unwrap();
    assert_eq!(visit(&second.client()).await, 2);
    assert_fails(second.invite(3), "only the node that has created");
    second.client().synchronize().await.unwrap();
    let address = first.address();
    tokio::join!(first.stop(), second.stop());

    assert_fails(Node::join(&one, &invitation).await, "another node");
    let second = Node::join(&two, &invitation).await.unwrap();
    assert_eq!(visit(&second.client()).await, 3);
    let _taken = UdpSocket::bind(address);
    let first = Node::open(&one).await.unwrap();
    first.client().synchronize().await.unwrap();
    assert_eq!(visit(&Client::connect(Profile::load(one.join("client.toml")).unwrap()).unwrap()).await, 4);
    let error = first.client().status_of(&second.address().into()).await.unwrap_err();
    assert!(error.to_string().contains("reaches no other node"), "{error}");
}

#[tokio::test]
async fn a_laptop_can_cancel_a_join_and_works_away_from_its_network_right_after_the_next() {
    let directory = tempdir().unwrap();
    let [one, two] = ["one", "two"].map(|name| directory.path().join(name));
    let office = Node::open(&one).await.unwrap();
    let invitation = office.invite(2).unwrap();
    office.stop().await;
    let cancelled = tokio::time::timeout(Duration::from_millis(300), Node::join(&two, &invitation)).await;
    assert!(cancelled.is_err());
    let office = Node::open(&one).await.unwrap();
    Node::join(&two, &office.invite(2).unwrap()).await.unwrap().stop().await;
    office.stop().await;

    // No host has this address, which is reserved for documentation.
    let away = Node::builder().listen("198.51.100.77:7401".parse().unwrap());
    assert_fails(away.clone().open(directory.path().join("new")).await, "198.51.100.77");
    let laptop = away.open(&two).await.unwrap();
    assert_eq!(visit(&laptop.client()).await, 1);
    assert!(format!("{:?}", laptop.client().alarms().await.unwrap()).contains("address-missing"));
}

#[tokio::test]
async fn the_client_of_a_node_reaches_its_placements() {
    let directory = tempdir().unwrap();
    Node::open(&directory).await.unwrap().stop().await;
    let identity = Identity::Node { cluster: "embedded".parse().unwrap(), server_id: 1 };
    let options = CertificateOptions { overwrite: true, ..CertificateOptions::default() };
    issue_holder(directory.path().join("certs"), &identity, &["shop".parse().unwrap()], &options).unwrap();
    let node = Node::open(&directory).await.unwrap();
    let root = node.client();
    root.create_placement(&"shop".parse().unwrap()).await.unwrap();
    let shop = root.placement(&"shop".parse().unwrap());
    shop.ensure_keyspace("jobs", KeyspaceKind::Doc).await.unwrap();
    let jobs = shop.documents::<serde_json::Value>("jobs");
    jobs.edit("1", |job| job["hours"] = 2.into()).or_default().await.unwrap();
    assert_eq!(jobs.find(Filter::new()).live().unwrap().next().await.unwrap().get("1").unwrap()["hours"], 2);
    assert!(root.get("jobs", "1").await.is_err());
    assert!(root.batch().put_document(&jobs, "2", &1.into()).is_err());
    assert!(root.placement(&"other".parse().unwrap()).documents::<i64>("jobs").live_key("1").next().await.is_err());
}
