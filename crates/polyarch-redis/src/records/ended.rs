//! The end of a lifetime, as the write that has begun the next one stores it.
//!
//! A slower clock has not reached that deadline, and would mix the values of both lifetimes. For it, the values that the
//! writer had are hidden, unless a renewal has replaced or extended the deadline.

use std::collections::BTreeMap;

use polyarch_crdt::{Dot, Hlc};
use serde::{Deserialize, Serialize};

use crate::records::draft::Draft;
use crate::records::horizon::{Bound, Horizon, Undated};
use crate::records::part::Part;

/// The last timestamp of each server.
pub(crate) type LastWrites = BTreeMap<u32, Hlc>;

/// Adds the values of a record that a horizon hides.
pub(crate) fn note_hidden(writers: &mut LastWrites, draft: &Draft, horizon: &Horizon) {
    for value in draft.hidden().chain(draft.written().filter(|value| horizon.covers(value))) {
        let last = writers.entry(value.dot.origin.server_id).or_default();
        *last = value.hlc.max(*last);
    }
}

/// A value of [`Part::Ended`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ended {
    /// The value of [`Part::Ttl`] that had passed.
    pub(crate) deadline: Dot,
    /// The last timestamp of each writer.
    writers: Vec<(u32, Hlc)>,
}

impl Ended {
    /// Stores the end of what a horizon hides, for a write with this timestamp. `writers` are those of the elements.
    pub(crate) fn store(draft: &mut Draft, deadline: Dot, horizon: &Horizon, timestamp: Hlc, mut writers: LastWrites) {
        note_hidden(&mut writers, draft, horizon);
        writers.retain(|server_id, last| *server_id != draft.own.origin.server_id || *last < timestamp);
        draft.remove_if(Part::Ended, |_| true);
        draft.put_encoded(Part::Ended, &Self { deadline, writers: writers.into_iter().collect() });
    }

    /// Removes those whose deadline is no longer stored.
    pub(crate) fn remove_unused(draft: &mut Draft) {
        let is_used = |ended: &Self| draft.get(Part::Ttl).iter().any(|stored| stored.dot == ended.deadline);
        if !draft.decoded(Part::Ended).any(|(_, ended)| is_used(&ended)) {
            draft.remove_if(Part::Ended, |_| true);
        }
    }

    /// A horizon that hides the values of the lifetime too. `own` is the horizon of its deadline.
    pub(crate) fn widen(&self, horizon: Option<Horizon>, own: &Horizon) -> Horizon {
        let bound = |&(server_id, last)| Bound {
            before_ms: 0,
            server_id: Some(server_id),
            last,
            after: None,
            undated: Undated::None,
        };
        horizon.unwrap_or_default().widened(own, self.writers.iter().map(bound))
    }
}
