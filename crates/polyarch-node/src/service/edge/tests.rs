use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_protocol::client::{
    OpenConflict, RecordRead, RecordView, Response, Supersede, Verb, WriteChange, WriteRequest,
};
use polyarch_protocol::commit::{AuditedCommit, Commit, Idempotency};
use polyarch_protocol::edit::Edit;

use super::*;

// The pipeline moves each request and each reply several times, so neither may outgrow its released form.
const _: () = assert!(size_of::<Envelope>() <= size_of::<ClientRequest<RequestV3>>());
const _: () = assert!(size_of::<Reply>() <= size_of::<ResponseV3>());

fn put() -> WriteChange {
    WriteChange { keyspace: "k".to_owned(), key: "a".into(), put: Some("1".into()), supersede: Supersede::Held }
}

fn batch_of(envelope: Envelope) -> Batch {
    let Request::Write(Write::Batch(batch)) = envelope.request else { panic!("the request is not a batch") };
    batch
}

#[test]
fn both_plain_writes_become_a_batch_without_a_commit() {
    let write = WriteRequest { changes: vec![put()] };
    for request in [Frozen::Write(write.clone()), Frozen::Edit(write.into())] {
        let batch = batch_of(envelope_of(request));
        assert_eq!(batch.commit(), None);
        assert_eq!(batch.into_commit(), Commit::from(vec![Edit::from(put())]));
    }
}

#[test]
fn a_commit_stays_intact_and_needs_an_administrator_only_if_it_is_audited() {
    let mut commit = Commit::from(vec![Edit::from(put())]);
    commit.idempotency = Some(Idempotency { key: 7, home: Some(2), is_retry: true });
    let plain = RequestV3::from(Frozen::Commit(Box::new(commit.clone())));
    let audited = RequestV3::AuditedCommit(Box::new(AuditedCommit::new(commit.clone(), "repair".to_owned())));
    for (request, verb, note) in [(plain, Verb::Write, None), (audited, Verb::Administer, Some("repair"))] {
        let envelope = envelope_of(request);
        assert_eq!(envelope.class.verb, verb);
        let batch = batch_of(envelope);
        assert_eq!(batch.audit_note.as_deref(), note);
        assert_eq!(batch.into_commit(), commit);
    }
}

#[test]
fn a_stale_read_is_an_ordinary_read_with_a_stale_class() {
    let envelope = envelope_of(Frozen::StaleGet { keyspace: "k".to_owned(), key: "a".into() });
    assert!(matches!(envelope.request, Request::Read(Read::Get { .. })));
    assert!(envelope.class.is_stale);
}

#[test]
fn an_inquiry_replaces_three_errors_and_keeps_their_meaning() {
    for refusal in [Refusal::ClockBehind { server_id: 2, behind_ms: 3 }, Refusal::Stuck, Refusal::Restricted] {
        let substitute = relay::for_inquiry(refusal.clone());
        assert_ne!(substitute, refusal);
        assert_eq!((substitute.outcome(), substitute.retry_advice()), (refusal.outcome(), refusal.retry_advice()));
        assert!(substitute.to_string().contains(&refusal.to_string()), "{substitute}");
    }
}

#[test]
fn a_record_has_its_open_conflicts_only_outside_the_frozen_response() {
    let token = Bytes::from("t");
    let conflicts = vec![OpenConflict::new(FieldPath::opaque(), Vec::new())];
    for read in [RecordRead::default(), RecordRead::document(RecordView::default(), conflicts)] {
        let sent = response(Reply::Record(read.clone(), token.clone()));
        assert_eq!(sent.clone().into_record(), Some(read));
        assert_eq!(sent.into_frozen(), Response::Record { record: RecordView::default(), token: token.clone() });
    }
}
