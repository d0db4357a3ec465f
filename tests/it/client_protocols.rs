//! The frozen requests that have a new form in client protocol 3, from older clients and from within the process.

use std::time::Duration;

use polyarch_client::{Credentials, PlacementView};
use polyarch_node::api::{Command, Refusal, Request, Response};
use polyarch_protocol::client::{ClientRequest, ClientResponse};
use polyarch_rogue::{ExtendedKeyUsagePurpose, RawCaller, RawIdentity, uri};
use tokio::time::timeout;

use crate::support::Cluster;
use crate::users::embedded::Embedded;

/// Sends a request of the administrator to a node, as a client of protocol 2 does.
pub(crate) async fn call_on_protocol_2(
    cluster: &Cluster,
    server_id: u32,
    request: Request,
) -> Result<Response, Refusal> {
    let file = |name| cluster.directory().join(name);
    let admin = Credentials::load(file("ca.pem"), file("client-admin.pem"), file("client-admin.key")).unwrap();
    let name = uri(&admin.identity().to_string());
    let identity = RawIdentity::forge(cluster.directory(), &[name], &[ExtendedKeyUsagePurpose::ClientAuth], 0);
    let address = cluster.address(server_id).parse().unwrap();
    let caller = RawCaller::dial(address, &identity, "polyarch-client/2").await.unwrap();
    let frame = ClientRequest { id: 1, wait_ms: 0, token: None, request }.encode();
    let response = timeout(Duration::from_secs(60), caller.call(&frame)).await.unwrap();
    ClientResponse::decode(&response).unwrap().result
}

fn administer(command: Command) -> Request {
    Request::Administer { command, timeout_ms: 0 }
}

fn get_limit() -> Request {
    administer(Command::GetSizeLimit { keyspace: "redis-0".to_owned() })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_both_protocols_read_placements_and_size_limits() {
    let cluster = Cluster::start_holding(&["eu"], "");
    cluster.create_placement("eu", &[1]);
    let client = cluster.client_of(1);
    assert_eq!(client.size_limit("redis-0").await.unwrap(), None);
    client.set_size_limit("redis-0", Some(5_000)).await.unwrap();
    assert_eq!(client.size_limit("redis-0").await.unwrap(), Some(5_000));
    assert_eq!(client.coordination().await.unwrap().unwrap().eviction.limits, [("redis-0".to_owned(), 5_000)]);
    let placements = client.placements().await.unwrap();
    assert_eq!(placements[0].name, "eu");

    let page = call_on_protocol_2(&cluster, 1, administer(Command::ListPlacements)).await.unwrap();
    assert_eq!(PlacementView::list_of(page), Some(placements));
    let limit = call_on_protocol_2(&cluster, 1, get_limit()).await;
    assert!(matches!(limit, Ok(Response::KeyspaceStats { stats, .. }) if stats.bytes == 5_000), "{limit:?}");
    let created = call_on_protocol_2(&cluster, 1, administer(Command::CreatePlacement("us".to_owned()))).await;
    assert_eq!(created, Err(Refusal::PlacementNotPermitted("us".to_owned())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_connection_reads_placements_and_size_limits_with_the_frozen_types() {
    let embedded = Embedded::start("").await;
    embedded.admin(administer(Command::SetSizeLimit { keyspace: "redis-0".to_owned(), bytes: Some(5_000) })).await;
    let limit = embedded.admin(get_limit()).await;
    assert!(matches!(limit, Response::KeyspaceStats { stats, .. } if stats.bytes == 5_000), "{limit:?}");
    assert_eq!(PlacementView::list_of(embedded.admin(administer(Command::ListPlacements)).await), Some(Vec::new()));
}
