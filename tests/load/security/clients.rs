//! Clients that have a valid certificate and ignore all limits.

use std::net::SocketAddr;
use std::time::Duration;

use polyarch_client::{ConflictOrder, ConflictQuery, KeyspaceKind, Supersede};
use polyarch_model::api::{ClientRequest, Read, Report, Request};
use polyarch_rogue::{RawCaller, RawIdentity};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::security::testbed::{TARGET, Testbed};
use crate::security::{turn_alone, window};

const CLIENT: &str = "polyarch-client/7";
/// The number of concurrent connections of a client, although one would suffice.
const CONNECTIONS: usize = 4;
/// The memory of a connection's QUIC windows, one in each direction.
const WINDOWS_MIB: u64 = 2 * 4;
/// The streams of each connection, which is the maximum allowed.
const STREAMS: usize = 16;
/// The memory limit for the requests of one client, complete or partial.
const REQUESTS_MIB: u64 = 64;
/// The memory limit for a client's unread responses: on each of 32 streams, one response and part of another.
const ANSWERS_MIB: u64 = 32 * 2;
/// The overhead of the allocator and QUIC.
const OVERHEAD_MIB: u64 = 16;
/// The time after an attack within which the connection must be closed. The node's stall timeout is one second.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);

async fn begins_a_gigabyte(target: SocketAddr, identity: &RawIdentity) -> String {
    let mut caller = RawCaller::dial(target, identity, CLIENT).await.expect("its certificate is good");
    // The node may close the connection before this returns.
    let _ = caller.begin(&(1u32 << 30).to_le_bytes()).await;
    ended(&caller).await
}

/// Runs `act` on several connections of a client. Returns how each connection ended, with the node's reason unless it
/// was lost.
async fn of_many<F>(target: SocketAddr, identity: &RawIdentity, act: impl Fn(RawCaller) -> F) -> Vec<String>
where
    F: Future<Output = String> + Send + 'static,
{
    let mut acting = JoinSet::new();
    for _ in 0..CONNECTIONS {
        acting.spawn(act(RawCaller::dial(target, identity, CLIENT).await.expect("its certificate is good")));
    }
    acting.join_all().await
}

/// Begins a request of 16 MiB on each stream, sends half of it and then nothing more.
async fn half_requests(mut caller: RawCaller) -> String {
    let (len, half) = (16u32 << 20, vec![0; 8 << 20]);
    let bytes = [&len.to_le_bytes()[..], &half].concat();
    for _ in 0..STREAMS {
        // The connection may be closed by now, or the write may block forever.
        if timeout(window() / 8, caller.begin(&bytes)).await.is_ok_and(|begun| begun.is_err()) {
            break;
        }
    }
    ended(&caller).await
}

/// Repeats one request without reading the responses.
async fn unread_answers(mut caller: RawCaller, request: Request) -> String {
    let frame = ClientRequest { id: 1, wait_ms: 0, token: None, home: None, request }.encode();
    let frame = [&(frame.len() as u32).to_le_bytes()[..], &frame].concat();
    for _ in 0..STREAMS {
        // The node stops reading while responses are queued.
        if timeout(window() / 8, caller.begin(&frame.repeat(500))).await.is_ok_and(|begun| begun.is_err()) {
            break;
        }
    }
    ended(&caller).await
}

async fn ended(caller: &RawCaller) -> String {
    timeout(CLOSED_WITHIN + window(), caller.closed()).await.expect("the node closes it")
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_client_that_ignores_limits_uses_bounded_memory_and_loses_its_connection() {
        let _turn = turn_alone().await;
        let mut testbed = Testbed::open().await;
        let (target, logged) = (testbed.target(), testbed.log_len());
        // `eve` has no role, and `app` may read and write.
        let (eve, app) = (testbed.client_certificate("eve"), testbed.client_certificate("app"));
        let client = testbed.cluster.client_of(TARGET);
        client.put("k", "long", vec![7; 1 << 20]).await.expect("the node takes writes");
        client.create_keyspace("c", KeyspaceKind::Mv).await.expect("the node takes writes");
        for byte in 0..2 {
            let half = vec![byte; 512 << 10];
            client.put_with("c", "long", half, Supersede::Nothing).await.expect("the node takes writes");
        }

        let end = testbed.under("a request of 1 GiB", OVERHEAD_MIB, begins_a_gigabyte(target, &eve)).await;
        assert!(end.contains("a frame of 1073741824 bytes was announced, the limit is"), "{end}");

        let windows = CONNECTIONS as u64 * WINDOWS_MIB + OVERHEAD_MIB;
        let ends = testbed.under("half requests", windows + REQUESTS_MIB, of_many(target, &eve, half_requests)).await;
        assert!(ends.iter().any(|end| end.contains("stalled for 1s")), "{ends:#?}");

        let long = Request::from(Read::Get { keyspace: "k".to_owned(), key: "long".into(), is_stale: false });
        // A digest response has 64 KiB, and comes from the driver instead of the disk. The conflict ledger is read on
        // separate threads.
        let conflicts = Request::from(Report::Conflicts(Box::new(ConflictQuery {
            keyspace: None,
            key: None,
            states: Vec::new(),
            since_ms: 0,
            limit: 1_000,
            order: ConflictOrder::Newest,
            after: None,
        })));
        let unread = [
            ("unread answers", long),
            ("unread digests", Request::from(Report::Digest)),
            ("unread conflicts", conflicts),
        ];
        for (name, request) in unread {
            let unread = |caller| unread_answers(caller, request.clone());
            let ends = testbed.under(name, windows + ANSWERS_MIB, of_many(target, &app, unread)).await;
            assert!(ends.iter().any(|end| end.contains("did not read its responses for 1s")), "{ends:#?}");
        }
        for words in ["a frame of 1073741824 bytes", "stalled for 1s", "did not read its responses for 1s"] {
            testbed.wait_for_log(logged, words);
        }
        testbed.close();
    }
}
