//! The messages and records that releases send. Each line of a fixture is a name and the bytes in hexadecimal. The
//! fixtures of a release have what that release added. Those of 0.9.0 named `frozen_*` and `inherited_*` have the
//! clients' messages that it shares with earlier releases.
//!
//! The tests of `polyarch-certify` read the Raft fixtures of the same folders, because those types are private.

use std::fmt::Debug;

use polyarch_model::api::{ClientRequest, ClientResponse, Response};
use polyarch_model::api::{Request, WireLayout};
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::compression::decompress;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::pubsub::Packet;
use polyarch_model::replication::snapshot::{SnapshotPart, SnapshotRequest};
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_protocol::peer::PeerMessage;

use crate::fixture_text;
use crate::frozen::unhex;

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
fn peer_messages_keep_their_bytes() {
    check("0.9.0", "frozen_peer_message", |bytes| PeerMessage::decode(bytes).map(|message| message.encode()));
    for (name, bytes) in ["inherited_peer_message", "peer_message"].into_iter().flat_map(|kind| samples("0.9.0", kind))
    {
        let message = PeerMessage::decode(&bytes).expect(&name);
        assert!(has_variant(&name, &message), "{name}: {message:?}");
        assert_eq!(message.encode(), bytes, "{name}");
    }
    check("0.9.0", "pubsub_packet", |bytes| Packet::decode(bytes).map(|packet| packet.encode()));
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
fn frozen_client_messages_keep_their_bytes() {
    for (name, bytes) in samples("0.9.0", "frozen_request") {
        match ClientRequest::decode(&bytes).expect(&name) {
            // These frames have the form of forwarded commands, after the id, the wait, the token and the variant.
            ClientRequest { request: Request::Redis(commands), .. } => {
                assert!(bytes.ends_with(&polyarch_model::codec::encode_unframed(&commands)), "{name}");
            }
            request => assert_eq!(request.encode_as(WireLayout::Previous), Ok(bytes), "{name}"),
        }
    }
    check("0.9.0", "frozen_response", |bytes| {
        ClientResponse::decode(bytes).map(|response| response.encode_as(WireLayout::Previous))
    });
}

/// Many errors have the same layout, so only their codes show that they keep their numbers.
#[test]
fn frozen_responses_keep_their_meaning() {
    for (name, bytes) in samples("0.9.0", "frozen_response") {
        match ClientResponse::decode(&bytes).expect(&name).result {
            Err(refusal) => assert_eq!(refusal.code(), name),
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
fn the_filter_of_an_undo_keeps_its_bytes_and_its_meaning() {
    for (name, bytes) in samples("0.9.0", "undo_filter") {
        let (filter, request) = UndoFilter::decode(&bytes).expect(&name);
        assert_eq!((&filter.periods[..], request), (&[(4, 5)][..], &[][..]));
        assert_eq!(filter.encode(), bytes, "{name}");
    }
}

#[test]
fn system_records_keep_their_bytes_and_their_meaning() {
    for (name, bytes) in ["0.8.0", "0.9.0"].into_iter().flat_map(|version| samples(version, "system_record")) {
        let record = SystemRecord::decode(&bytes).expect(&name);
        assert!(has_variant(&name, &record), "{name}: {record:?}");
        assert_eq!(record.encode(), bytes, "{name}");
    }
}

#[test]
fn client_messages_keep_their_bytes_and_their_meaning() {
    for (name, bytes) in ["inherited_request", "client_request"].into_iter().flat_map(|kind| samples("0.9.0", kind)) {
        let request = ClientRequest::decode(&bytes).expect(&name);
        let variant = match name.as_str() {
            "Commands" => "Redis",
            "ReverseScan" => "is_reverse: true",
            "AuditedCommit" => "audit_note: Some",
            name => name,
        };
        assert!(has_variant(variant, &request), "{name}: {request:?}");
        assert_eq!(request.encode_as(WireLayout::Previous), Ok(bytes), "{name}");
    }
    for (name, bytes) in ["inherited_response", "client_response"].into_iter().flat_map(|kind| samples("0.9.0", kind)) {
        let response = ClientResponse::decode(&bytes).expect(&name);
        let variant = match name.as_str() {
            "Documents" => "OpenConflict",
            "Remnants" => "Remnant",
            name => name,
        };
        assert!(has_variant(variant, &response), "{name}: {response:?}");
        assert_eq!(specified(&name, &response.encode_as(WireLayout::Previous)), specified(&name, &bytes), "{name}");
    }
}

/// Whether a message has the variant with which the name of its sample ends.
fn has_variant(name: &str, message: &dyn Debug) -> bool {
    format!("{message:?}").contains(name.rsplit('/').next().unwrap())
}
