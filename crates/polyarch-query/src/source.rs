//! The engine's access to records.

use std::ops::Bound;
use std::sync::Arc;

use polyarch_crdt::document::Declarations;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_model::api::Refusal;
use polyarch_model::api::documents::RecordRead;
use polyarch_model::scan::ScanBudget;
use polyarch_model::stored::{StoredPage, StoredRecord};
use serde_json::Value;

/// The records of one document keyspace. They can change between two calls, and the declarations cannot.
///
/// A method fails if the records cannot be read.
pub trait Source: Sync {
    /// The keyspace's forms, types and required fields.
    fn declarations(&self) -> &Declarations;

    /// The record of a key, which is empty if the key is absent.
    fn get(&self, key: &[u8]) -> Result<StoredRecord, Refusal>;

    /// The first records with a prefix, from `start` on.
    fn scan(&self, prefix: &[u8], start: Bound<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal>;

    /// The last records with a prefix whose keys are less than `before`, in descending order.
    fn scan_back(&self, prefix: &[u8], before: Option<&[u8]>, budget: ScanBudget) -> Result<StoredPage, Refusal>;

    /// Decodes a record that this source has returned.
    fn decode(&self, key: &[u8], stored: &StoredRecord) -> Result<Arc<Record>, Refusal>;

    /// The value that a read returns for the siblings of a field.
    fn merge(&self, path: &FieldPath, siblings: &[Sibling]) -> Value;

    /// Renders a record that has no expired values. The result has a context only if `expiry_dots` are given.
    fn render(&self, key: &[u8], visible: &Record, expiry_dots: Option<&[Dot]>) -> RecordRead;

    /// Renders a small record without decoding it, if that is possible.
    fn render_in_place(&self, _key: &[u8], _stored: &StoredRecord, _has_context: bool) -> Option<RecordRead> {
        None
    }
}
