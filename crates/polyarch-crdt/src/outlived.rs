//! The markers by which a write names the values that had expired when their field was written again.
//!
//! Such a value stays in its record for a renewal that may still arrive. Until then it is no sibling of the later values, so
//! the conflict ledger and watches must ignore it. They follow from the write sets alone, and have no clock. A marker is a
//! delete of a nonexistent field, `^` and the path, that lists the dots.
//!
//! Nodes write markers from upgrade level 9. The marker `^ttl` names the passed deadlines that the sweeper removes from
//! a live Redis key.

use crate::document::{FIELD_BYTES_MAX, FieldWrite};
use crate::{Dot, FieldPath};

const PREFIX: &str = "^";

/// The marker of some values of a field. `None` if there are none, or if the path leaves no room for the prefix.
pub fn marker(path: &str, dots: Vec<Dot>) -> Option<FieldWrite> {
    let is_possible = !dots.is_empty() && path.len() < FIELD_BYTES_MAX;
    is_possible.then(|| FieldWrite { path: FieldPath::from(&*[PREFIX, path].concat()), supersedes: dots, put: None })
}

/// The path of the values that a marker names. `None` for any other field.
pub fn marked_path(field: &FieldPath) -> Option<&str> {
    field.as_str().strip_prefix(PREFIX)
}
