//! A thief with the key of a restricted site. `.ci/chain` tries the ordinary commands on such a machine.

use std::time::Duration;

use polyarch_client::Bytes;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::replication::pubsub::PUBSUB_STREAM_HEADER;
use polyarch_protocol::call::{CALL_STREAM_HEADER, Call, CallBody, Report, ScriptCall, SentinelNotice};
use polyarch_protocol::peer::{
    ClockReply, ClusterId, FeedGroup, Heartbeat, HeartbeatDelta, Hello, PeerMessage, Refuse, RefuseReason, Subscribe,
    Twin,
};
use polyarch_protocol::{LinkState, PackedProgress};
use polyarch_rogue::{BOTH_USES, RawCaller, RawIdentity, uri};

use crate::support::{Cluster, EQUAL_MAX, eventually};

const THIEF: u32 = 9;

fn framed<T: AsRef<[u8]>>(frames: impl IntoIterator<Item = T>) -> Vec<u8> {
    let framed = |frame: T| [&(frame.as_ref().len() as u32).to_le_bytes(), frame.as_ref()].concat();
    frames.into_iter().flat_map(framed).collect()
}

/// Each kind of call, in the thief's name and in that of hub 2, for each hub.
fn calls(dot: Dot) -> Vec<PeerMessage> {
    let bodies = [
        CallBody::Reach { set: AppliedSet::new(), report: Report::Node },
        CallBody::Reached(None),
        CallBody::Forward(Bytes::new()),
        CallBody::Forwarded(Bytes::new()),
        CallBody::Raft { group: dot, bytes: Bytes::new() },
        CallBody::Stalled(60_000),
        CallBody::ScriptMissing,
        CallBody::Sentinel(SentinelNotice::default()),
        CallBody::Script(ScriptCall::Kill { id: 1, user: None }),
        CallBody::Inquiry(1, Bytes::new()),
        CallBody::Inquired(1, Bytes::new()),
    ];
    let call = |body: &CallBody, (from, to)| Call { from, to, caller: 1, id: 1, hops_left: 9, body: body.clone() };
    let all = bodies.iter().flat_map(|body| [(THIEF, 1), (2, 1), (THIEF, 2), (1, 2)].map(|ends| call(body, ends)));
    all.map(|call| PeerMessage::Call(Box::new(call))).collect()
}

/// The messages that would stop or mislead a hub if a member sent them. `dot` is ahead of the hub's open epoch.
fn messages(dot: Dot) -> Vec<PeerMessage> {
    let ahead: AppliedSet = [dot].into_iter().collect();
    let rival = LinkState { server_id: 2, boot_id: 1, version: LinkState::VERSION_MAX, outdates: None, linked: vec![] };
    vec![
        PeerMessage::Heartbeat(Heartbeat {
            applied: ahead.clone(),
            digest: Some(1),
            clock_ms: 0,
            paused: vec![dot.origin],
        }),
        PeerMessage::HeartbeatDelta(HeartbeatDelta { advanced: ahead.clone(), digest: Some(2), clock_ms: u64::MAX }),
        PeerMessage::Subscribe(Subscribe { subscription: 1, origins: Vec::new() }),
        PeerMessage::SubscribeMore(vec![Origin::new(1, 1)]),
        PeerMessage::Refuse(Refuse { subscription: 1, origin: dot.origin, reason: RefuseReason::Fork(dot) }),
        PeerMessage::LinkStates(vec![rival]),
        PeerMessage::Twin(Twin { addresses: Vec::new() }),
        PeerMessage::Removed(ahead.clone()),
        PeerMessage::Returned(ahead),
        PeerMessage::Progress(Vec::new()),
        PeerMessage::PackedProgress(PackedProgress::new(&[])),
        PeerMessage::Base(dot),
        PeerMessage::ClockProbe(1),
        PeerMessage::ClockReply(ClockReply { probe: 1, clock_ms: 0 }),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thief_with_a_sites_key_changes_nothing_at_the_hubs() {
    let cluster = Cluster::start_holding(&["shop-*", "shop-*"], "");
    cluster.at(1, "keyspace create prices --kind lww").ok();
    let written = cluster.at(1, "put prices tea 1 --json").ok().json();
    let last: Dot = written["gtid"].as_str().unwrap().parse().unwrap();
    let ahead = Dot::new(last.origin, last.seq + 1_000);
    let hub = cluster.client_of(1);
    let name = format!("polyarch://{}/node/{THIEF}", hub.cluster());
    let names = [uri(&name), uri("polyarch-placement:shop-9"), uri("polyarch:restricted")];
    let identity = RawIdentity::forge(cluster.directory(), &names, &BOTH_USES, 0);
    let cluster_id = Some(ClusterId(u128::from_str_radix(&hub.status().await.unwrap().cluster_id, 16).unwrap()));
    let hello = PeerMessage::Hello(Hello { cluster_id, server_id: THIEF, boot_id: 1 });
    let dial = async || RawCaller::dial(cluster.address(1).parse().unwrap(), &identity, "polyarch-peer/10").await;

    let mut thief = dial().await.unwrap();
    let control = [vec![hello], messages(ahead), calls(ahead)].concat();
    thief.begin(&framed(control.iter().map(PeerMessage::encode))).await.unwrap();
    let is_linked = || (cluster.status(1)?["peers"][1]["linked"] == true).then_some(());
    eventually("the thief's link", EQUAL_MAX, is_linked);
    let on_stream = calls(ahead).iter().map(PeerMessage::encode).collect::<Vec<_>>();
    thief.begin(&[framed([CALL_STREAM_HEADER]), framed(on_stream)].concat()).await.unwrap();
    // A hub that read this packet would close the link.
    thief.begin(&framed([&PUBSUB_STREAM_HEADER[..], b"no packet"])).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(2), thief.closed()).await.is_err());
    let counters = hub.coordination().await.unwrap().unwrap().counters;
    assert_eq!(counters.calls_relayed, 0);

    thief
        .feed(&framed([FeedGroup { subscription: 1, write_sets: vec![Bytes::from_static(b"forged")] }.encode()]))
        .await;
    assert!(thief.closed().await.contains("writes nothing in the root"));
    let active: Vec<String> =
        hub.alarms().await.unwrap().unwrap().into_iter().filter(|alarm| alarm.holds).map(|alarm| alarm.name).collect();
    assert!(active.contains(&"site-rogue".to_owned()), "{active:?}");
    assert!(active.iter().all(|name| name.starts_with("site-rogue") || name.contains("placement")), "{active:?}");

    let mut connections = Vec::new();
    while let Ok(connection) = dial().await {
        connections.push(connection);
        assert!(connections.len() < 100, "one site can use up the hub's connections");
    }
    let next = cluster.at(1, "put prices tea 2 --json --write-concern all").ok().json();
    let next: Dot = next["gtid"].as_str().unwrap().parse().unwrap();
    assert_eq!(next.origin, last.origin, "no heartbeat has closed the epoch");
    assert_eq!(cluster.at(2, "get prices tea").ok().text().trim(), "2");
}
