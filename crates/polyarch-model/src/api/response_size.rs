//! The sizes of records in responses, and their limits.

use polyarch_crdt::{Field, Hlc, Record};

use crate::api::Refusal;
use crate::api::documents::RecordRead;
use crate::limits::wire;
use crate::model::keyspace::RecordKey;

/// Bytes of records that are read for one page.
pub const PAGE_BYTES: usize = 1 << 20;
/// Maximum size of a response with several records. It leaves room for the record that crosses [`PAGE_BYTES`], which would
/// otherwise be read again for the next page.
pub const RESPONSE_BYTES_MAX: usize = 2 * PAGE_BYTES;
/// Bytes of siblings that fit an ordinary frame, with room for their context.
pub const RECORD_BYTES_MAX: usize = wire::FRAME_BYTES_MAX - (512 << 10);
/// Bytes of one key's siblings that fit a [large frame](wire::LARGE_FRAME_BYTES_MAX). No write makes a key that large, but
/// the siblings from cut-off nodes add up.
const LARGE_RECORD_BYTES_MAX: usize = 512 << 20;
/// The approximate size of a sibling's view without its value.
pub const VIEW_BYTES: usize = size_of::<Hlc>() + 24;

/// The size of a record in a response: its values, and for each field its name in the document and twice in the
/// context, with a hash and dots.
pub fn bytes_of(record: &Record) -> usize {
    let field = |field: &Field| {
        let values: usize = field.siblings().iter().map(|sibling| sibling.value.len()).sum();
        let name = field.path().as_str().len();
        values + if name == 0 { 0 } else { 3 * (name + VIEW_BYTES) + field.siblings().len() * VIEW_BYTES }
    };
    record.fields().iter().map(field).sum()
}

/// The size of a document without open conflicts in a response.
pub fn bytes_of_document(read: &RecordRead) -> usize {
    let context = read.view.context.as_ref().map_or(0, |context| context.as_bytes().len());
    read.view.siblings.iter().fold(context, |bytes, shown| bytes + shown.value.len())
}

/// Rejects a record of this size if it does not fit a large frame.
pub fn check_fits(len: usize) -> Result<(), Refusal> {
    if len > LARGE_RECORD_BYTES_MAX {
        Err(Refusal::RecordTooLong { len: len as u64, max: LARGE_RECORD_BYTES_MAX as u64 })
    } else {
        Ok(())
    }
}

/// The error for a record that blocks a scan. It names the key, so that the client can resolve the siblings.
pub fn too_long(record_key: &RecordKey, len: usize) -> Refusal {
    let key = record_key.key_bytes();
    let len = len as u64;
    let max = LARGE_RECORD_BYTES_MAX as u64;
    Refusal::RecordOfScanTooLong { key, len, max }
}
