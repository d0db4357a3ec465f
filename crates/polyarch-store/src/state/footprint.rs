//! An estimate of the memory that a decoded record uses.

use polyarch_crdt::Record;
use polyarch_model::model::keyspace::RecordKey;

/// About how many bytes of memory a decoded record takes with its key.
pub(crate) fn footprint(key: &RecordKey, record: &Record) -> usize {
    key.as_bytes().len() + record_footprint(record)
}

/// About how many bytes of memory a decoded record takes without its key.
pub(crate) fn record_footprint(record: &Record) -> usize {
    const RECORD: usize = 96;
    const FIELD: usize = 64;
    const SIBLING: usize = 64;
    const DOT: usize = 16;
    let fields = record.fields().iter().map(|field| {
        let values: usize = field.siblings().iter().map(|sibling| SIBLING + sibling.value.len()).sum();
        FIELD + field.path().as_str().len() + values + DOT * field.absorb().len()
    });
    RECORD + fields.sum::<usize>()
}
