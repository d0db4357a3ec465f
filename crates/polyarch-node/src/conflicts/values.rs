//! The search for the values that an entry of the ledger only names.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc, Sibling, document};
use polyarch_model::api::Refusal;
use polyarch_model::api::conflict::{ConflictValue, ConflictView};
use polyarch_model::ledger::{LedgerScope, Settled};
use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};
use polyarch_model::model::write_set::{Change, WriteSet};
use polyarch_model::storage::LogSource;
use polyarch_redis as redis;
use polyarch_store::state::ScanRange;

use super::collected::{RESPONSE_BYTES, len};
use super::entries::{PAGE_RECORDS, entries, is_of_a_document, settled_state, value};
use super::places::{Place, logical_value};
use crate::reads::Reads;

/// The number of values that one request looks up in further entries of their keys. The client requests the rest
/// singly.
const LOOKUPS_MAX: usize = 256;
/// The size of one read from the log.
const LOG_BYTES: usize = 1 << 20;

pub(super) fn value_at(reads: &Reads, place: &Place, dot: Dot) -> Result<Option<(Hlc, Bytes)>, Refusal> {
    let record = reads.view.records.get(&place.key)?;
    let record = record.contenders(reads.view.time_for(&record));
    let record = redis::as_listed(&record);
    let (record, _) = document::sums::folded(&record);
    let live =
        record.siblings(&place.field).iter().find(|sibling| sibling.dot == dot).map(|live| value(&place.key, live));
    let found = match live {
        None => value_in_ledger(reads, place, dot, usize::MAX)?,
        live => live,
    };
    // The log also has values that were overwritten without a conflict, which clients must not read.
    Ok(found.and_then(|found| found.known.or_else(|| value_in_log(&reads.log, place, dot))))
}

/// Looks up some of the values that entries only name. Most are in nearby entries, which the request has `passed`.
/// The log is not searched, because each value could cost the read of a segment.
pub(super) fn complete(reads: &Reads, conflicts: &mut [ConflictView], passed: &[Settled]) -> Result<(), Refusal> {
    let nearby = LazyCell::new(|| known_values(passed));
    let mut lookups = 0;
    let mut bytes = 0;
    for conflict in conflicts.iter_mut().filter(|conflict| conflict.lacks_values()) {
        let mut is_document = false;
        for place in places(reads, &conflict.keyspace, &conflict.key, &conflict.field)? {
            is_document = is_of_a_document(&reads.view.published().catalog, &place.key);
            for value in conflict.values.iter_mut().filter(|value| value.known.is_none()) {
                if bytes >= RESPONSE_BYTES {
                    return Ok(());
                }
                if let Some(found) = nearby.get(&(&place.key, &place.field, value.dot)) {
                    value.known = Some(logical_value(&place.key, (found.hlc, found.value.clone())));
                } else if lookups < LOOKUPS_MAX {
                    value.known =
                        value_in_ledger(reads, &place, value.dot, PAGE_RECORDS)?.and_then(|found| found.known);
                    lookups += 1;
                }
                bytes += len(value);
            }
        }
        conflict.state = settled_state(conflict, is_document);
    }
    Ok(())
}

/// Finds a value in the resolved conflicts of its key, newest first. One entry may contain a value that another
/// only names, and the entry under the value's own GTID always does. Returns `None` if none of `entries_max`
/// entries names it.
fn value_in_ledger(
    reads: &Reads,
    place: &Place,
    dot: Dot,
    entries_max: usize,
) -> Result<Option<ConflictValue>, Refusal> {
    let range = ScanRange::prefix(KeyspaceId::SETTLED, &LedgerScope::Key(place.key.clone()).settled_prefix());
    let mut found = None;
    for entry in entries(&reads.view.records, range).take(entries_max) {
        let (_, entry) = entry?;
        let named = entry.siblings(&place.field).iter().find(|sibling| sibling.dot == dot);
        found = named.map(|named| value(&place.key, named)).or(found);
        if named.is_some_and(Settled::knows) {
            break;
        }
    }
    Ok(found)
}

pub(super) fn places(reads: &Reads, keyspace: &str, key: &[u8], field: &FieldPath) -> Result<Vec<Place>, Refusal> {
    Ok(Place::all_of(reads.view.resolve(keyspace)?.keyspace, key, field))
}

fn known_values(entries: &[Settled]) -> BTreeMap<(&RecordKey, &FieldPath, Dot), &Sibling> {
    let mut known = BTreeMap::new();
    for Settled { key, values, .. } in entries {
        for field in values.fields() {
            let values = field.siblings().iter().filter(|value| Settled::knows(value));
            known.extend(values.map(|value| ((key, field.path(), value.dot), value)));
        }
    }
    known
}

fn value_in_log(log: &impl LogSource, place: &Place, dot: Dot) -> Option<(Hlc, Bytes)> {
    let mut position = log.last_mark(&|heads| heads.applied().seq(dot.origin) < dot.seq)?.position;
    loop {
        let batch = log.read(position, LOG_BYTES).ok().filter(|batch| !batch.write_sets.is_empty())?;
        for bytes in &batch.write_sets {
            let next = WriteSet::peek_dot(bytes).ok()?;
            if next == dot {
                let write_set = WriteSet::decode(bytes).ok()?;
                let is_it = |change: &&Change| change.record_key() == place.key && change.field == place.field;
                let value = write_set.changes.iter().find(is_it)?.effect.value()?;
                return Some(logical_value(&place.key, (write_set.hlc, value.clone())));
            }
            if next.origin == dot.origin && next.seq > dot.seq {
                return None;
            }
        }
        // A snapshot brought it, so the rest of the log, however long, does not have it.
        if batch.joined.is_some_and(|heads| heads.applied().includes(dot)) {
            return None;
        }
        position = batch.next;
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::fixtures::Log;

    #[test]
    fn a_value_is_read_from_the_log_unless_a_snapshot_brought_it() {
        let one = Origin::new(1, 7);
        let other = Origin::new(2, 7);
        let mut log = Log::default();
        log.mark();
        let first = log.append(one);
        log.join(other);
        let mut last = first;
        for _ in 0..100 {
            last = log.append(one);
        }
        let place = |key| Place { key, field: FieldPath::opaque() };
        let found = |key, dot| value_in_log(&log, &place(key), dot).map(|(_, value)| value);
        for dot in [first, last] {
            assert_eq!(found(Log::key(), dot), Some(dot.to_string().into()));
            assert_eq!(found(RecordKey::new(Log::key().keyspace(), b"other"), dot), None);
        }
        log.reads.set(0);
        assert_eq!(found(Log::key(), Dot::new(other, 1)), None);
        assert_eq!(log.reads.get(), 1, "not all that came since");
    }
}
