//! The memory that all connections can use for incomplete requests, queued transactions and unsent replies.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::yield_now;

const BYTES_MAX: usize = 256 << 20;
/// What one connection at a time can use instead of its part of that, for a large transaction or reply.
pub(crate) const LARGE_BYTES_MAX: usize = 640 << 20;
/// What each connection can use even if others have exhausted the budget.
pub(crate) const FREE_BYTES: usize = 128 << 10;
/// The number of a reply's bytes, at even distances, that its fingerprint covers.
const SAMPLES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Budget {
    /// Whether a connection uses [`LARGE_BYTES_MAX`].
    has_large: AtomicBool,
    used: AtomicUsize,
    /// The large replies that any connection has not sent, by their fingerprints.
    shared: Mutex<HashMap<u64, Vec<Weak<SharedReply>>>>,
    hasher: RandomState,
    turn: tokio::sync::Mutex<()>,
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
    /// Its part of [`BYTES_MAX`].
    bytes: usize,
    is_large: bool,
}

impl Budget {
    pub(crate) fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, bytes: 0, is_large: false }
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

    /// Precedes the encoding of a reply of this size. If a thousand connections copied a large message in a row, the
    /// thread would send no heartbeat for seconds.
    pub(crate) async fn await_turn(&self, bytes: usize) {
        if bytes > FREE_BYTES {
            let _turn = self.turn.lock().await;
            yield_now().await;
        }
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
        if self.is_large && bytes <= FREE_BYTES {
            self.is_large = false;
            self.budget.has_large.store(false, Ordering::Relaxed);
        }
        if !self.is_large {
            if self.resize_part(bytes) {
                return true;
            }
            if bytes < BYTES_MAX / 4 || self.budget.has_large.swap(true, Ordering::Relaxed) {
                return false;
            }
            self.is_large = true;
            self.resize_part(0);
        }
        bytes <= LARGE_BYTES_MAX
    }

    fn resize_part(&mut self, bytes: usize) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_connection_at_a_time_can_exceed_the_budget_and_leaves_it_to_the_others() {
        let budget = Budget::default();
        let [mut first, mut second] = [(); 2].map(|()| budget.reservation());
        assert!(first.resize(LARGE_BYTES_MAX));
        assert!(second.resize(BYTES_MAX));
        assert!(!second.resize(2 * BYTES_MAX));
        assert!(!first.resize(LARGE_BYTES_MAX + 1));
        drop(first);
        assert!(second.resize(LARGE_BYTES_MAX));
    }
}
