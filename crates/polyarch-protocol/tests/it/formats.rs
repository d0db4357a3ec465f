//! The frozen wire formats of version 1: these bytes must always be read and written in the same way.
//!
//! Each line of a fixture is a name and the bytes in hex. An addition to a format is a new line. A changed line breaks
//! the format and needs a new version.

use std::fmt::Debug;

use bytes::Bytes;
use polyarch_crdt::expiry::Expiry;
use polyarch_crdt::{Dot, FieldPath, Hlc, Origin, Sibling};
use polyarch_model::api::WireLayout;
use polyarch_model::api::commit::Idempotency;
use polyarch_model::api::watch::Cursor;
use polyarch_model::api::{ClientRequest, ClientResponse, Response};
use polyarch_model::cluster::catalog::{KeyspaceKind, SystemRecord};
use polyarch_model::codec::CodecError;
use polyarch_model::ledger::review::Review;
use polyarch_model::model::chain::{ChainHash, ChainHead};
use polyarch_model::model::digest::Digest;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::digest_diff::PeerDigest;
use polyarch_model::replication::increment::IncrementFetch;
use polyarch_model::replication::snapshot::{KeysHeld, Resume, SnapshotId, SnapshotPart, SnapshotRequest};
use polyarch_model::replication::snapshot_transfer::{SnapshotFetch, compress_part, decompress_part};
use polyarch_protocol::call::CALL_STREAM_HEADER;
use polyarch_protocol::peer::{ClockReply, FeedGroup, PeerMessage};
use polyarch_protocol::{Submission, Work};

