//! The rows of `POLYARCH.EXPORT` for a stream, in their order. All items are strings.
//!
//! ```text
//! counters  last-id  entries-added  max-deleted-id
//! entry     id  field value ...
//! group     name  last-delivered-id  entries-read or -1
//! consumer  group  name
//! pending   group  id  consumer  delivery-time  deliveries
//! ```

use bytes::Bytes;

use super::group::Group;
use super::stream::Stream;
use crate::database::{Database, Outcome};
use crate::records::stream::{Delivery, Entry, Kind, Metadata, split_name};
use crate::records::stream_id::Id;
use crate::{Draft, Value};

/// The row of an element, if it has one.
pub(crate) fn row(db: &mut Database<'_>, key: &[u8], element: &[u8], draft: &Draft) -> Outcome<Option<Vec<Value>>> {
    if let Some(id) = Entry::id_of(element) {
        let mut row = vec![word(b"entry"), id.into()];
        row.extend(Entry(&draft.value().unwrap_or_default()).fields().into_iter().map(word));
        return Ok(Some(row));
    }
    if Kind::Metadata.strip(element).is_some() {
        let counters = Stream::open(db, key)?.counters(db)?;
        let Metadata { last, deleted_max, .. } = counters.metadata;
        return Ok(Some(vec![word(b"counters"), last.into(), Value::bulk(counters.added), deleted_max.into()]));
    }
    if let Some(name) = Kind::Group.strip(element) {
        return group_row(db, key, name);
    }
    if let Some((group, name)) = Kind::Consumer.strip(element).and_then(split_name) {
        return Ok(Some(vec![word(b"consumer"), word(group), word(name)]));
    }
    let Some((group, id)) = Kind::Pending.strip(element).and_then(split_name) else { return Ok(None) };
    Ok(draft.state_items::<Delivery>().max().map(|Delivery { consumer, at_ms, count }| {
        let id = Id::at_end_of(id).into();
        vec![word(b"pending"), word(group), id, word(&consumer), Value::bulk(at_ms), Value::bulk(count)]
    }))
}

/// One id stands for the cursors of all origins. It precedes every undelivered entry, so that a copy skips none.
fn group_row(db: &mut Database<'_>, key: &[u8], name: &[u8]) -> Outcome<Option<Vec<Value>>> {
    let mut stream = Stream::open(db, key)?;
    let Some(group) = Group::find(db, &mut stream, name)? else { return Ok(None) };
    let before_late = group.first_undelivered(db)?.and_then(Id::previous).filter(|id| *id < group.progress.last);
    let read = group.progress.read.filter(|_| before_late.is_none()).unwrap_or(-1);
    Ok(Some(vec![word(b"group"), word(name), before_late.unwrap_or(group.progress.last).into(), Value::bulk(read)]))
}

fn word(bytes: &[u8]) -> Value {
    Value::Bulk(Bytes::copy_from_slice(bytes))
}
