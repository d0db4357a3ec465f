//! The Raft messages and log records of 0.3.0, and those that 0.4.0 added.

use std::collections::BTreeSet;
use std::fmt::Write;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::testing::log_id;
use openraft::{EntryPayload, Membership};
use polyarch_crdt::{Dot, Origin};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::evidence::Position;
use crate::format::{decode, encode};
use crate::journal::{Header, Record};
use crate::messages::{AppendResponse, Message, Request, Response};
use crate::restart::Report;
use crate::types::{Batch, Entry, LogId, StoredMembership, Summary, Types, Vote, voter_set};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/fixtures");

/// Each line of a fixture is a name and the bytes in hexadecimal.
fn check<T: Serialize + DeserializeOwned>(file: &str, samples: &[(&str, T)]) {
    let mut lines = String::new();
    for (name, sample) in samples {
        let bytes = encode(sample);
        assert_eq!(decode::<T>(&bytes).as_ref().map(encode).as_ref(), Some(&bytes), "{name}");
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(lines, "{name} {}", hex.concat()).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(format!("{FIXTURES}/{file}")).unwrap());
}

fn at(index: u64) -> LogId {
    log_id::<Types>(7, 3, index)
}

fn gtid(seq: u64) -> Dot {
    Dot::new(Origin::new(3, 0x9f2c_01ab), seq)
}

fn vote() -> Vote {
    Vote::new_committed(7, 3)
}

/// A joint configuration with the learner 5.
fn membership() -> StoredMembership {
    let voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])];
    StoredMembership::new(Some(at(301)), Membership::new_with_defaults(voters, [5]))
}

fn summary() -> Summary {
    Summary { log_id: Some(at(302)), membership: membership(), last: Some(gtid(42)) }
}

fn entries() -> [Entry; 3] {
    let batch = Batch { after: Some(gtid(41)), write_sets: vec![Bytes::from_static(b"write set")] };
    [
        Entry { log_id: at(300), payload: EntryPayload::Blank },
        Entry { log_id: at(301), payload: EntryPayload::Membership(membership().membership().clone()) },
        Entry { log_id: at(302), payload: EntryPayload::Normal(batch) },
    ]
}

#[test]
fn requests_keep_the_bytes_of_0_3_0() {
    let append = AppendEntriesRequest {
        vote: vote(),
        prev_log_id: Some(at(299)),
        entries: entries().to_vec(),
        leader_commit: Some(at(298)),
    };
    let candidacy = VoteRequest::new(Vote::new(8, 2), Some(at(302)));
    let requests = [
        ("append", Request::Append(append)),
        ("vote", Request::Vote(VoteRequest { leadership_transfer_from: Some(vote()), ..candidacy.clone() })),
        ("pre-vote", Request::PreVote(candidacy)),
        ("snapshot", Request::Snapshot(vote(), summary())),
        ("transfer", Request::Transfer(TransferLeaderRequest::new(vote(), 2, Some(at(302))))),
        ("report", Request::Report),
        ("invite", Request::Invite { nonce: 9, version: Some((7, 301)), floor: at(302) }),
    ];
    check(
        "0.9.0/messages/raft_request.hex",
        &requests.map(|(name, request)| (name, Message::Request(500, Box::new(request)))),
    );
}

#[test]
fn responses_keep_the_bytes_of_0_3_0() {
    let report = Report { nonce: 9, term: 7, last: Some(at(302)), voters: voter_set(&membership()) };
    let vote_changed = TransferLeaderError::VoteChanged { expected: vote(), actual: Vote::new(8, 2) };
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: Some(at(302)), actual: None };
    let responses = [
        ("unavailable", Response::Unavailable),
        ("append-success", Response::Append(AppendResponse::Success)),
        ("append-partial", Response::Append(AppendResponse::Partial(Some(at(301))))),
        ("append-conflict", Response::Append(AppendResponse::Conflict)),
        ("append-higher-vote", Response::Append(AppendResponse::HigherVote(vote()))),
        ("vote", Response::Vote(VoteResponse::new(Vote::new(8, 2), Some(at(302)), true))),
        ("snapshot", Response::Snapshot(SnapshotResponse { vote: vote() })),
        ("transfer", Response::Transfer(Ok(()))),
        ("transfer-vote-changed", Response::Transfer(Err(vote_changed))),
        ("transfer-not-flushed", Response::Transfer(Err(not_flushed))),
        ("report", Response::Report(report)),
        ("invited", Response::Invited),
    ];
    check(
        "0.9.0/messages/raft_response.hex",
        &responses.map(|(name, response)| (name, Message::Response(500, Box::new(response)))),
    );
}

#[test]
fn log_records_keep_the_bytes_of_0_3_0() {
    let header = Header {
        group: Some(gtid(1)),
        vote: Some(vote()),
        purged: Some(at(299)),
        snapshot: Some(summary()),
        is_verified: true,
        floor: Some(at(200)),
    };
    let [blank, membership, batch] = entries();
    let records = [
        ("header", Record::Header(header)),
        ("blank", Record::Entry(blank)),
        ("membership", Record::Entry(membership)),
        ("batch", Record::Entry(batch)),
        ("truncate", Record::Truncate(302)),
        ("reset", Record::Reset(Header::default())),
    ];
    check("0.3.0/messages/raft_record.hex", &records);
}

#[test]
fn evidence_keeps_the_bytes_of_0_4_0() {
    let requests = [("evidence", Request::Evidence), ("slow-disk", Request::SlowDisk)];
    let requests = requests.map(|(name, request)| (name, Message::Request(500, Box::new(request))));
    check("0.9.0/messages/raft_evidence_request.hex", &requests);

    let position = Position::new(7, Some(at(302)));
    let report = Report { nonce: 9, term: 7, last: Some(at(302)), voters: voter_set(&membership()) };
    let response = Message::Response(500, Box::new(Response::Evidence(report, position)));
    check("0.9.0/messages/raft_evidence_response.hex", &[("evidence", response)]);
    check("0.4.0/messages/raft_record.hex", &[("evidence", Record::Evidence([(2, position)].into()))]);
}
