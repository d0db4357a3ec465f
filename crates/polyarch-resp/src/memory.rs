//! The memory that all connections can use for incomplete requests, queued transactions and unsent replies.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

const BYTES_MAX: usize = 256 << 20;
/// What each connection can use even if others have exhausted the budget.
pub(crate) const FREE_BYTES: usize = 128 << 10;
/// The number of a reply's bytes, at even distances, that its fingerprint covers.
const SAMPLES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Budget {
    used: AtomicUsize,
    /// The large replies that any connection has not sent, by their fingerprints.
    shared: Mutex<HashMap<u64, Vec<Weak<SharedReply>>>>,
    hasher: RandomState,
}

/// A large reply, which counts once until the last connection drops it.
#[derive(Debug)]
pub(crate) struct SharedReply {
    budget: Arc<Budget>,
    fingerprint: u64,
    bytes: Bytes,
}

/// One connection's part of the budget.
#[derive(Debug)]
pub(crate) struct Reservation<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, bytes: 0 }
    }

    /// Returns an equal reply that is in memory already, or else this one. The flag is false if that exceeds the budget.
    pub(crate) fn share(self: &Arc<Self>, bytes: Bytes) -> (Arc<SharedReply>, bool) {
        let samples: Vec<u8> = bytes.iter().step_by(1 + bytes.len() / SAMPLES).copied().collect();
        let fingerprint = self.hasher.hash_one((bytes.len(), samples));
        // Compared without the lock, which the drop of a reply takes.
        let candidates = self.shared.lock().get(&fingerprint).cloned().unwrap_or_default();
        if let Some(equal) = candidates.iter().filter_map(Weak::upgrade).find(|other| other.bytes == bytes) {
            return (equal, true);
        }
        let fits = self.add(bytes.len());
        let reply = Arc::new(SharedReply { budget: self.clone(), fingerprint, bytes });
        self.shared.lock().entry(fingerprint).or_default().push(Arc::downgrade(&reply));
        (reply, fits)
    }

    /// Returns false if the budget is exceeded now.
    fn add(&self, bytes: usize) -> bool {
        self.used.fetch_add(bytes, Ordering::Relaxed) + bytes <= BYTES_MAX
    }
}

impl SharedReply {
    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl Drop for SharedReply {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        let mut shared = self.budget.shared.lock();
        let Some(replies) = shared.get_mut(&self.fingerprint) else { return };
        replies.retain(|reply| reply.strong_count() > 0);
        if replies.is_empty() {
            shared.remove(&self.fingerprint);
        }
    }
}

impl Reservation<'_> {
    /// Records what the connection uses now. Returns false if that has grown and the budget is exceeded.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes.saturating_sub(FREE_BYTES));
        if self.bytes < before {
            self.budget.used.fetch_sub(before - self.bytes, Ordering::Relaxed);
        }
        self.bytes <= before || self.budget.add(self.bytes - before)
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}
