//! Increments take effect once, although responses are lost.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use polyarch_client::{Client, Credentials, KeyspaceKind, NodeAddress, Profile, Refusal};
use polyarch_transport::{Alpn, CloseCode, Connection, Endpoint, Expect, TransportConfig};
use tokio::time::timeout;

use crate::coordination::ring::{ALL, WITHIN, ring};
use crate::ownership::load::Load;
use crate::support::Cluster;

const FRAME_BYTES_MAX: usize = 1 << 20;
/// A killed node does not close its connections.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Relays client connections to a node, and closes the connection instead of relaying every third response.
fn start_proxy(cluster: &Cluster, server_id: u32, responses: Arc<AtomicUsize>) -> NodeAddress {
    let credentials = |name: &str| {
        let file = |name: String| cluster.directory().join(name);
        Credentials::load(file("ca.pem".to_owned()), file(format!("{name}.pem")), file(format!("{name}.key"))).unwrap()
    };
    let (any, node) = (SocketAddr::from(([127, 0, 0, 1], 0)), cluster.address(server_id).parse().unwrap());
    let listener = Endpoint::bind(credentials(&format!("node-{server_id}")), any, TransportConfig::default()).unwrap();
    let dialler = Arc::new(Endpoint::client(credentials("client-admin"), TransportConfig::default()).unwrap());
    let address = listener.local_address().unwrap();
    tokio::spawn(async move {
        while let Some(connection) = listener.accept().await {
            let (dialler, responses) = (dialler.clone(), responses.clone());
            tokio::spawn(async move {
                relay(&connection, &dialler, node, &responses).await;
                connection.close(CloseCode::new(9), "fault");
            });
        }
    });
    address.into()
}

async fn relay(client: &Connection, dialler: &Endpoint, node: SocketAddr, responses: &AtomicUsize) -> Option<()> {
    let (mut to_client, mut from_client) = client.accept_bi().await.ok()?;
    let node = timeout(NODE_TIMEOUT, dialler.connect(node, Expect::AnyNode, Alpn::Client)).await.ok()?.ok()?;
    let (mut to_node, mut from_node) = node.open_bi().await.ok()?;
    loop {
        to_node.queue(&from_client.next(FRAME_BYTES_MAX).await.ok()??);
        to_node.flush().await.ok()?;
        let response = timeout(NODE_TIMEOUT, from_node.next(FRAME_BYTES_MAX)).await.ok()?.ok()??;
        if responses.fetch_add(1, Ordering::Relaxed) % 3 == 2 {
            return None;
        }
        to_client.queue(&response);
        to_client.flush().await.ok()?;
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn the_sum_is_exact_when_every_third_response_is_lost_and_nodes_are_killed() {
        let mut cluster = ring("");
        let admin = cluster.client_of(1);
        for keyspace in ["free", "pinned"] {
            admin.create_keyspace(keyspace, KeyspaceKind::Counter).await.unwrap();
        }
        admin.pin_keyspace("pinned", 2).await.unwrap();
        cluster.converge();
        let (mut profile, responses) = (Profile::load(cluster.profile()).unwrap(), Arc::default());
        profile.nodes = ALL.map(|id| start_proxy(&cluster, id, Arc::clone(&responses))).into();
        // After a lost connection a client moves to the next node.
        let client = |index| Client::builder(profile.clone()).prefer(index).connect().unwrap().with_timeout(WITHIN);
        let load = Load::start((0..4).map(client), async |client, _| {
            client.keyspace("free").increment("sum", 1).await.unwrap();
            // By default, the client would omit the key while the restarted owner is not confirmed.
            while let Err(error) = client.batch().increment("pinned", "sum", 1).idempotent().commit().await {
                let is_owner_away = matches!(
                    error.refusal(),
                    Some(
                        Refusal::IdempotencyUnavailable(_)
                            | Refusal::OwnerUnreachable { .. }
                            | Refusal::OwnerUnavailable { .. }
                    )
                );
                assert!(is_owner_away, "{error}");
            }
            (true, ())
        });
        for id in [1, 2, 3] {
            load.advance(30);
            cluster.node(id).kill();
            cluster.node(id).serve();
        }
        load.advance(30);
        let sum = load.finish().await.len();
        cluster.converge();
        assert!(responses.load(Ordering::Relaxed) >= 3 * sum - 2, "a third of the responses were lost");
        for keyspace in ["free", "pinned"] {
            assert_eq!(cluster.client_of(4).keyspace(keyspace).counter("sum").await.unwrap(), Some(sum as i128));
        }
    }
}
