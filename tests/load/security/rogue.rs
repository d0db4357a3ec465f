//! A malicious member, which has a valid certificate and sends arbitrary messages.

use std::net::SocketAddr;
use std::time::Duration;

use polyarch_client::KeyspaceId;
use polyarch_crdt::{AppliedSet, Dot, FieldPath, Hlc, Origin};
use polyarch_model::limits::wire;
use polyarch_model::model::write_set::{Change, Dependencies, Effect, WriteSet};
use polyarch_protocol::peer::{ClusterId, FeedGroup, Heartbeat, Hello, PeerMessage, Subscribe};
use polyarch_transport::{Alpn, Connection, Credentials, Endpoint, Expect, FrameReader, FrameWriter, TransportConfig};
use tokio::time::timeout;

/// The timeout for each expected action of the node.
const SOON: Duration = Duration::from_secs(10);

/// A link of such a member to a node.
pub(crate) struct Rogue {
    pub(crate) server_id: u32,
    pub(crate) control: FrameWriter,
    received: FrameReader,
    pub(crate) connection: Connection,
    /// The endpoint from which the link was dialled.
    _endpoint: Endpoint,
}

impl Rogue {
    /// Opens a link without sending a message.
    pub(crate) async fn link(credentials: Credentials, node: SocketAddr) -> Self {
        let server_id = credentials.identity().server_id().expect("it is a node's certificate");
        let listen = "127.0.0.1:0".parse().expect("it is an address");
        let endpoint = Endpoint::bind(credentials, listen, TransportConfig::default()).expect("loopback has ports");
        let connection = endpoint.connect(node, Expect::AnyNode, Alpn::Peer).await.expect("its certificate is good");
        let (control, received) = connection.open_bi().await.expect("the link is up");
        Self { server_id, control, received, connection, _endpoint: endpoint }
    }

    pub(crate) async fn send(&mut self, message: &PeerMessage) {
        self.control.queue(&message.encode());
        // The node may have closed the link, which the test checks later.
        let _ = self.control.flush().await;
    }

    /// Sends a hello with a real or false identity, and a heartbeat with the applied-set.
    pub(crate) async fn greet(&mut self, cluster_id: ClusterId, server_id: u32, applied: AppliedSet) {
        let boot_id = u128::from(self.server_id) << 64 | 7;
        self.send(&PeerMessage::Hello(Hello { cluster_id: Some(cluster_id), server_id, boot_id })).await;
        self.send(&PeerMessage::Heartbeat(Heartbeat { applied, digest: None, clock_ms: now_ms(), paused: Vec::new() }))
            .await;
    }

    /// Waits for a message that `wanted` accepts.
    pub(crate) async fn receive<T>(&mut self, mut wanted: impl FnMut(PeerMessage) -> Option<T>) -> T {
        let received = async {
            loop {
                let frame = self.received.next(wire::CONTROL_BYTES_MAX).await.expect("the link is up");
                let message =
                    PeerMessage::decode(&frame.expect("the node goes on")).expect("a node says what is known");
                if let Some(found) = wanted(message) {
                    return found;
                }
            }
        };
        timeout(SOON, received).await.expect("the node says it")
    }

    /// Waits until the node subscribes to an origin, and returns the subscription's number.
    pub(crate) async fn subscription_to(&mut self, origin: Origin) -> u64 {
        let names = |subscribe: &Subscribe| subscribe.origins.iter().any(|(wanted, _)| *wanted == origin);
        self.receive(|message| match message {
            PeerMessage::Subscribe(subscribe) if names(&subscribe) => Some(subscribe.subscription),
            _ => None,
        })
        .await
    }

    /// Waits until the node's heartbeat includes a write set.
    pub(crate) async fn heartbeat_with(&mut self, dot: Dot) {
        self.receive(|message| match message {
            PeerMessage::Heartbeat(heartbeat) => heartbeat.applied.includes(dot).then_some(()),
            PeerMessage::HeartbeatDelta(delta) => delta.advanced.includes(dot).then_some(()),
            // This heartbeat names a base, and lists the newer write sets separately.
            PeerMessage::BasedHeartbeat(heartbeat) => heartbeat.applied.rest.includes(dot).then_some(()),
            _ => None,
        })
        .await;
    }

    /// Starts a feed with these write sets. The stream stays open until the result is dropped.
    pub(crate) async fn feed(&self, subscription: u64, write_sets: &[WriteSet]) -> FrameWriter {
        let write_sets = write_sets.iter().map(|write_set| write_set.encode()).collect();
        let mut feed = self.connection.open_uni().await.expect("the link is up");
        feed.queue(&FeedGroup { subscription, write_sets }.encode());
        feed.flush().await.expect("the link is up");
        feed
    }

    /// Waits until the link is closed, and returns the reason.
    pub(crate) async fn closed(&self) -> String {
        timeout(SOON, self.connection.closed()).await.expect("the node closes the link").to_string()
    }
}

/// A put of one key.
pub(crate) fn write_set(dot: Dot, keyspace: KeyspaceId, key: &str) -> WriteSet {
    let nothing = AppliedSet::new;
    let dependencies = match dot.seq {
        1 => Dependencies::Whole { predecessor: None, applied: nothing() },
        _ => Dependencies::Changed(nothing()),
    };
    let (key, effect) = (key.to_owned().into(), Effect::Put("rogue".into()));
    let change = Change { keyspace, key, field: FieldPath::opaque(), supersedes: Vec::new(), effect };
    WriteSet { dot, hlc: Hlc::new(now_ms(), 0), dependencies, changes: vec![change] }
}

fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.expect("it is later than 1970").as_millis() as u64
}
