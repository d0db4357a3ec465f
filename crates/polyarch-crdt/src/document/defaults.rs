//! Values that a program has assumed instead of chosen: the defaults of its model, and the 0 from which a sum starts.
//!
//! A default is stored as its JSON text and a space. It yields to a concurrent value without a conflict, because its
//! writer would not have stored it after reading that value.
//!
//! A read drops a default if its field has a value of a higher rank, or has fields below it. From the lowest, the ranks
//! are the default `null`, the default 0, any other default, and a chosen value. The base of a sum yields only to a
//! number.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::{fields_below, sums};
use crate::{Dot, Field, FieldPath, Record, Sibling};

const MARK: &[u8] = b" ";

/// Of concurrent values, only those of the highest rank count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    DefaultNull,
    DefaultZero,
    Default,
    Chosen,
}

fn rank(sibling: &Sibling) -> Rank {
    match sibling.value.strip_suffix(MARK) {
        Some(b"null") => Rank::DefaultNull,
        Some(b"0") => Rank::DefaultZero,
        Some(_) => Rank::Default,
        None => Rank::Chosen,
    }
}

/// The stored form of a default.
pub(super) fn marked(text: &[u8]) -> Bytes {
    debug_assert!(!is_default(text));
    [text, MARK].concat().into()
}

/// Whether a stored value of a document is a default.
pub fn is_default(stored: &[u8]) -> bool {
    stored.ends_with(MARK)
}

/// The JSON text of a stored value of a document.
pub fn unmarked(stored: &[u8]) -> &[u8] {
    stored.strip_suffix(MARK).unwrap_or(stored)
}

/// The record without the defaults that have yielded.
pub(super) fn without_yielded(record: &Record) -> Cow<'_, Record> {
    let mut yielded: BTreeSet<(&str, Dot)> = BTreeSet::new();
    for field in record.fields() {
        for default in field.siblings().iter().filter(|sibling| is_default(&sibling.value)) {
            if field.path().as_str().starts_with('/') && yields(record, field, default) {
                yielded.insert((field.path().as_str(), default.dot));
            }
        }
    }
    if yielded.is_empty() {
        return Cow::Borrowed(record);
    }
    let mut kept = record.clone();
    kept.retain_siblings(|path: &FieldPath, sibling| !yielded.contains(&(path.as_str(), sibling.dot)));
    Cow::Owned(kept)
}

fn yields(record: &Record, field: &Field, default: &Sibling) -> bool {
    let mut higher = field.siblings().iter().filter(|other| rank(other) > rank(default)).peekable();
    if higher.peek().is_none() && fields_below(record, field.path()).next().is_none() {
        return false;
    }
    // The changes of a sum need their base, unless another number takes its place.
    let is_number = |sibling: &Sibling| sums::amount_of(&super::value_of(sibling)).is_some();
    let is_base = is_number(default) && sums::has_totals(record, field.path().as_str());
    !is_base || higher.any(is_number)
}
