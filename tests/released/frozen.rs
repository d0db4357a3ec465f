//! The frozen messages and write sets of version 1.

use std::path::Path;

use polyarch_crdt::AppliedSet;
use polyarch_model::api::{ClientRequest, ClientResponse};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::limits::Limits;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogSource, Storage};
use polyarch_protocol::peer::{ClusterId, FeedGroup, Heartbeat, Hello, PeerMessage, PeerVersion};
use polyarch_protocol::{Durability, Input, LinkId, Now, Output, Replica, ReplicaConfig, Timings};
use polyarch_store::{DiskStore, StoreConfig};
use tempfile::TempDir;

const CLUSTER: ClusterId = ClusterId(7);
const NOW: Now = Now { wall_ms: 1_764_950_400_000, mono_ms: 1_000 };

/// The fixtures of version 1. Each line has a name and bytes.
const FIXTURES: [(&str, &str); 6] = [
    ("client_request", include_str!("../../crates/polyarch-protocol/tests/fixtures/client_request.v1.hex")),
    ("client_response", include_str!("../../crates/polyarch-protocol/tests/fixtures/client_response.v1.hex")),
    ("feed_group", include_str!("../../crates/polyarch-protocol/tests/fixtures/feed_group.v1.hex")),
    ("peer_message", include_str!("../../crates/polyarch-protocol/tests/fixtures/peer_message.v1.hex")),
    ("system_record", include_str!("../../crates/polyarch-protocol/tests/fixtures/system_record.v1.hex")),
    ("write_set", include_str!("../../crates/polyarch-protocol/tests/fixtures/write_set.v1.hex")),
];

/// The lines of a fixture: names, and bytes.
fn frozen(kind: &str) -> Vec<(&'static str, Vec<u8>)> {
    let (_, text) = FIXTURES.into_iter().find(|(of, _)| *of == kind).expect("it is a fixture");
    text.lines().filter_map(|line| line.split_once(' ')).map(|(name, hex)| (name, unhex(hex))).collect()
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

/// Whether the current code reads these bytes of version 1.
fn reads(kind: &str, bytes: &[u8]) -> bool {
    match kind {
        "client_request" => ClientRequest::decode(bytes).is_ok(),
        "client_response" => ClientResponse::decode(bytes).is_ok(),
        "feed_group" => FeedGroup::decode(&bytes.to_vec().into()).is_ok(),
        "peer_message" => PeerMessage::decode(bytes).is_ok(),
        "system_record" => SystemRecord::decode(bytes).is_ok(),
        "write_set" => WriteSet::decode(bytes).is_ok(),
        _ => false,
    }
}

#[test]
fn every_frozen_line_of_version_1_is_read() {
    for (kind, _) in FIXTURES {
        let lines = frozen(kind);
        assert!(!lines.is_empty(), "{kind}");
        for (name, bytes) in lines {
            assert!(reads(kind, &bytes), "{kind} {name}");
        }
    }
}

fn open(directory: &Path) -> Replica<DiskStore> {
    let (store, frontier, _) = DiskStore::open_directory(directory, &StoreConfig::default()).expect("it opens");
    let config = ReplicaConfig {
        server_id: 1,
        boot_id: 1,
        cluster_id: CLUSTER,
        name: "node-1".to_owned(),
        addresses: vec!["node-1:7400".to_owned()],
        durability: Durability::Sync,
        limits: Limits::default(),
        timings: Timings::default(),
        merge_rules: Vec::new(),
        coordination: Default::default(),
        conflicts_per_million_max: 1_000,
    };
    Replica::open(config, store, frontier, NOW).expect("its records are read")
}

/// Passes an input to a replica, syncs, and returns the messages that it sends on links.
fn handle(replica: &mut Replica<DiskStore>, input: Input) -> Vec<PeerMessage> {
    replica.handle(input, NOW);
    let end = replica.storage_mut().sync().expect("the disk works");
    replica.handle(Input::Durable(end), NOW);
    let mut said = Vec::new();
    while let Some(output) = replica.poll_output(end) {
        if let Output::Send(_, message) = output {
            said.push(message);
        }
    }
    said
}

/// Links a member, which sends its hello.
fn meet(replica: &mut Replica<DiskStore>, link: u64, server_id: u32) -> Vec<PeerMessage> {
    let (link, address) = (LinkId(link), format!("node-{server_id}:7400"));
    let up = Input::LinkUp { link, server_id, dialed: false, version: PeerVersion::NEWEST, address };
    let hello = Hello { cluster_id: Some(CLUSTER), server_id, boot_id: u128::from(server_id) };
    let mut said = handle(replica, up);
    said.extend(handle(replica, Input::Message(link, PeerMessage::Hello(hello))));
    said
}

#[test]
fn a_frozen_write_set_is_received_logged_and_recovered() {
    let directory = TempDir::with_prefix("polyarch-test-").expect("a temporary directory can be made");
    let frozen = frozen("write_set").into_iter().find(|(name, _)| *name == "founding").expect("it is frozen").1;
    let dot = WriteSet::peek_dot(&frozen).expect("it has one");
    let mut replica = open(directory.path());
    meet(&mut replica, 1, dot.origin.server_id);
    let applied: AppliedSet = [dot].into_iter().collect();
    let beat = PeerMessage::Heartbeat(Heartbeat { applied, digest: None, clock_ms: NOW.wall_ms, paused: Vec::new() });
    let said = handle(&mut replica, Input::Message(LinkId(1), beat));
    let asked = said.iter().find_map(|message| match message {
        PeerMessage::Subscribe(subscribe) => Some(subscribe.subscription),
        _ => None,
    });
    let subscription = asked.expect("it lacks the write set");
    let group = Input::FeedGroup { link: LinkId(1), subscription, write_sets: vec![frozen.clone().into()] };
    handle(&mut replica, group);
    drop(replica);

    let mut replica = open(directory.path());
    assert!(replica.durable_applied().includes(dot));
    let log = replica.storage().log_reader();
    let begin = log.last_mark(&|heads| heads.applied().is_empty()).expect("the log goes back to its beginning");
    assert_eq!(
        log.read(begin.position, 1).expect("it is sound").write_sets,
        std::slice::from_ref(&frozen),
        "byte by byte"
    );
    let change = &WriteSet::decode(&frozen).expect("it is read").changes[0];
    let record = replica.storage_mut().record(&change.record_key()).expect("it is read");
    let values = record.fields().iter().flat_map(|field| field.siblings()).map(|sibling| Some(&sibling.value));
    assert_eq!(values.collect::<Vec<_>>(), [change.effect.value()]);
}
