//! Documents and their open conflicts, as plain JSON.

use std::collections::BTreeMap;

use polyarch_crdt::document::{self, Remnant};
use polyarch_crdt::{Field, Sibling};
use polyarch_model::api::SiblingView;
use polyarch_model::api::documents::{OpenConflict, RecordRead};
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// The additional members of a key in a `doc` keyspace.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct DocumentObject {
    /// The document, which can be any JSON value. Omitted if the key is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Value, required = false)]
    document: Option<Box<RawValue>>,
    /// The values of each field whose conflict no rule merges, by JSON Pointer. Empty if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = BTreeMap<String, Vec<CandidateObject>>, required = false)]
    conflicts: Option<ConflictsObject>,
    /// The parts that are omitted because they are missing a required field. Only a read of single keys has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    remnants: Vec<RemnantObject>,
    /// In the lean form, if a declared number may be stored as a string: pairs of a pattern and its type. The first
    /// pattern that matches a string applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<Vec<String>>, required = false)]
    types: Vec<[String; 2]>,
}

impl From<&RecordRead> for DocumentObject {
    /// Has no members for a record of another kind.
    fn from(read: &RecordRead) -> Self {
        let Some(conflicts) = &read.conflicts else { return Self::default() };
        let document = read.view.siblings.first().map(|shown| plain(&shown.value));
        Self {
            document,
            conflicts: Some(ConflictsObject::of(conflicts)),
            remnants: RemnantObject::all_of(read),
            types: Vec::new(),
        }
    }
}

/// What concurrent edits have left of a deleted document, object or array.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct RemnantObject {
    /// The JSON Pointer of the object or array. It is empty for the document.
    path: String,
    /// The JSON Pointer of a required field that it is missing.
    missing: String,
    /// The remnant, with the latest value of each field.
    value: serde_json::Value,
    /// All values, by JSON Pointer.
    fields: BTreeMap<String, Vec<CandidateObject>>,
}

impl RemnantObject {
    pub(crate) fn all_of(read: &RecordRead) -> Vec<Self> {
        read.remnants.iter().map(Self::from).collect()
    }
}

impl From<&Remnant> for RemnantObject {
    fn from(remnant: &Remnant) -> Self {
        let candidate = |Sibling { dot, hlc, value }: Sibling| CandidateObject::from(&SiblingView { dot, hlc, value });
        let entry = |field: &Field| {
            (field.path().as_str().to_owned(), field.siblings().iter().cloned().map(candidate).collect())
        };
        Self {
            path: remnant.path.as_str().to_owned(),
            missing: remnant.missing.as_str().to_owned(),
            value: remnant.value(),
            fields: remnant.values.fields().iter().map(entry).collect(),
        }
    }
}

/// The values of open conflicts, by JSON Pointer.
#[derive(Debug, Default, Serialize)]
pub struct ConflictsObject(BTreeMap<String, Vec<CandidateObject>>);

impl ConflictsObject {
    pub fn of(conflicts: &[OpenConflict]) -> Self {
        let entry = |conflict: &OpenConflict| {
            (conflict.path.as_str().to_owned(), conflict.siblings.iter().map(CandidateObject::from).collect())
        };
        Self(conflicts.iter().map(entry).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// One of the concurrent values of a field.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct CandidateObject {
    /// Any JSON value.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The member that accepted the write.
    server_id: u32,
    /// The write that stored the value.
    gtid: String,
    /// The write's timestamp: Unix milliseconds, a period and a counter.
    hlc: String,
}

impl From<&SiblingView> for CandidateObject {
    fn from(sibling: &SiblingView) -> Self {
        Self {
            value: plain(&sibling.value),
            server_id: sibling.dot.origin.server_id,
            gtid: sibling.dot.to_string(),
            hlc: sibling.hlc.to_string(),
        }
    }
}

/// Keeps the text as it is. Text that is not JSON becomes a string, as in a document.
pub(super) fn plain(text: &[u8]) -> Box<RawValue> {
    serde_json::from_slice(text).unwrap_or_else(|_| {
        serde_json::value::to_raw_value(&document::read(text)).expect("a JSON value is serializable")
    })
}
