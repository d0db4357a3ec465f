//! Operations on one key, for every kind of keyspace.

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::{Directive, FieldEdit, ReadId};
use serde::{Deserialize, Serialize};

use crate::api::{SiblingView, Supersede};
use crate::cluster::catalog::KeyspaceKind;
use crate::codec;

/// A client's change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The operation.
    pub action: Action,
    /// The values to supersede. Set and counter operations always apply to the node's current value.
    pub supersede: Supersede,
}

impl Edit {
    /// Whether the edit can only remove data.
    pub fn only_deletes(&self) -> bool {
        matches!(self.action, Action::Delete | Action::Remove(_))
    }
}

/// An operation on a key. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Puts a value: in a `doc` keyspace a whole document as JSON, in a `set` keyspace one element, in a `counter`
    /// keyspace a number.
    Put(Bytes),
    /// Deletes the key, or resets a counter.
    Delete,
    /// Applies a JSON merge patch to a document (RFC 7396).
    Patch(Bytes),
    /// Changes fields of a document, and no others. In an `lww` or `mv` keyspace, the only field is the value, whose
    /// path is empty. Unlike a put, it keeps the key's deadline, and with a context it is rejected if the key is gone.
    SetFields(#[serde(deserialize_with = "codec::changes")] Vec<FieldEdit>),
    /// Adds elements to a set.
    Add(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    /// Removes elements from a set.
    Remove(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    /// Adds to a counter; a negative number decrements it.
    Increment(i64),
}

impl Action {
    /// What field edits state about their write.
    pub fn directives(&self) -> impl Iterator<Item = Directive<'_>> {
        let edits = if let Self::SetFields(edits) = self { &edits[..] } else { &[] };
        edits.iter().filter_map(Directive::of)
    }

    /// The stored read that the action saves.
    pub fn read_id(&self) -> Option<ReadId> {
        self.directives().find_map(|directive| if let Directive::Read(id) = directive { Some(id) } else { None })
    }

    /// Whether the action converts a document to its declared forms.
    pub fn is_conversion(&self) -> bool {
        self.directives().any(|directive| matches!(directive, Directive::Convert { .. }))
    }

    /// The action's name in error messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Put(_) => "a put",
            Self::Delete => "a delete",
            Self::Patch(_) => "a patch",
            Self::SetFields(_) => "a field edit",
            Self::Add(_) | Self::Remove(_) => "a set update",
            Self::Increment(_) => "an increment",
        }
    }

    /// A lower bound on the number of changes, known before any read.
    pub fn changes(&self) -> usize {
        match self {
            Self::Add(elements) | Self::Remove(elements) => elements.len(),
            Self::SetFields(edits) => edits.len() - self.directives().count(),
            Self::Put(_) | Self::Delete | Self::Patch(_) | Self::Increment(_) => 1,
        }
    }

    /// The size of the action's largest value, in bytes.
    pub fn value_bytes(&self) -> usize {
        match self {
            Self::Put(value) | Self::Patch(value) => value.len(),
            Self::SetFields(edits) => {
                edits.iter().filter_map(|edit| edit.put.as_ref()).map(Bytes::len).max().unwrap_or(0)
            }
            Self::Add(_) | Self::Remove(_) | Self::Delete | Self::Increment(_) => 0,
        }
    }
}

/// An explanation of the value that a read of a key returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The keyspace's kind.
    pub kind: KeyspaceKind,
    /// The fields, in order. A value that is not a document has one field with an empty path.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub fields: Vec<ExplainedField>,
    /// The session token that covers this response.
    pub token: Bytes,
}

/// The [rule](ExplainedField::rule) of the additional explanation of a sum. Its siblings are what each process has added
/// since the last overwrite, and its outcome is their sum. The field's own values include that sum.
pub const CHANGES_RULE: &str = "@sum";

/// An explanation of the value that a read of a field returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedField {
    /// The field, a JSON Pointer.
    pub path: FieldPath,
    /// All live values, ordered by dot. If there are several, they were written concurrently.
    pub siblings: Vec<SiblingView>,
    /// The result of merging the siblings.
    pub outcome: FieldOutcome,
    /// The merge rule that matches this field, if any.
    pub rule: Option<String>,
}

/// The result of merging a field's siblings. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldOutcome {
    /// There is one sibling, or all siblings are equal.
    Agreed(Bytes),
    /// The merge rule produced this value.
    Merged(Bytes),
    /// All siblings are kept, and reads return this value, the latest.
    Kept(Bytes),
    /// The field is hidden by a later write to a field above or below it.
    Hidden,
    /// The merge rule is not applied, for the given reason. All siblings are kept, and reads return this value, the
    /// latest.
    NotMerged(Bytes, String),
}
