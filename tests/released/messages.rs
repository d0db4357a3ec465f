//! The messages and records that 0.3.0 sends. Each line of a fixture is a name and the bytes in hexadecimal.
//!
//! The tests of `polyarch-certify` read the Raft fixtures of the same folder, because those types are private.

use std::fmt::Debug;

use polyarch_protocol::catalog::SystemRecord;
use polyarch_protocol::client::{ClientRequest, ClientResponse};
use polyarch_protocol::peer::{PeerMessage, PeerVersion};
use polyarch_protocol::{SnapshotPart, SnapshotRequest, WriteSet};

use crate::fixture_text;
use crate::upgrade::unhex;

/// Asserts that decoding and encoding again gives the released bytes.
fn check<E: Debug>(kind: &str, encode_again: impl Fn(&[u8]) -> Result<Vec<u8>, E>) {
    let text = fixture_text(&format!("0.3.0/messages/{kind}.hex"));
    assert!(!text.is_empty());
    for line in text.lines() {
        let (name, hex) = line.split_once(' ').expect("a line has a name");
        let bytes = unhex(hex);
        assert_eq!(encode_again(&bytes).expect(name), bytes, "{kind} {name}");
    }
}

#[test]
fn peer_messages_of_0_3_0_keep_their_bytes_and_can_be_sent_to_it() {
    check("peer_message", |bytes| {
        let message = PeerMessage::decode(bytes);
        message.inspect(|message| assert!(message.since() <= PeerVersion::V3)).map(|message| message.encode())
    });
}

#[test]
fn client_messages_of_0_3_0_keep_their_bytes() {
    check("client_request", |bytes| ClientRequest::decode(bytes).map(|request| request.encode()));
    check("client_response", |bytes| ClientResponse::decode(bytes).map(|response| response.encode()));
}

#[test]
fn replicated_data_of_0_3_0_keeps_its_bytes() {
    check("write_set", |bytes| WriteSet::decode(bytes).map(|write_set| write_set.encode().to_vec()));
    check("system_record", |bytes| SystemRecord::decode(bytes).map(|record| record.encode().to_vec()));
    check("snapshot", |bytes| {
        if SnapshotRequest::is_kind(bytes) {
            SnapshotRequest::decode(bytes).map(|request| request.encode())
        } else {
            SnapshotPart::decode(bytes).map(|part| part.encode())
        }
    });
}
