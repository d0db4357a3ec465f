//! The memory that waiting requests may use on one node.
//!
//! A request outlives its connection, so the limits of a connection do not bound it.
//!
//! Waiting requests use at most 256 MiB. Further requests that would have to wait get `Busy`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use polyarch_crdt::document::FieldEdit;
use polyarch_model::api::conflict::{ReviewAction, ReviewRequest};
use polyarch_model::api::edit::Edit;

use crate::api::forward::{Submission, Work};

const BYTES_MAX: usize = 256 << 20;
/// The most that a large request counts for, so that it can wait too and leaves space for others.
const COUNTED_BYTES_MAX: usize = BYTES_MAX / 4;
/// What a request uses in addition to its contents, including its stream.
const REQUEST_BYTES: usize = 1 << 10;
/// What each origin of a session token uses.
const ORIGIN_BYTES: usize = 32;

/// The bytes of all reservations.
#[derive(Debug, Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

/// The bytes of one request, which return to the budget when it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    used: Arc<AtomicUsize>,
    bytes: usize,
}

impl Budget {
    pub(super) fn is_unused(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    /// `None` if the request does not fit.
    pub(super) fn reserve(&self, submission: &Submission) -> Option<Reservation> {
        let bytes = bytes_of(submission)?.min(COUNTED_BYTES_MAX);
        (self.0.load(Ordering::Relaxed) + bytes <= BYTES_MAX).then(|| {
            self.0.fetch_add(bytes, Ordering::Relaxed);
            Reservation { used: self.0.clone(), bytes }
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// An estimate. Many small edits use far more memory than their encoding.
fn bytes_of(Submission { work, seen, .. }: &Submission) -> Option<usize> {
    let (keys, changes) = match work {
        Work::Commit(commit) => (commit.keys().count(), commit.edits.iter().map(|edit| edit.action.changes()).sum()),
        Work::Review(ReviewRequest { action: ReviewAction::Resolve { action, .. }, .. }) => (1, action.changes()),
        Work::Commands(request) => (request.invocations().len(), request.keys().count()),
        Work::Batch(batch) => (batch.requests.iter().map(|(request, _)| request.invocations().len()).sum(), 0),
        _ => (0, 0),
    };
    let encoded: usize = postcard::serialized_size(work).ok()?;
    let token = seen.as_ref().map_or(0, |seen| seen.len_beyond_base() * ORIGIN_BYTES);
    Some(REQUEST_BYTES + encoded + token + keys * size_of::<Edit>() + changes * size_of::<FieldEdit>())
}
