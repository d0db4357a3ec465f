//! A stream as a command finds it.

use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::database::{Database, Outcome};
use crate::index::By;
use crate::records::head::Head;
use crate::records::state::{encode_item, take_item};
use crate::records::stream::{Entry, Kind, Metadata};
use crate::records::stream_id::Id;
use crate::{Aborted, Arguments, Part, STREAM, Value};

/// An absent key is an empty stream.
pub(super) struct Stream {
    pub(super) head: Head,
    pub(super) exists: bool,
    /// The number of entries when it was opened.
    pub(super) len: usize,
    is_marked: bool,
}

/// Elements or sort keys that consist of a prefix and an id: the entries, or the pending ones of a group or consumer.
pub(super) struct Ids {
    pub(super) by: By,
    pub(super) prefix: Vec<u8>,
}

impl Ids {
    pub(super) fn entries() -> Self {
        Self { by: By::Element, prefix: Kind::Entry.prefix().into() }
    }

    fn key(&self, id: Id) -> Vec<u8> {
        [&self.prefix[..], &id.to_bytes()].concat()
    }
}

impl Stream {
    pub(super) fn open(db: &mut Database<'_>, key: &[u8]) -> Outcome<Self> {
        let head = db.collection(key, STREAM)?;
        let order = db.order(&head, By::Element)?;
        let len = order.with_prefix(&Kind::Entry.prefix()).len();
        Ok(Self { head, exists: order.len() > 0, len, is_marked: false })
    }

    pub(super) fn create_if_absent(&mut self, db: &mut Database<'_>) -> Outcome<()> {
        if !self.exists {
            self.head = db.collection_to_extend(&self.head.key(), STREAM)?;
            self.exists = true;
            self.set_metadata(db, Metadata::default())?;
            db.note_modified(&self.head);
            // The index of a new key needs no scan, but only in this transaction.
            db.order(&self.head, By::Element)?;
        }
        Ok(())
    }

    /// Records the write of an element.
    pub(super) fn mark(&mut self, db: &mut Database<'_>) {
        if !std::mem::replace(&mut self.is_marked, true) {
            self.head.mark_as(STREAM);
            db.store(self.head.record_key.clone(), self.head.draft.clone());
        }
    }

    /// Removes the ids up to `last`, and returns their number. If the command runs in batches, the `last` of its first
    /// batch applies, later writes stay, and the number includes all batches.
    pub(super) fn remove_until(
        &self,
        db: &mut Database<'_>,
        ids: &Ids,
        last: Id,
        args: Arguments<'_>,
    ) -> Result<i64, Aborted> {
        let resumed = args.context.position.as_deref().and_then(|mut position| take_item(&mut position));
        let (last, earlier, kept_after) = resumed.unwrap_or((last, 0_i64, None));
        let removed = db.remove_between(&self.head, ids.by, &ids.prefix, &ids.key(last), kept_after)?;
        let removed = earlier.saturating_add_unsigned(removed);
        if db.transaction.is_incomplete() {
            let kept_after = kept_after.or(db.start_of_removal(&self.head));
            db.transaction.resume_after = Some(encode_item(&(last, removed, kept_after)));
        }
        Ok(removed)
    }

    /// The concurrent items of an element.
    pub(super) fn state<T: DeserializeOwned>(
        &self,
        db: &mut Database<'_>,
        element: &[u8],
    ) -> Result<std::vec::IntoIter<T>, Aborted> {
        let mut items = Vec::new();
        if self.exists {
            let draft = db.element_draft(&self.head, &self.head.elements(STREAM).record_key(element))?;
            items.extend(draft.state_items::<T>());
        }
        Ok(items.into_iter())
    }

    /// As in Redis, a change of state aborts no `WATCH`.
    pub(super) fn set_state(
        &mut self,
        db: &mut Database<'_>,
        element: &[u8],
        item: &impl Serialize,
    ) -> Result<(), Aborted> {
        self.mark(db);
        let item = db.reserved(encode_item(item))?;
        db.put_part(&self.head, STREAM, element, Part::State, item).map(drop)
    }

    /// Its last id is at least that of the last entry.
    pub(super) fn metadata(&self, db: &mut Database<'_>) -> Result<Metadata, Aborted> {
        let top = db.order(&self.head, By::Element)?.last_with_prefix(&Kind::Entry.prefix());
        let last = top.map_or(Id::MIN, |entry| Id::at_end_of(entry));
        let least = Metadata { last, ..Metadata::default() };
        Ok(self.state(db, &Kind::Metadata.prefix())?.fold(least, Metadata::merge))
    }

    pub(super) fn set_metadata(&mut self, db: &mut Database<'_>, metadata: Metadata) -> Result<(), Aborted> {
        self.set_state(db, &Kind::Metadata.prefix(), &metadata)
    }

