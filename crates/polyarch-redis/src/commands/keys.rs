//! Commands on keys of any type: deletes, deadlines, renames and listings.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;
use polyarch_crdt::expiry::NEVER;

use crate::database::{Database, Failure, Outcome, PAGE_RECORDS, Source};
use crate::records::draft::CHANGE_BYTES;
use crate::records::head::Head;
use crate::{CommandError, ExpireIf, Expiry, KeyFilter, Page, Place, Reply, glob};

/// A page of a scan ends after this many entries or bytes, whatever its count.
const PAGE_ENTRIES_MAX: u32 = 10_000;
const PAGE_BYTES: usize = 1 << 20;

impl<S: Source> Database<'_, S> {
    pub(crate) fn delete_keys(&mut self, keys: &[Bytes]) -> Outcome<Reply, S> {
        let mut deleted = 0;
        for key in keys {
            let head = self.head(key)?;
            deleted += i64::from(head.of.is_some());
            self.delete(head)?;
        }
        Ok(Reply::Integer(deleted))
    }

    /// Also deletes a key that has expired here, because another node may have extended it.
    pub(crate) fn delete(&mut self, mut head: Head) -> Result<(), S::Error> {
        if head.of.is_some() {
            self.note_modified(&head);
        }
        self.delete_elements(&head, 1)?;
        head.delete();
        self.store(head.record_key, head.draft);
        Ok(())
    }

    pub(crate) fn flush(&mut self, after: &mut Option<Bytes>) -> Outcome<Reply, S> {
        self.scan(&Place::head(b""), after.as_deref().map(Place::head), PAGE_RECORDS, |this, record_key, draft| {
            let mut head = this.interpret(record_key, draft)?;
            if head.of.is_some() {
                this.note_modified(&head);
            }
            this.delete_elements(&head, 0)?;
            head.delete();
            let key = head.key();
            // A head with only marks needs no delete, but a batch must not read any number of them.
            let read_bytes = if head.draft.writes().next().is_none() { CHANGE_BYTES + key.len() } else { 0 };
            let flow = this.store_separable(head.record_key, head.draft);
            this.transaction.delete_bytes = this.transaction.delete_bytes.saturating_sub(read_bytes);
            Ok(flow.map_continue(|()| *after = Some(key)))
        })?;
        Ok(Reply::Done)
    }

    pub(crate) fn count_existing<'k>(&mut self, keys: impl Iterator<Item = &'k Bytes>) -> Result<usize, S::Error> {
        keys.map(|key| Ok(usize::from(self.head(key)?.of.is_some()))).sum()
    }

    pub(crate) fn deadline_since(&mut self, key: &[u8], since_ms: u64) -> Outcome<Reply, S> {
        Ok(Reply::Integer(match self.deadline(key)? {
            None => -2,
            Some(NEVER) => -1,
            Some(deadline_ms) => (deadline_ms - since_ms) as i64,
        }))
    }

    pub(crate) fn expire(&mut self, key: &[u8], expiry: Expiry, condition: ExpireIf) -> Outcome<Reply, S> {
        let head = self.head(key)?;
        let (old, new) = (head.deadline_ms, expiry.deadline_ms(self.transaction.now_ms));
        let holds = condition.has_deadline.is_none_or(|has| has == (old != NEVER))
            && condition.is_later.is_none_or(|is_later| if is_later { new > old } else { new < old });
        Ok(Reply::count(holds && self.change_deadline(head, new)?))
    }

    /// Returns whether anything was written.
    pub(crate) fn change_deadline(&mut self, mut head: Head, deadline_ms: u64) -> Result<bool, S::Error> {
        if head.of.is_none() || (head.deadline_ms, deadline_ms) == (NEVER, NEVER) {
            return Ok(false);
        }
        if deadline_ms <= self.transaction.now_ms {
            return self.delete(head).map(|()| true);
        }
        head.set_deadline(deadline_ms, head.history());
        self.store_head(head);
        Ok(true)
    }

    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8], if_absent: bool) -> Outcome<Reply, S> {
        let (old, new) = (self.head(from)?, self.head(to)?);
        let of = old.of.ok_or(Failure::Command(CommandError::NoSuchKey))?;
        let reply = |is_renamed: bool| if if_absent { Reply::count(is_renamed) } else { Reply::Done };
        if from == to || (if_absent && new.of.is_some()) {
            return Ok(reply(false));
        }
        if let Some(value) = self.reserved_option(old.string())? {
            self.put_string(new, value, old.deadline_ms)?;
        } else {
            let mut elements = Vec::new();
            self.each_element(&old, |this, element, value| {
                elements.push((this.reserved(element)?, this.reserved(value)?));
                Ok(())
            })?;
            self.delete(new)?;
            self.put_elements(to, of, elements)?;
            let new = self.collection(to, of)?;
            self.change_deadline(new, old.deadline_ms)?;
        }
        self.delete(old)?;
        Ok(reply(true))
    }

    pub(crate) fn list_keys(&mut self, filter: &KeyFilter) -> Outcome<Reply, S> {
        let mut keys = Vec::new();
        self.visit_keys(filter, None, PAGE_RECORDS, |this, key, is_match| {
            keys.extend(is_match.then(|| this.reserved(key)).transpose()?);
            Ok(Continue(()))
        })?;
        Ok(Reply::List(keys))
    }

    pub(crate) fn count_keys(&mut self, filter: &KeyFilter) -> Outcome<Reply, S> {
        let mut count = 0;
        self.visit_keys(filter, None, PAGE_RECORDS, |_, _, is_match| {
            count += i64::from(is_match);
            Ok(Continue(()))
        })?;
        Ok(Reply::Integer(count))
    }

    pub(crate) fn scan_keys(&mut self, filter: &KeyFilter, page: &Page) -> Outcome<Reply, S> {
        let mut builder = PageBuilder::new(page.count);
        self.visit_keys(filter, page.after.as_deref(), builder.expected(), |this, key, is_match| {
            let flow = builder.examine(&key);
            if flow.is_continue() && is_match {
                builder.push(this.reserved(key)?);
            }
            Ok(flow)
        })?;
        Ok(builder.finish())
    }

    /// Visits the keys in the ranges of a filter, each with whether it exists and matches.
    fn visit_keys(
        &mut self,
        filter: &KeyFilter,
        after: Option<&[u8]>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, bool) -> Result<ControlFlow<()>, S::Error>,
    ) -> Result<(), S::Error> {
        let mut flow = Continue(());
        for prefix in ranges(filter) {
            if flow.is_break() || after.is_some_and(|after| after > prefix && !after.starts_with(prefix)) {
                continue;
            }
            self.scan(&Place::head(prefix), after.map(Place::head), expected, |this, record_key, draft| {
                let key = record_key.slice(1..);
                let is_match = this.is_match(filter.pattern.as_deref(), &key)?
                    && this
                        .interpret(record_key, draft)?
                        .of
                        .is_some_and(|of| filter.of.is_none_or(|wanted| wanted == of));
                flow = visit(this, key, is_match)?;
                Ok(flow)
            })?;
        }
        Ok(())
    }
}

