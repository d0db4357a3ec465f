//! The use and the construction of indexes in a transaction.

use std::ops::Bound;
use std::ops::ControlFlow::{self, Continue};
use std::sync::LazyLock;

use bytes::Bytes;

use crate::database::elements::Elements;
use crate::database::{Database, PAGE_RECORDS};
use crate::index::{By, Coverage, Index, Indexes, Order};
use crate::records::draft::Draft;
use crate::records::head::Head;
use crate::records::part::Part;
use crate::{Aborted, CollectionType, KeyType, Place};

static NO_ELEMENTS: LazyLock<Order> = LazyLock::new(Order::default);

/// A scan asks for an index once it has passed over this many more deleted elements than live ones.
const SKIPPED_MAX: isize = 256;
/// The fewest records in the first scan for an index. One scan then reads a small collection, however it is used.
const FIRST_PAGE_RECORDS: usize = 128;

impl Database<'_> {
    /// The ranks of a collection. It is empty for an absent key, and once the transaction is incomplete.
    pub(crate) fn order(&mut self, head: &Head, by: By) -> Result<&Order, Aborted> {
        let Some(KeyType::Collection(of)) = head.of.filter(|_| !self.transaction.is_incomplete) else {
            return Ok(&NO_ELEMENTS);
        };
        self.source.prefer_index()?;
        let elements = head.elements(of);
        let prefix = elements.prefix();
        if !self.indexes().open_if_ranked(&prefix, elements.horizon) {
            self.rank_all(head, of, &prefix)?;
        }
        Ok(self.indexes().opened(&prefix).order(by))
    }

    /// Opens the index of a collection, and adds all elements to it.
    fn rank_all(&mut self, head: &Head, of: CollectionType, prefix: &Bytes) -> Result<(), Aborted> {
        let index = self.open_index(prefix, head.elements(of));
        index.is_ranked = true;
        // A key without a stored marker has no stored elements.
        if index.coverage != Coverage::All && !head.draft.was_stored(Part::Marker(of)) {
            index.coverage = Coverage::All;
            self.index_drafts(prefix, None);
        }
        while self.indexes().opened(prefix).coverage != Coverage::All {
            self.extend_index(prefix, PAGE_RECORDS)?;
        }
        Ok(())
    }

    /// The number of elements, if an index of a reasonable size can provide it.
    pub(super) fn indexed_len(&mut self, elements: Elements<'_>) -> Result<Option<usize>, Aborted> {
        self.source.prefer_index()?;
        let prefix = elements.prefix();
        while self.uses_indexes() {
            let index = self.open_index(&prefix, elements);
            match index.coverage {
                Coverage::All => return Ok(Some(index.order(By::Element).len())),
                Coverage::Abandoned => break,
                Coverage::Nothing | Coverage::UpTo(_) => self.extend_index(&prefix, PAGE_RECORDS)?,
            }
        }
        Ok(None)
    }

    /// Whether a collection can have stored elements that [`Database::visit_records`] has not visited.
    pub(super) fn may_hide_elements(&mut self, elements: Elements<'_>) -> bool {
        if elements.horizon.is_none() || !self.uses_indexes() {
            return elements.horizon.is_some();
        }
        let index = self.open_index(&elements.prefix(), elements);
        index.has_hidden || index.coverage != Coverage::All
    }

    /// Visits the records of the visible elements after the stored name `after`, each with its record key.
    pub(super) fn visit_records(
        &mut self,
        elements: Elements<'_>,
        after: Option<&[u8]>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, Draft) -> Result<ControlFlow<()>, Aborted>,
    ) -> Result<(), Aborted> {
        let prefix = elements.prefix();
        let mut after = after.map(Bytes::copy_from_slice);
        let mut limit = expected.clamp(FIRST_PAGE_RECORDS, PAGE_RECORDS);
        while self.uses_indexes() {
            let index = self.open_index(&prefix, elements);
            if index.coverage == Coverage::Abandoned || after.as_ref().is_some_and(|after| !index.covers(after)) {
                break;
            }
            let order = index.order(By::Element);
            let Some(element) = order.get(after.as_ref().map_or(0, |after| order.rank_after(after))) else {
                if index.coverage == Coverage::All {
                    return Ok(());
                }
                self.extend_index(&prefix, limit)?;
                limit = PAGE_RECORDS.min(limit * 8);
                continue;
            };
            let record_key = elements.record_key(&element);
            let draft = self.draft(&record_key)?;
            if visit(self, record_key, draft)?.is_break() {
                return Ok(());
            }
            after = Some(element);
        }
        let mut skipped = 0;
        self.scan(&prefix, after.map(|after| elements.record_key(&after)), expected, |this, record_key, draft| {
            if draft.is_visible(elements.horizon) {
                skipped -= 1;
                return visit(this, record_key, draft);
            }
            skipped += 1;
            if skipped == SKIPPED_MAX {
                this.source.prefer_index()?;
            }
            Ok(Continue(()))
        })
    }

    pub(super) fn index_change(&mut self, record_key: &Bytes, draft: &Draft) {
        if !Place::is_head(record_key) {
            self.indexes().set_uncommitted(record_key, draft);
        }
    }

    /// The heads of an incomplete transaction do not match their elements.
    fn uses_indexes(&mut self) -> bool {
        !self.transaction.is_incomplete && self.source.indexes().is_some()
    }

    pub(super) fn indexes(&mut self) -> &mut Indexes {
        self.source.indexes().unwrap_or(&mut self.transaction.temporary_indexes)
    }

    fn open_index(&mut self, prefix: &Bytes, elements: Elements<'_>) -> &mut Index {
        if self.indexes().open(prefix, elements.of, elements.horizon) && !self.transaction.drafts.is_empty() {
            self.transaction.has_replaced_index = true;
        }
        self.indexes().opened(prefix)
    }

    /// Adds the next `limit` records to an index.
    fn extend_index(&mut self, prefix: &Bytes, limit: usize) -> Result<(), Aborted> {
        let after = match &self.indexes().opened(prefix).coverage {
            Coverage::UpTo(last) => Some([&prefix[..], last].concat()),
            Coverage::Nothing | Coverage::Abandoned | Coverage::All => None,
        };
        let can_postpone = !self.transaction.has_replaced_index;
        let page = self.source.scan_for_index(prefix, after.as_deref(), limit, can_postpone)?;
        let dot = self.dot();
        let indexes = self.indexes();
        indexes.opened(prefix).coverage = match page.records.last() {
            Some((last, _)) if page.has_more => Coverage::UpTo(Bytes::copy_from_slice(&last[prefix.len()..])),
            _ => Coverage::All,
        };
        let mut records = Vec::with_capacity(page.records.len());
        for (record_key, record) in page.records {
            let draft = Draft::new(record, dot);
            indexes.set_stored(&record_key, &draft);
            records.push((record_key, draft));
        }
        debug_assert!(records.is_sorted_by(|one, next| one.0 < next.0), "reads search this page");
        self.last_page = records;
        self.index_drafts(prefix, after.as_deref());
        Ok(())
    }

    /// Applies the transaction's changes to the part of an index that follows the record key `after`.
    fn index_drafts(&mut self, prefix: &[u8], after: Option<&[u8]>) {
        let indexes = self.source.indexes().unwrap_or(&mut self.transaction.temporary_indexes);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        for (record_key, draft) in self.transaction.drafts.range::<[u8], _>((start, Bound::Unbounded)) {
            if !record_key.strip_prefix(prefix).is_some_and(|element| indexes.opened(prefix).covers(element)) {
                return;
            }
            indexes.set_uncommitted(record_key, draft);
        }
    }
}
