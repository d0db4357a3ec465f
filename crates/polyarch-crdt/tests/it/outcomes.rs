//! Tests of the outcome that a record reports for a change. Conflict counts and digests depend on it.

use bytes::Bytes;
use polyarch_crdt::{AppliedSet, Dot, FieldChange, FieldPath, Hlc, Outcome, Record};

use crate::support::dot;

/// Applies a change of the only field, over a node that has applied nothing else.
fn apply(record: &mut Record, dot: Dot, supersedes: &[Dot], put: Option<&'static [u8]>) -> Outcome {
    let (path, value) = (FieldPath::opaque(), put.map(Bytes::from_static));
    let change = FieldChange { path: &path, supersedes, put: value.as_ref() };
    record.apply(dot, Hlc::new(dot.seq, 0), &change, &AppliedSet::new())
}

/// The dots that were dropped, whether the value is new and whether it was absorbed, and how many siblings there are.
fn summary(outcome: &Outcome) -> (Vec<Dot>, bool, bool, usize) {
    let dropped = outcome.dropped.iter().map(|sibling| sibling.dot).collect();
    (dropped, outcome.added, outcome.absorbed, outcome.siblings)
}

#[test]
fn a_change_reports_its_effect_on_its_field() {
    let (one, two, three, early) = (dot(1, 1), dot(2, 1), dot(3, 1), dot(4, 1));
    let mut record = Record::default();
    assert_eq!(summary(&apply(&mut record, one, &[], Some(b"1"))), (vec![], true, false, 1));
    assert_eq!(summary(&apply(&mut record, two, &[], Some(b"2"))), (vec![], true, false, 2));
    assert_eq!(summary(&apply(&mut record, two, &[], Some(b"2"))), (vec![], false, false, 2), "it is replayed");
    assert_eq!(summary(&apply(&mut record, three, &[one, two, early], Some(b"3"))), (vec![one, two], true, false, 1));
    assert_eq!(summary(&apply(&mut record, early, &[], Some(b"4"))), (vec![], false, true, 1), "it was seen before");
    assert_eq!(summary(&apply(&mut record, dot(1, 2), &[three], None)), (vec![three], false, false, 0));
}

#[test]
fn only_a_value_that_is_added_as_a_sibling_is_a_conflict() {
    let mut record = Record::default();
    assert!(!apply(&mut record, dot(1, 1), &[], Some(b"1")).is_conflict(), "it is alone");
    assert!(apply(&mut record, dot(2, 1), &[], Some(b"2")).is_conflict());
    assert!(!apply(&mut record, dot(2, 1), &[], Some(b"2")).is_conflict(), "that was counted when it came");
    assert!(apply(&mut record, dot(3, 1), &[], Some(b"3")).is_conflict());
    assert!(!apply(&mut record, dot(1, 2), &[dot(1, 1)], None).is_conflict(), "a delete leaves what was there");
}

#[test]
fn a_record_reports_whether_absorb_entries_were_dropped() {
    let mut record = Record::default();
    let _ = apply(&mut record, dot(1, 1), &[dot(2, 1)], Some(b"1"));
    assert!(!record.drop_void_absorb(&[dot(1, 1)].into_iter().collect()));
    assert!(record.drop_void_absorb(&[dot(2, 1)].into_iter().collect()));
    assert!(!record.drop_void_absorb(&[dot(2, 1)].into_iter().collect()));
}