    pub(super) fn ranks(&self, db: &mut Database<'_>, ids: &Ids) -> Result<Range<usize>, Aborted> {
        Ok(db.order(&self.head, ids.by)?.with_prefix(&ids.prefix))
    }

    pub(super) fn ranks_between(
        &self,
        db: &mut Database<'_>,
        ids: &Ids,
        first: Id,
        last: Id,
    ) -> Result<Range<usize>, Aborted> {
        let order = db.order(&self.head, ids.by)?;
        let start = order.rank(&ids.key(first));
        Ok(start..start.max(order.rank_after(&ids.key(last))))
    }

    pub(super) fn ranks_after(&self, db: &mut Database<'_>, ids: &Ids, after: Id) -> Result<Range<usize>, Aborted> {
        after.next().map_or(Ok(0..0), |first| self.ranks_between(db, ids, first, Id::MAX))
    }

    pub(super) fn id_at(&self, db: &mut Database<'_>, by: By, rank: usize) -> Result<Id, Aborted> {
        Ok(Id::at_end_of(&db.at_rank(&self.head, by, rank)?.unwrap_or_default()))
    }

    /// The least and the greatest id.
    pub(super) fn ends(&self, db: &mut Database<'_>, ids: &Ids) -> Result<Option<(Id, Id)>, Aborted> {
        let ranks = self.ranks(db, ids)?;
        if ranks.is_empty() {
            return Ok(None);
        }
        Ok(Some((self.id_at(db, ids.by, ranks.start)?, self.id_at(db, ids.by, ranks.end - 1)?)))
    }

    /// The rest of each element with a prefix.
    pub(super) fn names(&self, db: &mut Database<'_>, prefix: &[u8]) -> Result<Vec<Bytes>, Aborted> {
        let mut names = Vec::new();
        for rank in db.order(&self.head, By::Element)?.with_prefix(prefix) {
            if let Some(element) = db.at_rank(&self.head, By::Element, rank)? {
                names.push(db.reserved(element)?.slice(prefix.len()..));
            }
        }
        Ok(names)
    }

    pub(super) fn has_entry(&self, db: &mut Database<'_>, id: Id) -> Result<bool, Aborted> {
        Ok(!self.ranks_between(db, &Ids::entries(), id, id)?.is_empty())
    }

    /// An id with its fields, which are nil if the entry was deleted.
    pub(super) fn reply(&self, db: &mut Database<'_>, id: Id) -> Result<Value, Aborted> {
        let fields = match db.element_of(&self.head, &Entry::element(id))? {
            Some(value) => {
                let fields = Entry(&value).fields().into_iter();
                let fields = fields.map(|field| db.reserved(value.slice_ref(field)).map(Value::Bulk));
                Value::Array(fields.collect::<Result<_, _>>()?)
            }
            None => Value::NullArray,
        };
        Ok(Value::Array(vec![id_reply(db, id)?, fields]))
    }

    /// The entries with these ranks.
    pub(super) fn replies(&self, db: &mut Database<'_>, ranks: impl Iterator<Item = usize>) -> Result<Value, Aborted> {
        let replies = ranks.map(|rank| self.id_at(db, By::Element, rank).and_then(|id| self.reply(db, id)));
        Ok(Value::Array(replies.collect::<Result<_, _>>()?))
    }

    pub(super) fn counters(&self, db: &mut Database<'_>) -> Result<Counters, Aborted> {
        let first = self.ends(db, &Ids::entries())?.map(|(first, _)| first);
        let metadata = self.metadata(db)?;
        Ok(Counters { metadata, first, added: metadata.removed.saturating_add(self.len as i64) })
    }
}

/// An id in a reply of any length.
pub(super) fn id_reply(db: &mut Database<'_>, id: Id) -> Result<Value, Aborted> {
    db.reserved(id.to_string().into()).map(Value::Bulk)
}

/// What the `entries-read` of a group is derived from.
pub(super) struct Counters {
    pub(super) metadata: Metadata,
    pub(super) first: Option<Id>,
    pub(super) added: i64,
}

impl Counters {
    /// Whether `XDEL` may have left a gap at or after an id.
    pub(super) fn has_gap_from(&self, id: Id) -> bool {
        self.first.is_some_and(|first| first.max(id) <= self.metadata.deleted_max)
    }

    /// The number of entries that were ever added up to an id. It is known only at the ends of the stream.
    pub(super) fn added_until(&self, id: Id) -> Option<i64> {
        let Metadata { last, removed, .. } = self.metadata;
        if self.added == 0 || id == last || (self.first.is_none() && id < last) {
            return Some(self.added);
        }
        let first = self.first.filter(|first| id <= *first && !self.has_gap_from(id))?;
        Some(removed.saturating_add(i64::from(id == first)))
    }
}
