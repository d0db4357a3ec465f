//! The messages and records that releases send. Each line of a fixture is a name and the bytes in hexadecimal. The
//! fixtures of a later release than 0.3.0 have what that release added.
//!
//! The tests of `polyarch-certify` read the Raft fixtures of the same folders, because those types are private.

use std::fmt::Debug;

use polyarch_protocol::catalog::SystemRecord;
use polyarch_protocol::client::{ClientCodec, ClientRequest, ClientResponse, NodeCodec, Response};
use polyarch_protocol::compression::decompress;
use polyarch_protocol::peer::{PeerMessage, PeerVersion};
use polyarch_protocol::placements::PlacementView;
use polyarch_protocol::pubsub::Packet;
use polyarch_protocol::{SnapshotPart, SnapshotRequest, UndoFilter, WriteSet};

use crate::fixture_text;
use crate::upgrade::unhex;

/// The names and bytes of a fixture.
pub(crate) fn samples(version: &str, kind: &str) -> Vec<(String, Vec<u8>)> {
    let text = fixture_text(&format!("{version}/messages/{kind}.hex"));
    assert!(!text.is_empty());
    let lines = text.lines().map(|line| line.split_once(' ').expect("a line has a name"));
    lines.map(|(name, hex)| (name.to_owned(), unhex(hex))).collect()
}

/// The bytes that the protocol specifies. A text has many valid LZ4 blocks, so a compressed response is expanded.
pub(crate) fn specified(name: &str, frame: &[u8]) -> Vec<u8> {
    if !name.starts_with("compressed/") {
        return frame.to_vec();
    }
    let [kind, version, id, variant, len, compressed @ ..] = frame else { panic!("{name} is too short") };
    assert_eq!(usize::from(*len), compressed.len(), "{name}");
    let plain = decompress(compressed, usize::MAX).expect(name);
    [vec![*kind, *version, *id, *variant], plain].concat()
}

/// Asserts that decoding and encoding again gives the released bytes.
fn check<E: Debug>(version: &str, kind: &str, encode_again: impl Fn(&[u8]) -> Result<Vec<u8>, E>) {
    for (name, bytes) in samples(version, kind) {
        assert_eq!(encode_again(&bytes).expect(&name), bytes, "{kind} {name}");
    }
}

#[test]
fn peer_messages_of_0_3_0_keep_their_bytes_and_can_be_sent_to_it() {
    check("0.3.0", "peer_message", |bytes| {
        let message = PeerMessage::decode(bytes);
        message.inspect(|message| assert!(message.since() <= PeerVersion::V3)).map(|message| message.encode())
    });
}

#[test]
fn client_messages_of_0_3_0_keep_their_bytes() {
    check("0.3.0", "client_request", |bytes| ClientRequest::decode(bytes).map(|request| request.encode()));
    check("0.3.0", "client_response", |bytes| ClientResponse::decode(bytes).map(|response| response.encode()));
}

#[test]
fn replicated_data_of_0_3_0_keeps_its_bytes() {
    check("0.3.0", "write_set", |bytes| WriteSet::decode(bytes).map(|write_set| write_set.encode().to_vec()));
    check("0.3.0", "system_record", |bytes| SystemRecord::decode(bytes).map(|record| record.encode().to_vec()));
    check("0.3.0", "snapshot", |bytes| {
        if SnapshotRequest::is_kind(bytes) {
            SnapshotRequest::decode(bytes).map(|request| request.encode())
        } else {
            SnapshotPart::decode(bytes).map(|part| part.encode())
        }
    });
}

#[test]
fn peer_messages_of_0_4_0_keep_their_bytes_and_can_be_sent_to_it() {
    check("0.4.0", "peer_message", |bytes| {
        let message = PeerMessage::decode(bytes);
        message.inspect(|message| assert_eq!(message.since(), PeerVersion::V4)).map(|message| message.encode())
    });
    check("0.4.0", "pubsub_packet", |bytes| Packet::decode(bytes).map(|packet| packet.encode()));
}

#[test]
fn client_messages_of_0_4_0_keep_their_bytes() {
    check("0.4.0", "client_request", |bytes| ClientRequest::decode(bytes).map(|request| request.encode()));
    check("0.4.0", "client_response", |bytes| ClientResponse::decode(bytes).map(|response| response.encode()));
}

