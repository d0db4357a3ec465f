//! The commands that restore the items of a stream.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_client::redis::Invocation;

use super::Key;
use super::calls::text;
use crate::json::redis::Element;
use crate::json::redis_stream::{Counters, Id, StreamItem};
use crate::text::quoted;

/// A group that exists only within the transaction that creates a stream.
const TEMPORARY_GROUP: &str = "polyarch-import";

/// Checks that the items of a file can be written in their order.
#[derive(Default)]
pub(super) struct OrderCheck {
    last_id: Id,
    groups: BTreeSet<Bytes>,
}

impl OrderCheck {
    pub(super) fn check(&mut self, item: &Element) -> Result<(), String> {
        match StreamItem::unpack(item) {
            StreamItem::Entry { id, .. } if !self.groups.is_empty() => {
                Err(format!("entry {id} must precede the groups"))
            }
            StreamItem::Entry { id, .. } if id <= self.last_id => {
                Err(format!("the ids of a stream must ascend, but {id} follows {}", self.last_id))
            }
            StreamItem::Entry { id, .. } => {
                self.last_id = id;
                Ok(())
            }
            StreamItem::Group { name, .. } if !self.groups.insert(name.0.clone()) => {
                Err(format!("the stream has two groups {}", quoted(&name.0)))
            }
            StreamItem::Consumer { group, .. } | StreamItem::Pending { group, .. }
                if !self.groups.contains(&group.0) =>
            {
                Err(format!("group {} must precede its consumers and pending entries", quoted(&group.0)))
            }
            _ => Ok(()),
        }
    }
}

/// Counters that are valid for all items so far. Those of a stream that grew while it was read are too low.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) counters: Counters,
    entries: u64,
}

impl Totals {
    pub(super) fn add(&mut self, item: &StreamItem) {
        match item {
            StreamItem::Counters(counters) => self.raise(*counters),
            StreamItem::Entry { id, .. } => {
                self.entries += 1;
                self.raise(Counters { last_id: *id, entries_added: self.entries, ..Counters::default() });
            }
            _ => {}
        }
    }

    pub(super) fn raise(&mut self, other: Counters) {
        let Counters { last_id, entries_added, max_deleted_id } = &mut self.counters;
        *max_deleted_id = other.max_deleted_id.max(*max_deleted_id);
        *last_id = other.last_id.max(*last_id).max(*max_deleted_id);
        *entries_added = other.entries_added.max(*entries_added);
    }
}

/// Creates a stream without entries.
pub(super) fn create(key: &Key) -> [Invocation; 2] {
    [
        key.command("xgroup create", [TEMPORARY_GROUP, "0", "mkstream"].map(Bytes::from)),
        key.command("xgroup destroy", [TEMPORARY_GROUP.into()]),
    ]
}

pub(super) fn command(key: &Key, item: StreamItem) -> Invocation {
    let integer = |number: u64| text(number.min(i64::MAX as u64));
    match item {
        StreamItem::Counters(Counters { last_id, entries_added, max_deleted_id }) => key.command(
            "xsetid",
            [text(last_id), "entriesadded".into(), integer(entries_added), "maxdeletedid".into(), text(max_deleted_id)],
        ),
        StreamItem::Entry { id, fields } => key
            .command("xadd", ["nomkstream".into(), text(id)].into_iter().chain(fields.into_iter().map(|word| word.0))),
        StreamItem::Group { name, last_delivered_id, entries_read } => {
            let read = entries_read.map_or(text(-1), integer);
            key.command("xgroup create", [name.0, text(last_delivered_id), "entriesread".into(), read])
        }
        StreamItem::Consumer { group, name } => key.command("xgroup createconsumer", [group.0, name.0]),
        StreamItem::Pending { group, id, consumer, delivered_ms, deliveries } => {
            let mut arguments = vec![group.0, consumer.0, text(0), text(id), "force".into(), "justid".into()];
            arguments.extend(["time".into(), integer(delivered_ms), "retrycount".into(), integer(deliveries)]);
            key.command("xclaim", arguments)
        }
    }
}