/// The disjoint prefixes, in order, of all keys that can pass a filter.
fn ranges(filter: &KeyFilter) -> Vec<&[u8]> {
    let literal = filter.pattern.as_deref().map_or(&[][..], glob::literal_prefix);
    let Some(prefixes) = &filter.prefixes else { return vec![literal] };
    let overlapping = prefixes.iter().filter(|prefix| prefix.starts_with(literal) || literal.starts_with(prefix));
    let mut ranges: Vec<&[u8]> = overlapping.map(|prefix| literal.max(prefix)).collect();
    ranges.sort_unstable();
    ranges.dedup_by(|later, earlier| later.starts_with(earlier));
    ranges
}

/// Collects a [`Reply::Page`]. It has a next position only if another entry follows.
pub(crate) struct PageBuilder {
    items: Vec<Bytes>,
    bytes: usize,
    remaining: u32,
    last: Option<Bytes>,
    next: Option<Bytes>,
}

impl PageBuilder {
    pub(crate) fn new(count: u32) -> Self {
        Self { items: Vec::new(), bytes: 0, remaining: count.clamp(1, PAGE_ENTRIES_MAX), last: None, next: None }
    }

    pub(crate) fn expected(&self) -> usize {
        self.remaining as usize + 1
    }

    /// Breaks if the entry belongs to the next page.
    pub(crate) fn examine(&mut self, entry: &Bytes) -> ControlFlow<()> {
        if self.remaining == 0 || self.bytes >= PAGE_BYTES {
            self.next = self.last.take();
            return Break(());
        }
        (self.remaining, self.last) = (self.remaining - 1, Some(entry.clone()));
        Continue(())
    }

    pub(crate) fn push(&mut self, item: Bytes) {
        self.bytes += item.len();
        self.items.push(item);
    }

    pub(crate) fn finish(self) -> Reply {
        Reply::Page { items: self.items, next: self.next }
    }
}