use crate::coordination_samples;
use crate::samples::{
    compressible_feed_group, feed_samples, peer_samples, request_samples, response_samples, review_samples,
    snapshot_part_samples, snapshot_request_samples, system_samples, write_set_samples,
};
use crate::support::{Node, put_of};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("hex digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

/// Each line decodes to its sample and encodes to itself; each sample has a line.
pub(crate) fn check<T: PartialEq + Debug, E: Debug>(
    fixture: &str,
    samples: &[(&str, T)],
    encode: impl Fn(&T) -> Vec<u8>,
    decode: impl Fn(&[u8]) -> Result<T, E>,
) {
    let lines: Vec<(&str, &str)> = fixture.lines().filter_map(|line| line.split_once(' ')).collect();
    let is_missing = |(name, _): &&(&str, T)| !lines.iter().any(|(of, _)| of == name);
    let missing = samples.iter().filter(is_missing).map(|(name, sample)| format!("\n{name} {}", hex(&encode(sample))));
    assert_eq!(missing.collect::<String>(), "", "lines that the fixture needs");
    for ((name, sample), (of, frozen)) in samples.iter().zip(&lines) {
        assert_eq!(name, of, "lines are in the order of the samples");
        assert_eq!(hex(&encode(sample)), *frozen, "{name} is written as ever");
        assert_eq!(&decode(&unhex(frozen)).expect("it reads"), sample, "{name} is read as ever");
    }
    assert_eq!(lines.len(), samples.len(), "each line has its sample");
}

/// As [`check`] for the previous layout of the client protocol, in which some messages have two forms. The samples that
/// `is_read_only` selects have the form that is not written.
fn check_previous<T: PartialEq + Debug>(
    fixture: &str,
    samples: &[(&str, T)],
    is_read_only: fn(&str) -> bool,
    encode: fn(&T) -> Vec<u8>,
    decode: fn(&[u8]) -> Result<T, CodecError>,
) {
    let lines: Vec<(&str, &str)> = fixture.lines().filter_map(|line| line.split_once(' ')).collect();
    assert_eq!(lines.len(), samples.len(), "each line has its sample");
    for ((name, sample), (of, frozen)) in samples.iter().zip(lines) {
        assert_eq!(*name, of, "lines are in the order of the samples");
        assert_eq!(decode(&unhex(frozen)).as_ref(), Ok(sample), "{name} is read as ever");
        assert_eq!(hex(&encode(sample)) != frozen, is_read_only(name), "{name} is written as ever");
    }
}

pub(crate) fn check_requests(fixture: &str, samples: &[(&str, ClientRequest)]) {
    let is_read_only =
        |name: &str| ["put-held", "put-nothing", "delete-shown"].contains(&name) || name.starts_with("commands");
    let encode = |request: &ClientRequest| request.encode_as(WireLayout::Previous).expect("0.9.0 has it");
    check_previous(fixture, samples, is_read_only, encode, ClientRequest::decode);
}

pub(crate) fn check_responses(fixture: &str, samples: &[(&str, ClientResponse)]) {
    let is_read_only = |name: &str| ["coordination", "users"].contains(&name);
    let encode = |response: &ClientResponse| response.clone().encode_as(WireLayout::Previous);
    check_previous(fixture, samples, is_read_only, encode, ClientResponse::decode);
}

#[test]
fn peer_messages() {
    let fixture = include_str!("../fixtures/peer_message.v1.hex");
    check(fixture, &peer_samples(), PeerMessage::encode, PeerMessage::decode);
}

#[test]
fn feed_groups() {
    let fixture = include_str!("../fixtures/feed_group.v1.hex");
    let decode = |bytes: &[u8]| FeedGroup::decode(&Bytes::copy_from_slice(bytes));
    let (plain, compressed) = fixture.split_once("compressed ").expect("the last line is the compressed form");
    check(plain, &feed_samples(), FeedGroup::encode, decode);

    // LZ4 has many valid encodings of one input, so the encoder is held to the header only: kind, version and length.
    let (frozen, group) = (unhex(compressed.trim_end()), compressible_feed_group());
    let encoded = group.encode_compressed().expect("it becomes shorter");
    assert_eq!(decode(&frozen), Ok(group), "the current encoding is {}", hex(&encoded));
    assert_eq!(encoded[..6], frozen[..6]);
}

#[test]
fn client_requests() {
    let fixture = include_str!("../fixtures/client_request.v1.hex");
    check_requests(fixture, &request_samples());
}

#[test]
fn the_number_of_a_request_is_read_even_if_the_rest_is_unreadable() {
    for (name, request) in request_samples() {
        let frame = request.encode();
        // Kind, version, and the number in two bytes: what follows may be of a later version.
        let begun = &frame[..4];
        assert!(ClientRequest::decode(begun).is_err(), "{name}");
        assert_eq!([&frame[..], begun].map(ClientRequest::peek_id), [Some(request.id); 2], "{name}");
        assert_eq!(ClientRequest::peek_id(&frame[..2]), None, "{name}");
    }
    for (name, response) in response_samples() {
        assert_eq!(ClientRequest::peek_id(&response.encode()), None, "{name} is no request");
    }
}

#[test]
fn client_responses() {
    let fixture = include_str!("../fixtures/client_response.v1.hex");
    check_responses(fixture, &response_samples());
}

#[test]
fn write_sets() {
    let fixture = include_str!("../fixtures/write_set.v1.hex");
    check(fixture, &write_set_samples(), |w| w.encode().to_vec(), WriteSet::decode);
}

#[test]
fn system_records() {
    let fixture = include_str!("../fixtures/system_record.v1.hex");
    check(fixture, &system_samples(), |r| r.encode().to_vec(), SystemRecord::decode);
}

#[test]
fn reviews() {
    let fixture = include_str!("../fixtures/review.v1.hex");
    check(fixture, &review_samples(), |r| r.encode().to_vec(), |bytes| Review::decode(bytes).ok_or("unreadable"));
}

/// The 64 KiB of buckets are built here from their layout, because they are too long for a fixture.
#[test]
fn digests() {
    let key = RecordKey::new(KeyspaceId::SYSTEM, b"key");
    let mut digest = Digest::default();
    let dot = Dot::new(Origin::new(3, 7), 42);
    let sibling = Sibling { dot, hlc: Hlc::new(1_764_950_400_000, 3), value: Bytes::from_static(b"value") };
    digest.add(&key, &FieldPath::opaque(), &sibling);
    let mut buckets = vec![0; 4_096 * 16];
    // The hashed parts of a sibling, and the hash function, are frozen too.
    let (bucket, hash) = (1_271, unhex("0468e47d3fa673443b4d99d4588e10f5"));
    assert_eq!((Digest::bucket_of(&key), hex(&digest.total().to_le_bytes())), (bucket, hex(&hash)));
    buckets[bucket * 16..][..16].copy_from_slice(&hash);

    // Its applied-set: one origin, server 3, epoch 7, up to 42. Then the length of the buckets, 65,536.
    let body = [&[1, 3, 7, 42, 0x80, 0x80, 0x04][..], &buckets].concat();
    let drawn = PeerDigest { applied: [dot].into_iter().collect(), digest };
    let peer = PeerMessage::Digest(Box::new(drawn.clone()));
    let frame = [&[b'P', 1, 8][..], &body].concat();
    assert_eq!(hex(&peer.encode()[..40]), hex(&frame[..40]));
    assert!(peer.encode() == frame && PeerMessage::decode(&frame) == Ok(peer));
    let answer = ClientResponse { id: 5, result: Ok(Response::Digest(Box::new(drawn))) };
    let frame = [&[b'A', 1, 5, 0, 9][..], &body].concat();
    assert!(answer.clone().encode_as(WireLayout::Previous) == frame && ClientResponse::decode(&frame) == Ok(answer));
    assert_eq!(ClientResponse::decode(&frame[..frame.len() - 1]), Err(CodecError::Malformed));
    let short = [&[b'P', 1, 8, 0, 0xff, 0xff, 0x03][..], &buckets[1..]].concat();
    assert_eq!(PeerMessage::decode(&short), Err(CodecError::Malformed), "not as many buckets as a digest has");
}

#[test]
fn snapshots() {
    #[derive(Debug, PartialEq)]
    enum Frame {
        Request(SnapshotRequest),
        Part(SnapshotPart),
    }
    let requests = snapshot_request_samples().into_iter().map(|(name, request)| (name, Frame::Request(request)));
    let parts = snapshot_part_samples().into_iter().map(|(name, part)| (name, Frame::Part(part)));
    let encode = |frame: &Frame| match frame {
        Frame::Request(request) => request.encode(),
        Frame::Part(part) => part.encode(),
    };
    let decode = |bytes: &[u8]| match SnapshotRequest::is_kind(bytes) {
        true => SnapshotRequest::decode(bytes).map(Frame::Request),
        false => SnapshotPart::decode(bytes).map(Frame::Part),
    };
    let samples: Vec<(&str, Frame)> = requests.chain(parts).collect();
    check(include_str!("../fixtures/snapshot.v1.hex"), &samples, encode, decode);
}

#[test]
fn frames_since_peer_protocol_3() {
    let lines: Vec<&str> = include_str!("../fixtures/peer_protocol.v3.hex").lines().collect();
    let reply = PeerMessage::ClockReply(ClockReply { probe: 300, clock_ms: 1_764_950_400_000 });
    let clocks = [("clock-probe", PeerMessage::ClockProbe(300)), ("clock-reply", reply)];
    check(&lines[..2].join("\n"), &clocks, PeerMessage::encode, PeerMessage::decode);

    let resume = Some(Resume { id: SnapshotId(1 << 100), keys: KeysHeld::All });
    let log_held = [Dot::new(Origin::new(3, 7), 42)].into_iter().collect();
    let fetches =
        [("fetch", (SnapshotFetch::default(), true)), ("fetch-resume", (SnapshotFetch { resume, log_held }, true))];
    check(&lines[2..4].join("\n"), &fetches, |(fetch, _)| fetch.encode(), SnapshotFetch::decode);

    // As with feed groups, the encoder is held to the header only.
    let frozen = unhex(lines[4].strip_prefix("compressed-part ").expect("it is the last line"));
    let part = SnapshotPart::Log(vec![Bytes::from(vec![b'v'; 100])]).encode();
    assert_eq!(compress_part(part.clone())[..6], frozen[..6]);
    assert_eq!(decompress_part(frozen.into()), Ok(part.into()));
}

#[test]
fn the_request_for_an_increment() {
    let head = ChainHead { seq: 42, hash: ChainHash([0xab; 32]) };
    let fetch = IncrementFetch { since: std::collections::BTreeMap::from([(Origin::new(3, 7), head)]).into() };
    let frozen = unhex(&format!("49010103072a{}", "ab".repeat(32)));
    assert_eq!(fetch.encode(), frozen);
    assert_eq!(IncrementFetch::decode(&frozen), Ok(fetch));
    assert_eq!(SnapshotId::INCREMENT.to_string(), "706f6c79617263682d696e63726d6e74");
}

#[test]
fn an_older_snapshot_request_is_a_fetch_without_compression() {
    for (name, request) in snapshot_request_samples() {
        let fetch = SnapshotFetch { resume: request.resume.clone(), ..SnapshotFetch::default() };
        assert_eq!(SnapshotFetch::decode(&request.encode()), Ok((fetch, false)), "{name}");
    }
}

#[test]
fn a_wrong_version_and_a_wrong_kind_are_different_errors() {
    let [mut bytes, request] = [peer_samples()[0].1.encode(), request_samples()[0].1.encode()];
    assert_eq!(PeerMessage::decode(&request), Err(CodecError::Kind(b'T')));
    bytes[1] = 2;
    assert_eq!(PeerMessage::decode(&bytes), Err(CodecError::Version(2)));
    assert_eq!(PeerMessage::decode(b"P"), Err(CodecError::Kind(b'P')), "too short for a version");
    assert_eq!(PeerMessage::decode(b""), Err(CodecError::Malformed));
    bytes[1] = 1;
    bytes.push(0);
    assert_eq!(PeerMessage::decode(&bytes), Err(CodecError::Malformed), "bytes behind its end");
}

#[test]
fn calls_since_peer_protocol_3() {
    let calls = coordination_samples::calls();
    check(include_str!("../fixtures/call.v3.hex"), &calls, PeerMessage::encode, PeerMessage::decode);
    assert_eq!(CALL_STREAM_HEADER, *b"C\x01");
}

#[test]
fn the_notice_of_a_sentinel_keeps_its_bytes() {
    let frozen = "50010f0102030405070264620708010009";
    let call = PeerMessage::decode(&unhex(frozen)).expect("it reads");
    let fields = r#"host: "db", data_port: 7, sentinel_port: 8, serves_active_active: true, serves_certified: false"#;
    assert!(format!("{call:?}").contains(&format!("{fields}, started_ms: 9")));
    assert_eq!(hex(&call.encode()), frozen);
}

#[test]
fn the_calls_about_scripts_keep_their_bytes() {
    for (body, shown) in [
        ("0007010175", r#"Kill { id: 7, user: Some("u") }"#),
        ("010702", "Killed(7, Killed)"),
        ("0207", "ClientLeft(7)"),
        ("0301730175", r#"Slow { script: "s", user: b"u" }"#),
    ] {
        let frozen = format!("50010f010203040508{body}");
        let call = PeerMessage::decode(&unhex(&frozen)).expect("it reads");
        assert!(format!("{call:?}").contains(shown), "{call:?}");
        assert_eq!(hex(&call.encode()), frozen);
    }
}

#[test]
fn the_notice_of_a_stall_keeps_its_bytes() {
    let frozen = "50010f010203040505f403";
    let call = PeerMessage::decode(&unhex(frozen)).expect("it reads");
    assert!(format!("{call:?}").contains("Stalled(500)"));
    assert_eq!(hex(&call.encode()), frozen);
}

#[test]
fn the_report_of_a_missing_script_keeps_its_bytes() {
    let frozen = "50010f010203040506";
    let call = PeerMessage::decode(&unhex(frozen)).expect("it reads");
    assert!(format!("{call:?}").contains("ScriptMissing"));
    assert_eq!(hex(&call.encode()), frozen);
}

#[test]
fn the_barrier_of_an_upgrade_keeps_its_bytes() {
    // A call from member 1 to member 2, whose body is `Reach` with an empty set. The last byte is the report.
    let frozen = "50010f0102030405000008";
    let call = PeerMessage::decode(&unhex(frozen)).expect("it reads");
    assert!(format!("{call:?}").contains("NodeOfLevel9"));
    assert_eq!(hex(&call.encode()), frozen);
}

#[test]
fn system_records_since_peer_protocol_4() {
    // The user has one grant, and the GTID 1-00000002:3 has withdrawn everything, the role and that grant.
    let history = "5301 14 02 03 00 01 0161 00 01 03 010203 00 010203 01 010203 02 0161 00 01";
    for frozen in [history.replace(' ', ""), format!("530115{}", "07".repeat(16)), "5301168008".to_owned()] {
        let record = SystemRecord::decode(&unhex(&frozen)).expect("it reads");
        assert_eq!(hex(&record.encode()), frozen);
    }
}

#[test]
fn system_records_since_peer_protocol_3() {
    let fixture = include_str!("../fixtures/system_record.v3.hex");
    check(fixture, &coordination_samples::system_records(), |r| r.encode().to_vec(), SystemRecord::decode);
}

#[test]
fn coordination_requests() {
    let requests = coordination_samples::requests();
    check_requests(include_str!("../fixtures/client_request.v2.hex"), &requests);
}

#[test]
fn coordination_responses() {
    let fixture = include_str!("../fixtures/client_response.v2.hex");
    check_responses(fixture, &coordination_samples::responses());
}

#[test]
fn id_marks_and_receipts() {
    let mut node = Node::founded(1);
    node.create_keyspace("orders", KeyspaceKind::Lww).expect("the name is free");
    let last_change = |node: &Node| {
        let change = node.last_own().changes.pop().expect("it has a change");
        let key = RecordKey::new(change.keyspace, &change.key);
        [key.as_bytes(), change.effect.value().expect("it is a put")].concat()
    };
    let mut records = Vec::new();
    for (name, is_snowflake) in [("sequence-mark", false), ("snowflake-mark", true)] {
        node.ids("orders", is_snowflake, 1).expect("it is the only member");
        records.push((name, last_change(&node)));
    }
    let mut commit = put_of("orders/k", "v");
    commit.idempotency = Some(Idempotency { key: u128::from(node.now.wall_ms) << 80 | 7, home: None, is_retry: false });
    let request = node.submit(Submission::by("app".into(), Work::Commit(commit)));
    node.written(request).expect("it is writable");
    records.push(("receipt", last_change(&node)));
    check(include_str!("../fixtures/reserved_record.v3.hex"), &records, Vec::clone, |bytes| {
        Ok::<_, ()>(bytes.to_vec())
    });
}

/// Each line is a record key, a field path and a value.
#[test]
fn redis_records() {
    let fixture = include_str!("../fixtures/redis_record.v1.hex");
    let mut samples = crate::redis::stored_samples();
    // Since level 4, a history follows the released bytes of a deadline, and a time those of a kept one.
    for ((name, sample), line) in samples.iter_mut().zip(fixture.lines()) {
        if name.starts_with("ttl-") || *name == "kept" {
            sample.truncate((line.len() - name.len() - 1) / 2);
        }
    }
    check(fixture, &samples, Vec::clone, |bytes| Ok::<_, ()>(bytes.to_vec()));
}

#[test]
fn expiries() {
    let (fixture, samples) = (include_str!("../fixtures/expiry.v1.hex"), [("expiry", coordination_samples::expiry())]);
    check(fixture, &samples, |expiry| expiry.encode().to_vec(), |bytes| Expiry::decode(bytes).ok_or("unreadable"));
}

#[test]
fn cursors() {
    let (fixture, samples) = (include_str!("../fixtures/cursor.v1.hex"), [("cursor", coordination_samples::cursor())]);
    check(fixture, &samples, Cursor::to_bytes, |bytes| Cursor::from_bytes(bytes).ok_or("unreadable"));
}
