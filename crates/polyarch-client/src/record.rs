use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{Dot, SealedContext};
use polyarch_model::api::documents::{DeleteView, OpenConflict, RecordRead};
use polyarch_model::api::{RecordView, SiblingView, Supersede};

/// The current values of a key. A record has at least one value.
///
/// | keyspace kind | values |
/// |---|---|
/// | `lww` | the value with the latest timestamp |
/// | `mv` | all concurrently written values (siblings); see also [`Record::deletes`] |
/// | `doc` | the merged document, as JSON; see also [`Record::conflicts`] |
/// | `set` | one for each element |
/// | `counter` | the total, in decimal |
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    view: RecordView,
    conflicts: Vec<OpenConflict>,
    deletes: Vec<DeleteView>,
    early_deadlines: Vec<(Dot, u64)>,
}

/// A single value was requested from a record that has several. [`Record::values`] returns them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the key has {count} different values, but one was expected; read all of them with `Record::values`")]
#[non_exhaustive]
pub struct MultipleValues {
    /// The number of different values, at least 2.
    pub count: usize,
}

impl Record {
    /// Returns `None` if the view has no value.
    pub(crate) fn of(RecordRead { view, conflicts, deletes, early_deadlines, .. }: RecordRead) -> Option<Self> {
        let conflicts = conflicts.unwrap_or_default();
        (!view.siblings.is_empty()).then_some(Self { view, conflicts, deletes, early_deadlines })
    }

    /// All values with their GTIDs and HLC timestamps, in GTID order.
    pub fn siblings(&self) -> &[SiblingView] {
        &self.view.siblings
    }

    /// All values, in the order of [`Record::siblings`].
    pub fn values(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.view.siblings.iter().map(|sibling| &sibling.value)
    }

    /// The record's only value. Equal siblings count as one value.
    ///
    /// # Errors
    /// [`MultipleValues`] for a conflict in an `mv` keyspace, and for a set with several elements. Records of the other
    /// kinds always have one value.
    pub fn single_value(&self) -> Result<&Bytes, MultipleValues> {
        let mut values = self.values();
        let single = values.next().filter(|first| values.all(|value| value == *first));
        single.ok_or_else(|| MultipleValues { count: self.values().collect::<BTreeSet<_>>().len() })
    }

    /// Whether the record has different values. Equal siblings are not a conflict. Also true for a set with several
    /// elements. A document is one value, whatever its [`conflicts`](Record::conflicts).
    pub fn is_conflict(&self) -> bool {
        self.single_value().is_err()
    }

    /// The fields of a document whose concurrent values no rule merges, in order. The document has the latest value of
    /// each. [`Client::resolve`](crate::Client::resolve) resolves them.
    ///
    /// Empty for the other kinds.
    pub fn conflicts(&self) -> &[OpenConflict] {
        &self.conflicts
    }

    /// The deletes of an `mv` key that are concurrent with its values, in GTID order: one site has deleted the key while
    /// another has written it. A write with [`shown`](Self::shown) resolves them.
    ///
    /// Empty for the other kinds. [`is_conflict`](Self::is_conflict) compares only the values.
    pub fn deletes(&self) -> &[DeleteView] {
        &self.deletes
    }

    /// The deadline of a value of an `mv` key in Unix milliseconds, if it expires before the key does.
    pub fn early_deadline_ms(&self, sibling: &SiblingView) -> Option<u64> {
        self.early_deadlines.iter().find(|(dot, _)| *dot == sibling.dot).map(|(_, deadline_ms)| *deadline_ms)
    }

    /// The opaque context of this read, for the next write of the key.
    ///
    /// `None` for sets and counters, and on a node that has not yet received the cluster key.
    pub fn context(&self) -> Option<&SealedContext> {
        self.view.context.as_ref()
    }

    /// Selects exactly these siblings for replacement by [`Client::put_with`](crate::Client::put_with) or
    /// [`Client::delete_with`](crate::Client::delete_with).
    ///
    /// Without a context, the result selects nothing: the write adds a sibling, and no value is lost.
    pub fn shown(&self) -> Supersede {
        self.view.context.clone().map_or(Supersede::Nothing, Supersede::Shown)
    }
}
