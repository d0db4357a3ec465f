//! Hashes that replace values during verification, so that replaying the entire log does not keep its values in memory.

use bytes::Bytes;
use polyarch_crdt::{Field, Record, Sibling};
use polyarch_model::model::write_set::{Effect, WriteSet};

/// A copy of a short value, or the hash of a long one. It shares no memory with the value.
fn fingerprint(value: &[u8]) -> Bytes {
    match value.len() < blake3::OUT_LEN {
        true => Bytes::copy_from_slice(value),
        false => Bytes::copy_from_slice(blake3::hash(value).as_bytes()),
    }
}

/// The write set with each value replaced by its fingerprint.
pub(super) fn with_fingerprints(write_set: &WriteSet) -> WriteSet {
    let mut write_set = write_set.clone();
    for change in &mut write_set.changes {
        if let Effect::Put(value) = &mut change.effect {
            *value = fingerprint(value);
        }
    }
    write_set
}

/// Whether `expected` is `record` with each value replaced by its fingerprint.
pub(super) fn is_fingerprint_of(expected: &Record, record: &Record) -> bool {
    let same_sibling = |expected: &Sibling, found: &Sibling| {
        expected.dot == found.dot && expected.hlc == found.hlc && expected.value == fingerprint(&found.value)
    };
    let same_field = |expected: &Field, found: &Field| {
        expected.path() == found.path()
            && expected.absorb() == found.absorb()
            && all_match(expected.siblings(), found.siblings(), same_sibling)
    };
    all_match(expected.fields(), record.fields(), same_field)
}

fn all_match<T>(expected: &[T], found: &[T], is_match: impl Fn(&T, &T) -> bool) -> bool {
    expected.len() == found.len() && expected.iter().zip(found).all(|(expected, found)| is_match(expected, found))
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, FieldPath, Hlc, Origin};

    use super::*;

    fn record(value: Bytes) -> Record {
        let mut record = Record::default();
        let sibling = Sibling { dot: Dot::new(Origin::new(1, 1), 1), hlc: Hlc::new(1, 0), value };
        record.add_siblings(&FieldPath::opaque(), [sibling]);
        record
    }

    #[test]
    fn a_fingerprint_matches_only_its_own_value() {
        for len in [1, 31, 32, 1_000] {
            let mut value = vec![7; len];
            let expected = record(fingerprint(&value));
            assert!(is_fingerprint_of(&expected, &record(value.clone().into())));
            value[len - 1] = 8;
            assert!(!is_fingerprint_of(&expected, &record(value.into())));
            assert!(!is_fingerprint_of(&expected, &Record::default()));
        }
    }
}
