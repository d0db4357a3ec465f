use std::mem;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Sibling};

use crate::keyspace::RecordKey;

/// Values that are remembered at least, unless they have so many bytes; at most it is twice as much. Few, so that their
/// memory is still close to the processor when it is used again. What is older is in the log.
const VALUES_MIN: usize = 128;
const BYTES_MIN: usize = 1 << 20;
/// A longer value is not copied.
const COPIED_BYTES_MAX: usize = 512;

/// The last values that were replaced, in memory: a write that settles one of them may be on its way.
///
/// Each write pays for this, also where nothing conflicts. So short values are copied, one behind the other, and are
/// forgotten many at once. (Rejected: a queue of the values themselves. Their memory is freed late, and is then cold for
/// whoever gets it next.)
#[derive(Debug, Default)]
pub struct Replaced {
    newer: Run,
    older: Run,
}

/// Values in the order in which they were replaced.
#[derive(Debug, Default)]
struct Run {
    // Apart from all else: to look through them touches little memory.
    dots: Vec<Dot>,
    places: Vec<Place>,
    /// Of each its key, its field, and the value if that is short.
    copied: Vec<u8>,
    long: Vec<Bytes>,
    long_bytes: usize,
}

/// A value's stamp, and where the rest of it is in its [`Run`].
#[derive(Debug)]
struct Place {
    hlc: Hlc,
    /// Where key, field and value begin in what was copied, and where that ends.
    borders: [u32; 4],
    long: Option<u32>,
}

impl Replaced {
    /// Remembers a value that a change superseded.
    pub(crate) fn remember(&mut self, key: &RecordKey, field: &FieldPath, value: &Sibling) {
        if self.newer.is_full() {
            mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        self.newer.push(key, field, value);
    }

    /// What the write set `dot` had put at a field, if that is remembered.
    pub(crate) fn find(&self, dot: Dot, key: &RecordKey, field: &FieldPath) -> Option<Sibling> {
        self.newer.find(dot, key, field).or_else(|| self.older.find(dot, key, field))
    }
}

impl Run {
    fn is_full(&self) -> bool {
        self.dots.len() >= VALUES_MIN || self.copied.len() + self.long_bytes >= BYTES_MIN
    }

    fn push(&mut self, key: &RecordKey, field: &FieldPath, Sibling { dot, hlc, value }: &Sibling) {
        let long = (value.len() > COPIED_BYTES_MAX).then_some(self.long.len() as u32);
        if long.is_some() {
            self.long_bytes += value.len();
            self.long.push(value.clone());
        }
        // A run is full long before 4 GiB.
        let start = self.copied.len() as u32;
        let mut copy = |part: &[u8]| {
            self.copied.extend_from_slice(part);
            self.copied.len() as u32
        };
        let short = if long.is_some() { &[] } else { &value[..] };
        let borders = [start, copy(key.as_bytes()), copy(field.as_str().as_bytes()), copy(short)];
        self.dots.push(*dot);
        self.places.push(Place { hlc: *hlc, borders, long });
    }

    /// The newest are looked at first: what was written concurrently mostly comes together.
    fn find(&self, dot: Dot, key: &RecordKey, field: &FieldPath) -> Option<Sibling> {
        // One write set may have had values in several records.
        let mut of_dot = self.dots.iter().zip(&self.places).rev().filter(|(replaced, _)| **replaced == dot);
        of_dot.find_map(|(_, Place { hlc, borders, long })| {
            let part = |at: usize| &self.copied[borders[at] as usize..borders[at + 1] as usize];
            (part(0) == key.as_bytes() && part(1) == field.as_str().as_bytes()).then(|| {
                let value = long.map_or_else(|| Bytes::copy_from_slice(part(2)), |at| self.long[at as usize].clone());
                Sibling { dot, hlc: *hlc, value }
            })
        })
    }

    fn clear(&mut self) {
        self.dots.clear();
        self.places.clear();
        self.copied.clear();
        self.long.clear();
        self.long_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::keyspace::KeyspaceId;

    fn key(key: &str) -> RecordKey {
        RecordKey::new(KeyspaceId::SYSTEM, key.as_bytes())
    }

    fn value(seq: usize, len: usize) -> Sibling {
        let (dot, hlc) = (Dot::new(Origin::new(1, 1), seq as u64), Hlc::new(seq as u64, 0));
        Sibling { dot, hlc, value: vec![seq as u8; len].into() }
    }

    #[test]
    fn the_last_values_are_remembered_and_no_more_than_twice_as_many() {
        for (len, kept) in [(0, VALUES_MIN), (100, VALUES_MIN), (COPIED_BYTES_MAX + 1, VALUES_MIN), (BYTES_MIN / 4, 4)]
        {
            let (mut replaced, key, field) = (Replaced::default(), key("k"), FieldPath::opaque());
            for seq in 1..5 * kept {
                replaced.remember(&key, &field, &value(seq, len));
                let oldest = value(seq.saturating_sub(kept).max(1), len);
                assert_eq!(replaced.find(oldest.dot, &key, &field), Some(oldest));
                assert_eq!(replaced.find(value(seq.saturating_sub(2 * kept), 0).dot, &key, &field), None);
            }
        }
    }

    #[test]
    fn values_of_one_write_set_are_told_apart_by_key_and_field() {
        let places = [("a", "/b", 1), ("a/b", "", 2), ("a", "", 3)];
        let mut replaced = Replaced::default();
        places.iter().for_each(|(of, field, len)| replaced.remember(&key(of), &(*field).into(), &value(1, *len)));
        let found = |of, field: &str| replaced.find(value(1, 0).dot, &key(of), &field.into());
        places.iter().for_each(|(of, field, len)| assert_eq!(found(of, field), Some(value(1, *len))));
        assert_eq!(found("b", ""), None);
    }
}