/// Many errors have the same layout, so only their codes show that they keep their numbers.
#[test]
fn responses_of_0_4_0_keep_their_meaning() {
    for (name, bytes) in samples("0.4.0", "client_response") {
        match ClientResponse::decode(&bytes).expect(&name).result {
            Err(refusal) => assert_eq!(refusal.code(), name),
            Ok(response) if name == "placements" => {
                let placements = PlacementView::list_of(response).expect("the keys are placements");
                let [placement] = &placements[..] else { panic!("{placements:?}") };
                assert_eq!(placement.name, "eu");
                assert_eq!(placement.holders[0].addresses, ["a:1"]);
            }
            Ok(response) => {
                let Response::Replies(replies) = response else { panic!("{name}: {response:?}") };
                let values = replies.with_decoded_values().values;
                assert!(!format!("{values:?}").contains("malformed"), "{values:?}");
            }
        }
    }
}

#[test]
fn replicated_data_of_0_4_0_keeps_its_bytes() {
    check("0.4.0", "system_record", |bytes| SystemRecord::decode(bytes).map(|record| record.encode().to_vec()));
}

#[test]
fn peer_messages_of_0_5_0_keep_their_bytes_and_can_be_sent_to_it() {
    check("0.5.0", "peer_message", |bytes| {
        let message = PeerMessage::decode(bytes);
        message.inspect(|message| assert_eq!(message.since(), PeerVersion::V5)).map(|message| message.encode())
    });
}

#[test]
fn client_messages_of_0_5_0_keep_their_bytes_and_their_meaning() {
    check_client_messages("0.5.0", 3);
}

#[test]
fn messages_of_0_6_0_keep_their_bytes_and_their_meaning() {
    check_peer_messages("0.6.0", PeerVersion::V6);
    check_client_messages("0.6.0", 4);
}

#[test]
fn messages_of_0_7_0_keep_their_bytes_and_their_meaning() {
    check_peer_messages("0.7.0", PeerVersion::V7);
    check_client_messages("0.7.0", 5);
}

#[test]
fn messages_of_0_8_0_keep_their_bytes_and_their_meaning() {
    check_peer_messages("0.8.0", PeerVersion::V8);
    check_client_messages("0.8.0", 6);
    check_system_records("0.8.0");
}

#[test]
fn messages_of_0_9_0_keep_their_bytes_and_their_meaning() {
    check_peer_messages("0.9.0", PeerVersion::V9);
    check_client_messages("0.9.0", 7);
    check_system_records("0.9.0");
    for (name, bytes) in samples("0.9.0", "undo_filter") {
        let (filter, request) = UndoFilter::decode(&bytes).expect(&name);
        assert_eq!((&filter.periods[..], request), (&[(4, 5)][..], &[][..]));
        assert_eq!(filter.encode(), bytes, "{name}");
    }
}

fn check_system_records(version: &str) {
    for (name, bytes) in samples(version, "system_record") {
        let record = SystemRecord::decode(&bytes).expect(&name);
        assert!(has_variant(&name, &record), "{name}: {record:?}");
        assert_eq!(record.encode(), bytes, "{name}");
    }
}

fn check_peer_messages(version: &str, protocol: PeerVersion) {
    for (name, bytes) in samples(version, "peer_message") {
        let message = PeerMessage::decode(&bytes).expect(&name);
        assert!(has_variant(&name, &message), "{name}: {message:?}");
        assert_eq!(message.since(), protocol, "{name}");
        assert_eq!(message.encode(), bytes, "{name}");
    }
}

fn check_client_messages(version: &str, protocol: u8) {
    let client = ClientCodec::new(protocol);
    let mut node = NodeCodec::new(protocol, false, 1);
    for (name, bytes) in samples(version, "client_request") {
        let request = node.decode(&bytes).expect(&name);
        assert!(has_variant(&name, &request) && request.request.class().since <= protocol, "{name}: {request:?}");
        assert_eq!(client.encode(&request), bytes, "{name}");
    }
    for (name, bytes) in samples(version, "client_response") {
        let response = client.decode(&bytes).expect(&name);
        assert!(has_variant(&name, &response), "{name}: {response:?}");
        assert_eq!(specified(&name, &node.encode(response)), specified(&name, &bytes), "{name}");
    }
}

/// Whether a message has the variant with which the name of its sample ends.
fn has_variant(name: &str, message: &dyn Debug) -> bool {
    format!("{message:?}").contains(name.rsplit('/').next().unwrap())
}
