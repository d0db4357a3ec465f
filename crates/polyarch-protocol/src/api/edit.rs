//! Operations on one key, for every kind of keyspace.

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_crdt::document::FieldEdit;
use serde::{Deserialize, Serialize};

use crate::api::{Request, SiblingView, Supersede, WriteChange, WriteRequest};
use crate::cluster::catalog::KeyspaceKind;
use crate::codec;

/// Changes that become visible together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditRequest {
    /// No two of them change the same field.
    #[serde(deserialize_with = "codec::changes")]
    pub edits: Vec<Edit>,
}

/// A client's change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// What to do.
    pub action: Action,
    /// What it replaces. Elements of sets and counters always go by what the node holds.
    pub supersede: Supersede,
}

/// What is done to a key. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Puts a value: in a `doc` keyspace a whole document as JSON, in a `set` keyspace one element, in a `counter`
    /// keyspace a number.
    Put(Bytes),
    /// Deletes the key; of a counter, sets it to nothing.
    Delete,
    /// Applies a JSON merge patch to a document (RFC 7396).
    Patch(Bytes),
    /// Changes fields of a document, and no others.
    SetFields(#[serde(deserialize_with = "codec::changes")] Vec<FieldEdit>),
    /// Adds elements to a set.
    Add(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    /// Removes elements from a set.
    Remove(#[serde(deserialize_with = "codec::changes")] Vec<Bytes>),
    /// Adds to a counter; a negative number takes away.
    Increment(i64),
}

impl Action {
    /// What it is called when it is refused.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Put(_) => "a put",
            Self::Delete => "a delete",
            Self::Patch(_) => "a patch",
            Self::SetFields(_) => "a change of fields",
            Self::Add(_) | Self::Remove(_) => "a change of elements",
            Self::Increment(_) => "an increment",
        }
    }

    /// How many changes it is at least, known before anything is read.
    pub(crate) fn changes(&self) -> usize {
        match self {
            Self::Add(elements) | Self::Remove(elements) => elements.len(),
            Self::SetFields(edits) => edits.len(),
            Self::Put(_) | Self::Delete | Self::Patch(_) | Self::Increment(_) => 1,
        }
    }

    /// The bytes of the longest value that it brings.
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Put(value) | Self::Patch(value) => value.len(),
            Self::SetFields(edits) => {
                edits.iter().filter_map(|edit| edit.put.as_ref()).map(Bytes::len).max().unwrap_or(0)
            }
            Self::Add(_) | Self::Remove(_) | Self::Delete | Self::Increment(_) => 0,
        }
    }
}

impl From<WriteChange> for Edit {
    fn from(WriteChange { keyspace, key, put, supersede }: WriteChange) -> Self {
        Self { keyspace, key, action: put.map_or(Action::Delete, Action::Put), supersede }
    }
}

impl From<WriteRequest> for EditRequest {
    fn from(WriteRequest { changes }: WriteRequest) -> Self {
        Self { edits: changes.into_iter().map(Edit::from).collect() }
    }
}

impl From<EditRequest> for Request {
    /// As nodes of every version understand it, if it can be said so.
    fn from(EditRequest { edits }: EditRequest) -> Self {
        if !edits.iter().all(|edit| matches!(edit.action, Action::Put(_) | Action::Delete)) {
            return Self::Edit(EditRequest { edits });
        }
        let change = |Edit { keyspace, key, action, supersede }| {
            let put = if let Action::Put(value) = action { Some(value) } else { None };
            WriteChange { keyspace, key, put, supersede }
        };
        Self::Write(WriteRequest { changes: edits.into_iter().map(change).collect() })
    }
}

/// Why a key shows what it shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// What its keyspace shows of concurrent writes.
    pub kind: KeyspaceKind,
    /// Its fields, in order; of a value that is no document the one without a name.
    pub fields: Vec<ExplainedField>,
    /// A session that saw this passes it on.
    pub token: Bytes,
}

/// Why a field shows what it shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExplainedField {
    /// The field, a JSON Pointer.
    pub path: FieldPath,
    /// All live values, in order of their dots: more than one were written concurrently.
    pub siblings: Vec<SiblingView>,
    /// What became of them.
    pub outcome: FieldOutcome,
    /// The rule that is for this field, if any.
    pub rule: Option<String>,
}

/// What became of a field's siblings. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldOutcome {
    /// There is one, or all are the same.
    Agreed(Bytes),
    /// The rule made this of them.
    Merged(Bytes),
    /// All stay; the latest is shown, this one.
    Kept(Bytes),
    /// Another shape of the document hides the field: something above or below it was written later.
    Hidden,
    /// The rule is not applied, for this reason. All stay; the latest is shown, this one.
    NotMerged(Bytes, String),
}
