//! Callers that try to exhaust the slots for handshakes, which they never complete, and for connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use polyarch_transport::{Alpn, CloseCode, ConnectError, Credentials, Endpoint, Expect, TransportConfig};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::security::testbed::Testbed;
use crate::security::{turn_alone, window};

/// The number of concurrent handshakes, which is twice the node's limit.
const CALLERS: usize = 512;
/// The memory of pending handshakes, at most 64 per address, and the state that QUIC keeps for a while after them.
const GROWTH_MIB_MAX: u64 = 16;
/// The memory of 128 idle connections, and what their handshakes leave allocated.
const CONNECTED_MIB_MAX: u64 = 32;

/// Opens as many connections as possible and keeps trying to open more. Returns the number that it opened.
async fn connects_again(target: SocketAddr, eve: Credentials, friend: Credentials) -> usize {
    let ended = Instant::now() + window();
    let dial = async |endpoint: &Endpoint| endpoint.connect(target, Expect::AnyNode, Alpn::Client).await;
    let client = |credentials| Endpoint::client(credentials, TransportConfig::default()).expect("there are ports");
    let (eve, friend, mut held) = (client(eve), client(friend), Vec::new());
    let refusal = loop {
        match dial(&eve).await {
            Ok(connection) => held.push(connection),
            Err(refusal) => break refusal,
        }
    };
    assert!(matches!(refusal, ConnectError::Refused { code: CloseCode::TOO_MANY_CONNECTIONS, .. }), "{refusal}");
    while Instant::now() < ended {
        assert!(dial(&eve).await.is_err(), "there was room after all");
        dial(&friend).await.expect("there is room for others");
    }
    held.len()
}

/// Starts handshakes without completing them, while another caller connects from another address. Returns how much of
/// the node's traffic was discarded.
async fn never_ends_a_handshake(target: SocketAddr, eve: Credentials, member: Credentials) -> usize {
    let ended = Instant::now() + window();
    let black_hole = BlackHole::start(target).await;
    let caller = Endpoint::client(eve, TransportConfig::default()).expect("there are ports");
    let mut calls = JoinSet::new();
    for _ in 0..CALLERS {
        let (caller, address) = (caller.clone(), black_hole.address);
        calls.spawn(async move { caller.connect(address, Expect::AnyNode, Alpn::Client).await.map(drop) });
    }
    let elsewhere = "127.0.0.2:0".parse().expect("it is an address");
    let member = Endpoint::bind(member, elsewhere, TransportConfig::default()).expect("it is loopback");
    while Instant::now() < ended {
        member.connect(target, Expect::AnyNode, Alpn::Client).await.expect("there is room for others");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    black_hole.discarded.load(Ordering::Relaxed)
}

/// A relay to a node that lets callers validate their address and then discards everything that the node sends.
struct BlackHole {
    address: SocketAddr,
    discarded: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<()>,
}

impl BlackHole {
    async fn start(node: SocketAddr) -> Self {
        let bind = || UdpSocket::bind("127.0.0.1:0");
        let (near, far) = (bind().await.expect("loopback has ports"), bind().await.expect("loopback has ports"));
        let (address, discarded) = (near.local_addr().expect("it has one"), Arc::new(AtomicUsize::new(0)));
        let count = discarded.clone();
        let task = tokio::spawn(async move {
            let (mut there, mut back, mut caller) = (vec![0; 65_536], vec![0; 65_536], None);
            loop {
                tokio::select! {
                    Ok((len, from)) = near.recv_from(&mut there) => {
                        caller = Some(from);
                        let _ = far.send_to(&there[..len], node).await;
                    }
                    Ok((len, _)) = far.recv_from(&mut back) => match caller.filter(|_| is_retry(&back[..len])) {
                        Some(caller) => drop(near.send_to(&back[..len], caller).await),
                        None => _ = count.fetch_add(1, Ordering::Relaxed),
                    }
                }
            }
        });
        Self { address, discarded, task }
    }
}

impl Drop for BlackHole {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// RFC 9000, section 17.2.5: a long header of type 3.
fn is_retry(datagram: &[u8]) -> bool {
    datagram.first().is_some_and(|first| first & 0xf0 == 0xf0)
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn neither_one_address_nor_one_client_can_exhaust_the_connection_slots() {
        let _turn = turn_alone().await;
        let mut testbed = Testbed::open().await;
        let (target, logged) = (testbed.target(), testbed.log_len());
        let (eve, friend) = (testbed.credentials("client/eve"), testbed.credentials("client/friend"));

        let held =
            testbed.under("connections of one client", CONNECTED_MIB_MAX, connects_again(target, eve.clone(), friend));
        assert_eq!(held.await, TransportConfig::default().connections_per_identity_max);
        testbed.wait_for_log(logged, "polyarch://dev/client/eve has reached the limit of 128 connections per identity");

        let member = testbed.credentials("node/9");
        let discarded =
            testbed.under("half-open handshakes", GROWTH_MIB_MAX, never_ends_a_handshake(target, eve, member)).await;
        assert!(discarded > 64, "the handshakes got nowhere");
        testbed.wait_for_log(logged, "too many pending handshakes from its address");
        testbed.close();
    }
}
