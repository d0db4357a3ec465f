//! The request pipeline, in process and over QUIC: order, authorization, session tokens, limits and group commit.

use std::time::Duration;

use polyarch_client::KeyspaceKind;
use polyarch_client::redis::{Invocation, Value};
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::api::redis::DatabaseId;
use polyarch_model::api::{Admin, Read, Refusal, Report, Request, Response, ScanRequest, Supersede};
use polyarch_node::{LocalConnection, Node, NodeConfig};

use crate::support::{Cluster, EQUAL_MAX};

const ROUNDS: usize = 50;

fn put(key: &str, value: &str) -> Request {
    let action = Action::Put(value.to_owned().into());
    vec![Edit { keyspace: "k".into(), key: key.to_owned().into(), action, supersede: Supersede::Held }].into()
}

fn get(key: &str) -> Request {
    Request::from(Read::Get { keyspace: "k".into(), key: key.to_owned().into(), is_stale: false })
}

/// The values in the response to a get or a scan.
fn values(response: Result<Response, Refusal>) -> Vec<String> {
    let records = match response.expect("it is answered") {
        Response::Record(read, _) => vec![read.view],
        Response::Page((reads, _), _) => reads.into_iter().map(|(_, read)| read.view).collect(),
        _ => Vec::new(),
    };
    let siblings = records.into_iter().flat_map(|record| record.siblings);
    siblings.map(|sibling| String::from_utf8_lossy(&sibling.value).into_owned()).collect()
}

/// Sends all requests before it awaits the first response.
async fn pipelined(connection: &LocalConnection, requests: impl IntoIterator<Item = Request>) -> Vec<String> {
    let (mut responses, mut read) = (Vec::new(), Vec::new());
    for request in requests {
        responses.push(connection.send(request).await);
    }
    for response in responses {
        read.extend(values(response.await));
    }
    read
}

/// Starts node 1 of the cluster in this process, with the `lww` keyspace `k` which every client may read.
async fn embedded(cluster: &mut Cluster) -> Node {
    let mut config = NodeConfig::load(&cluster.node(1).config()).expect("`certs dev` wrote it");
    config.roles.read = vec!["*".to_owned()];
    polyarch_node::init(&config).await.expect("the directory is empty");
    let node = Node::start(&config).expect("it is initialized");
    let create = Request::from(Admin::CreateKeyspace { name: "k".into(), kind: KeyspaceKind::Lww });
    node.connect("admin").call(create).await.expect("an administrator may");
    node
}

#[tokio::test]
async fn a_pipelined_read_over_quic_sees_the_write_before_it_and_not_the_one_after() {
    let cluster = Cluster::start(1);
    let client = cluster.client_of(1);
    client.create_keyspace("k", KeyspaceKind::Lww).await.expect("node 1 takes writes");
    for round in 0..ROUNDS {
        let first = format!("first {round}");
        let (_, read, _) = tokio::join!(biased; client.put("k", "a", first.clone()), client.get("k", "a"), client.put("k", "a", "second"));
        let record = read.expect("it is answered").expect("the key exists");
        assert!(record.values().eq([first.as_bytes()]), "{record:?}");
    }
}

#[tokio::test]
async fn redis_commands_in_process_are_authorized_by_their_rows() {
    let mut cluster = Cluster::prepare(1);
    let node = embedded(&mut cluster).await;
    let call = async |client, line: &'static str| {
        let invocation = Invocation::new(line.split(' ')).expect("the table has the command");
        node.connect(client).redis_call(DatabaseId::default(), [invocation]).await.map(|replies| replies.values)
    };
    assert_eq!(call("admin", "INCR n").await, Ok(vec![Value::Integer(1)]));
    assert!(matches!(call("reader", "INCR n").await, Err(Refusal::Forbidden { .. })));
    assert_eq!(call("reader", "GET n").await, Ok(vec![Value::bulk(1)]));
    node.stop().await;
}

