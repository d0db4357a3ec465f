//! The protection of conflicts under the rule `review` from writes of applications.
//!
//! A context lists all values of a field, although the document has only one of them. An application's write therefore
//! replaces only that value, and the conflict stays open. (Rejected: rejecting the write. The application could not
//! write the field until a person has time.)

use std::borrow::Cow;
use std::collections::BTreeSet;

use polyarch_crdt::document::{self, EMPTY_OBJECT, FieldWrite, elements};
use polyarch_crdt::{CausalContext, Dot, Field, FieldPath, Record};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::ContentsError;

/// Restricts the writes of an application, which has `seen` these dots, to the values that its document had.
///
/// # Errors
/// If a write removes such a value, which would end its conflict.
pub(super) fn keep_conflicts_open(
    writes: &mut [FieldWrite],
    record: &Record,
    seen: &CausalContext,
    is_under_review: impl Fn(&FieldPath) -> bool,
) -> Result<(), Refusal> {
    let open = open_fields(record, &is_under_review);
    let seen = if open.is_empty() { Cow::Borrowed(seen) } else { with_shown_values(seen, record)? };
    for FieldWrite { path, supersedes, put } in writes {
        let path = &*path;
        let is_open = open.contains(path);
        // The writer may have read a conflict of which this node has only a part.
        let saw_several = (seen.dots(path).len() > 1 || seen.has_another_shape(path)) && is_under_review(path);
        if !is_open && !saw_several {
            continue;
        }
        let is_replaceable = |dot: &Dot| match record.siblings(path).iter().find(|live| live.dot == *dot) {
            Some(live) if !is_open && (live.value == EMPTY_OBJECT || elements::is_anchor(path.as_str())) => true,
            Some(live) => seen.shown_fields().next().is_none() || seen.has_shown(path, &document::value_of(live)),
            None => !saw_several,
        };
        supersedes.retain(is_replaceable);
        if is_open && put.is_none() && !supersedes.is_empty() {
            return Err(ContentsError::UnderReview { path: path.as_str().to_owned() }.into());
        }
    }
    Ok(())
}

/// The conflicting fields that are under review, and those above or below them.
fn open_fields<'a>(record: &'a Record, is_under_review: &impl Fn(&FieldPath) -> bool) -> BTreeSet<&'a FieldPath> {
    let conflicting: BTreeSet<&FieldPath> = document::conflicting(record).map(Field::path).collect();
    // All shapes of one conflict have the same outermost field.
    let outermost = |path: &FieldPath| {
        let above = path.ancestors().map(FieldPath::from).filter(|above| conflicting.contains(above));
        above.last().unwrap_or_else(|| path.clone())
    };
    let reviewed = conflicting.iter().copied().filter(|path| is_under_review(path));
    let reviewed: BTreeSet<FieldPath> = reviewed.map(outermost).collect();
    conflicting.iter().copied().filter(|path| reviewed.contains(&outermost(path))).collect()
}

/// A writer without a context counts as having read the node's document.
fn with_shown_values<'a>(seen: &'a CausalContext, record: &Record) -> Result<Cow<'a, CausalContext>, Refusal> {
    if seen.shown_fields().next().is_some() {
        return Ok(Cow::Borrowed(seen));
    }
    let shown = document::show(record, |_, siblings| document::latest(siblings));
    Ok(Cow::Owned(seen.clone().with_document(&shown.map(|shown| shown.value).unwrap_or_default())?))
}
