//! The writes of the sweeper, as clients see them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use polyarch_crdt::register::SWEPT_FIELD;

use crate::model::write_set::Change;

/// The changes without the sweep of markers, and of the values that no read has returned since a delete. Of a record that
/// has those, only the delete of its expired values remains.
pub(crate) fn without_swept(changes: &[Change]) -> Cow<'_, [Change]> {
    let lists = changes.iter().filter(|change| change.field.as_str() == SWEPT_FIELD);
    let swept: BTreeMap<_, _> = lists.map(|list| ((list.keyspace, &list.key), &list.supersedes)).collect();
    if swept.is_empty() {
        return Cow::Borrowed(changes);
    }
    let remaining = changes.iter().filter_map(|change| {
        let mut rest = change.clone();
        let Some(dots) = swept.get(&(change.keyspace, &change.key)) else { return Some(rest) };
        rest.supersedes.retain(|dot| !dots.contains(dot));
        (rest.field.is_of_the_application() && !rest.supersedes.is_empty()).then_some(rest)
    });
    Cow::Owned(remaining.collect())
}