#[tokio::test]
async fn a_pipelined_read_in_process_sees_the_write_before_it_and_not_the_one_after() {
    let mut cluster = Cluster::prepare(1);
    let node = embedded(&mut cluster).await;
    let connection = node.connect("admin");
    let scan = || {
        Request::from(Read::Scan(ScanRequest {
            keyspace: "k".into(),
            prefix: "".into(),
            after: None,
            limit: 10,
            ..ScanRequest::default()
        }))
    };
    for _ in 0..ROUNDS {
        let requests =
            [put("a", "1"), get("a"), put("a", "2"), scan(), put("a", "3"), Request::from(Report::Status), get("a")];
        assert_eq!(pipelined(&connection, requests).await, ["1", "2", "3"]);
    }
    node.stop().await;
}

#[tokio::test]
async fn writes_share_syncs_although_reads_of_other_keys_lie_between_them() {
    let mut cluster = Cluster::prepare(1);
    let node = embedded(&mut cluster).await;
    let connection = node.connect("admin");
    let syncs = async || match connection.call(Request::from(Report::Status)).await {
        Ok(Response::Status(status)) => status.counters.syncs,
        other => panic!("{other:?}"),
    };
    let before = syncs().await;
    let requests = (0..200).map(|at| at.to_string()).flat_map(|key| [put(&key, "v"), get(&key)]);
    assert_eq!(pipelined(&connection, requests).await.len(), 200);
    assert!(syncs().await - before < 50);
    node.stop().await;
}

#[tokio::test]
async fn roles_and_limits_apply_in_process() {
    let mut cluster = Cluster::prepare(1);
    let node = embedded(&mut cluster).await;
    let [admin, reader, stranger] = ["admin", "reader", "Not a Name"].map(|name| node.connect(name));
    assert!(matches!(reader.call(put("a", "1")).await, Err(Refusal::Forbidden { .. })));
    assert!(matches!(stranger.call(get("a")).await, Err(Refusal::Forbidden { .. })));
    assert!(matches!(admin.call(put("a", &"x".repeat(2 << 20))).await, Err(Refusal::ValueTooLong { .. })));
    assert!(matches!(admin.call(put("a", &"x".repeat(80 << 20))).await, Err(Refusal::WriteTooLong { .. })));
    assert!(values(reader.call(get("a")).await).is_empty());
    node.stop().await;
    assert_eq!(admin.call(put("a", "1")).await, Err(Refusal::Stopping));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_in_process_waits_for_its_session_token() {
    let mut cluster = Cluster::prepare(2);
    let node = embedded(&mut cluster).await;
    cluster.node(2).found();
    cluster.node(2).serve();
    cluster.wait_until_linked(EQUAL_MAX);
    cluster.isolate(2);
    let token = cluster.client_of(2).put("k", "a", "from 2").await.expect("node 2 takes writes").token;

    let connection = node.connect("reader");
    let impatient = connection.send_after(get("a"), token.clone(), Duration::from_millis(10)).await;
    assert!(matches!(impatient.await, Err(Refusal::Behind { .. })));
    let patient = connection.send_after(get("a"), token, EQUAL_MAX).await;
    cluster.heal(2);
    assert_eq!(values(patient.await), ["from 2"]);
    node.stop().await;
}

#[tokio::test]
async fn a_start_that_failed_on_the_metrics_port_can_be_repeated_immediately() {
    let mut cluster = Cluster::prepare(1);
    let mut config = NodeConfig::load(&cluster.node(1).config()).expect("`certs dev` wrote it");
    polyarch_node::init(&config).await.expect("the directory is empty");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    config.metrics.listen = taken.local_addr().ok();
    assert!(matches!(Node::start(&config), Err(polyarch_node::StartError::Metrics { .. })));
    config.metrics.listen = None;
    Node::start(&config).expect("the failed start has released its port").stop().await;
}
