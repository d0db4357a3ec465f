//! The entries of an index.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::Arc;

/// A byte string, which can share its memory with one that ends in it. Comparisons ignore the fingerprint.
#[derive(Debug, Clone)]
pub(crate) struct Key {
    shared: Arc<[u8]>,
    start: u32,
    /// The [`fingerprint`] of the element's value if its type is searched, or else 0.
    pub(super) fingerprint: u32,
}

impl Key {
    pub(super) fn new(bytes: &[u8], fingerprint: u32) -> Self {
        Self { shared: bytes.into(), start: 0, fingerprint }
    }

    /// The key `bytes`, if this one ends in it.
    pub(super) fn suffix(&self, bytes: &[u8], fingerprint: u32) -> Option<Self> {
        let start = u32::try_from(self.shared.strip_suffix(bytes)?.len()).ok()?;
        Some(Self { shared: self.shared.clone(), start, fingerprint })
    }
}

/// A hash that spares a search most reads of other values.
pub(crate) fn fingerprint(value: &[u8]) -> u32 {
    murmur2::murmur64a(value, 0) as u32
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.shared[self.start as usize..]
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self[..].cmp(&other[..])
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self[..] == other[..]
    }
}

impl Eq for Key {}
