//! The keys that a scan visits.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

/// The records that a scan visits: all from a start key on whose keys begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRange {
    start: Bound<RecordKey>,
    // A prefix of entire record keys: empty, or at least the 18 bytes of a keyspace.
    pub(super) prefix: Bytes,
    /// The first ledger keyspace that the range excludes.
    end: Option<KeyspaceId>,
}

impl ScanRange {
    /// All records of all keyspaces, which is the replicated data.
    pub fn everything() -> Self {
        Self { start: Bound::Unbounded, prefix: Bytes::new(), end: Some(KeyspaceId::OPEN) }
    }

    /// All records, followed by this node's conflict ledger.
    pub fn with_ledger() -> Self {
        Self { end: None, ..Self::everything() }
    }

    /// All records of one keyspace whose keys begin with `prefix`.
    pub fn prefix(keyspace: KeyspaceId, prefix: &[u8]) -> Self {
        let first = RecordKey::new(keyspace, prefix);
        Self { prefix: Bytes::copy_from_slice(first.as_bytes()), start: Bound::Included(first), end: None }
    }

    /// Like [`ScanRange::prefix`], but only the keys after `after`.
    pub fn prefix_after(keyspace: KeyspaceId, prefix: &[u8], after: Option<&[u8]>) -> Self {
        let range = Self::prefix(keyspace, prefix);
        match after {
            Some(after) => range.after(RecordKey::new(keyspace, after)),
            None => range,
        }
    }

    /// The ledger's resolved entries, which sort after everything else. In a state store, the runs that contain them.
    pub fn settled() -> Self {
        Self::prefix(KeyspaceId::SETTLED, b"")
    }

    /// The part from `key` on, inclusive.
    pub fn from(self, key: RecordKey) -> Self {
        self.starting(Bound::Included(key))
    }

    /// The part after `key`, exclusive.
    pub fn after(self, key: RecordKey) -> Self {
        self.starting(Bound::Excluded(key))
    }

    /// The part before [`ScanRange::settled`].
    pub(crate) fn before_settled(self) -> Self {
        Self { end: self.end.or(Some(KeyspaceId::SETTLED)), ..self }
    }

    /// Whether the range can contain keys of this keyspace.
    pub(crate) fn reaches_into(&self, keyspace: KeyspaceId) -> bool {
        self.reaches_some(&keyspace.to_bytes()) && self.end.is_none_or(|end| keyspace.to_bytes() < end.to_bytes())
    }

    /// The start of the range.
    pub fn start(&self) -> Bound<&RecordKey> {
        self.start.as_ref()
    }

    /// Whether the range has a prefix, and starts at its beginning.
    pub(crate) fn is_whole_prefix(&self) -> bool {
        matches!(&self.start, Bound::Included(start) if start.as_bytes() == self.prefix)
    }

    /// Whether `key` is before the start.
    pub(crate) fn starts_after(&self, key: &RecordKey) -> bool {
        match &self.start {
            Bound::Included(start) => key < start,
            Bound::Excluded(start) => key <= start,
            Bound::Unbounded => false,
        }
    }

    /// Whether `key`, which is not before the start, is still within the range.
    pub fn reaches(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.end.is_none_or(|end| key < end.to_bytes().as_slice())
    }

    /// Whether `key` and all keys with that prefix are after the end.
    pub(crate) fn ends_before(&self, key: &RecordKey) -> bool {
        !self.starts_after(key) && !self.reaches(key.as_bytes())
    }

    /// Whether the range can contain keys with this prefix, if they are not before the start.
    pub(crate) fn reaches_some(&self, beginning: &[u8]) -> bool {
        self.reaches(beginning) || self.prefix.starts_with(beginning)
    }

    /// Whether the range contains only keys of this keyspace.
    pub(crate) fn is_within(&self, keyspace: KeyspaceId) -> bool {
        RecordKey::from_bytes(&self.prefix).is_some_and(|first| first.keyspace() == keyspace)
    }

    /// The keys of a set that are in the range, in order.
    pub(crate) fn of<'a>(&self, keys: &'a BTreeSet<RecordKey>) -> impl Iterator<Item = &'a RecordKey> {
        let from = keys.range::<RecordKey, _>((self.start(), Bound::Unbounded));
        from.take_while(|key| self.reaches(key.as_bytes()))
    }

    /// The keys of a map that have the range's prefix and are less than `before`, in descending order.
    pub(crate) fn last_of<'a, V>(
        &self,
        keys: &'a BTreeMap<RecordKey, V>,
        before: Option<&RecordKey>,
    ) -> impl Iterator<Item = &'a RecordKey> {
        let mut end = self.prefix.to_vec();
        while end.pop_if(|last| *last == u8::MAX).is_some() {}
        end.last_mut().into_iter().for_each(|last| *last += 1);
        // A key has at least the bytes of a keyspace.
        end.resize(end.len().max(KeyspaceId::BYTES), 0);
        let end = RecordKey::from_bytes(end).expect("it has a keyspace");
        let end = before.map_or(&end, |before| before.min(&end));
        keys.range::<RecordKey, _>(..end).rev().map(|(key, _)| key).take_while(|key| self.reaches(key.as_bytes()))
    }

    fn starting(mut self, start: Bound<RecordKey>) -> Self {
        let (Bound::Included(new) | Bound::Excluded(new)) = &start else {
            return self;
        };
        let is_later = match &self.start {
            Bound::Unbounded => true,
            Bound::Included(old) | Bound::Excluded(old) => new >= old,
        };
        if is_later {
            self.start = start;
        }
        self
    }
}
