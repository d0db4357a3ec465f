//! Layout 2 of write sets, beside the layout of all releases.

use polyarch_crdt::{Dot, Origin};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::limits::wire;
use polyarch_model::model::write_set::{Change, Effect, WriteSet, WriteSetError};
use proptest::prelude::*;

use crate::messages::{mutated, write_set};
use crate::support::{Node, foreign};

/// Each change is followed by those of other fields of its record.
fn with_fields(mut write_set: WriteSet, count: usize) -> WriteSet {
    let fields = |(at, change): (usize, Change)| {
        (0..count).map(move |number| Change { field: format!("/{at}/{number}").as_str().into(), ..change.clone() })
    };
    write_set.changes = write_set.changes.into_iter().enumerate().flat_map(fields).collect();
    write_set
}

fn sample(fields: usize) -> WriteSet {
    with_fields(foreign(Dot::new(Origin::new(2, 9), 2), &[Dot::new(Origin::new(1, 7), 3)], "x"), fields)
}

#[test]
fn layout_2_is_frozen() {
    let mut two_records = sample(3);
    two_records.changes[1].effect = Effect::Delete;
    two_records.changes[1].supersedes.push(Dot::new(Origin::new(1, 7), 3));
    two_records.changes[2].key = "other".into();
    let fixture = include_str!("../fixtures/write_set.v2.hex");
    let encode = |write_set: &WriteSet| write_set.encode_compactly().to_vec();
    crate::formats::check(fixture, &[("two_records", two_records)], encode, WriteSet::decode);
}

#[test]
fn a_node_writes_a_document_in_layout_2() {
    let mut node = Node::founded(1);
    node.create_keyspace("doc", KeyspaceKind::Doc).unwrap();
    node.put("doc/k", r#"{"a":1,"b":2}"#).unwrap();
    assert_eq!(node.replica.storage().log_bytes().last().unwrap()[1], 2);
    let written = node.record("doc/k");
    node.crash();
    assert_eq!(node.record("doc/k"), written);
}

#[test]
fn a_few_bytes_cannot_stand_for_many_long_keys() {
    let mut write_set = sample(wire::WRITE_SET_BYTES_MAX / wire::KEY_BYTES_MAX + 1);
    let mut with_key = |key: Vec<u8>| {
        write_set.changes.iter_mut().for_each(|change| change.key = key.clone().into());
        write_set.encode_compactly().to_vec()
    };
    assert_eq!(with_key(vec![0; wire::KEY_BYTES_MAX])[1], 1);
    let short = with_key(b"KEY".to_vec());
    let at = short.windows(4).position(|bytes| bytes == b"\x03KEY").unwrap();
    let forged = |len| [&short[..at], &postcard::to_vec(&vec![0_u8; len]).unwrap(), &short[at + 4..]].concat();
    assert!(WriteSet::decode(&forged(wire::KEY_BYTES_MAX / 2)).is_ok());
    assert!(matches!(WriteSet::decode(&forged(wire::KEY_BYTES_MAX)), Err(WriteSetError::Malformed(_))));
}

proptest! {
    #[test]
    fn both_layouts_have_the_same_write_set(write_set in write_set(), fields in 2..5_usize) {
        let write_set = with_fields(write_set, fields);
        let bytes = write_set.encode_compactly();
        prop_assert!(bytes.len() < write_set.encode().len() && WriteSet::applied_bytes(&bytes) > bytes.len());
        prop_assert_eq!(WriteSet::peek_dot(&bytes), Ok(write_set.dot));
        prop_assert_eq!(WriteSet::decode(&bytes), Ok(write_set));
    }

    #[test]
    fn mutated_bytes_are_rejected_or_valid_in_both_layouts(
        bytes in mutated(write_set().prop_map(|one| with_fields(one, 2).encode_compactly().to_vec())),
    ) {
        prop_assert!(WriteSet::applied_bytes(&bytes) >= bytes.len());
        if let Ok(write_set) = WriteSet::decode(&bytes) {
            prop_assert_eq!(WriteSet::decode(&write_set.encode()), Ok(write_set));
        }
    }
}
