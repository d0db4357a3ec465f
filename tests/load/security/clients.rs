//! Clients whose certificate is good, and who then keep to nothing.

use std::net::SocketAddr;
use std::time::Duration;

use polyarch_client::{ConflictOrder, ConflictQuery, KeyspaceKind, Supersede};
use polyarch_protocol::client::{ClientRequest, Request};
use polyarch_rogue::{RawCaller, RawIdentity};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::security::field::{Field, TARGET};
use crate::security::{turn_alone, window};

const CLIENT: &str = "polyarch-client/1";
/// Connections of a client at a time, where one would do.
const CONNECTIONS: usize = 4;
/// What a connection may hold in QUIC's windows, one each way.
const WINDOWS_MIB: u64 = 2 * 4;
/// Streams of each: as many as there may be.
const STREAMS: usize = 16;
/// What requests of one client may take, whole or not.
const REQUESTS_MIB: u64 = 64;
/// What answers to one client may take that it does not read: on 32 streams one, and less than another.
const ANSWERS_MIB: u64 = 32 * 2;
/// What the allocator and QUIC take beside.
const BESIDE_MIB: u64 = 16;
/// So long after an attack a connection is closed at the latest: the node was told to wait for a second.
const CLOSED_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; .ci/long runs it"]
async fn a_client_that_keeps_to_no_limits_takes_bounded_memory_and_loses_its_connection() {
    let _turn = turn_alone().await;
    let mut field = Field::open().await;
    let (target, logged) = (field.target(), field.log_len());
    // Nobody has allowed this one anything; the other may read and write.
    let (eve, app) = (field.client_certificate("eve"), field.client_certificate("app"));
    let client = field.cluster.client_of(TARGET);
    client.put("k", "long", vec![7; 1 << 20]).await.expect("the node takes writes");
    client.create_keyspace("c", KeyspaceKind::Mv).await.expect("the node takes writes");
    for byte in 0..2 {
        let half = vec![byte; 512 << 10];
        client.put_with("c", "long", half, Supersede::Nothing).await.expect("the node takes writes");
    }

    let end = field.under("a request of 1 GiB", BESIDE_MIB, begins_a_gigabyte(target, &eve)).await;
    assert!(end.contains("a frame of 1073741824 bytes was announced, the limit is"), "{end}");

    let windows = CONNECTIONS as u64 * WINDOWS_MIB + BESIDE_MIB;
    let ends = field.under("half requests", windows + REQUESTS_MIB, of_many(target, &eve, half_requests)).await;
    assert!(ends.iter().any(|end| end.contains("stalled for 1s")), "{ends:#?}");

    let long = Request::Get { keyspace: "k".to_owned(), key: "long".into() };
    // Of digests each is 64 KiB long, and not read from the disk but made by the driver. What a ledger has is read on
    // threads of its own.
    let conflicts = Request::Conflicts(ConflictQuery {
        keyspace: None,
        key: None,
        states: Vec::new(),
        since_ms: 0,
        limit: 1_000,
        order: ConflictOrder::Newest,
        after: None,
    });
    let unread = [("unread answers", long), ("unread digests", Request::Digest), ("unread conflicts", conflicts)];
    for (name, request) in unread {
        let unread = |caller| unread_answers(caller, request.clone());
        let ends = field.under(name, windows + ANSWERS_MIB, of_many(target, &app, unread)).await;
        assert!(ends.iter().any(|end| end.contains("did not read its responses for 1s")), "{ends:#?}");
    }
    for words in ["a frame of 1073741824 bytes", "stalled for 1s", "did not read its responses for 1s"] {
        field.log_says(logged, words);
    }
    field.close();
}

async fn begins_a_gigabyte(target: SocketAddr, identity: &RawIdentity) -> String {
    let mut caller = RawCaller::dial(target, identity, CLIENT).await.expect("its certificate is good");
    // The node may close the connection before this returns.
    let _ = caller.begin(&(1u32 << 30).to_le_bytes()).await;
    ended(&caller).await
}

/// Does the same on many connections of a client, and says how each of them ended: in the node's words, unless those were
/// lost.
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
        // It may be closed by then, or wait for room for ever.
        if timeout(window() / 8, caller.begin(&bytes)).await.is_ok_and(|begun| begun.is_err()) {
            break;
        }
    }
    ended(&caller).await
}

/// Asks for the same again and again.
async fn unread_answers(mut caller: RawCaller, request: Request) -> String {
    let frame = ClientRequest { id: 1, wait_ms: 0, token: None, request }.encode();
    let frame = [&(frame.len() as u32).to_le_bytes()[..], &frame].concat();
    for _ in 0..STREAMS {
        // The node reads no further once answers wait.
        if timeout(window() / 8, caller.begin(&frame.repeat(500))).await.is_ok_and(|begun| begun.is_err()) {
            break;
        }
    }
    ended(&caller).await
}

async fn ended(caller: &RawCaller) -> String {
    timeout(CLOSED_WITHIN + window(), caller.closed()).await.expect("the node closes it")
}
