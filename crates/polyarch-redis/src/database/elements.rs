//! Commands on hashes and sets. An *element* is a hash field or a set member, which is stored with an empty value.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;
use polyarch_crdt::Hlc;

use crate::commands::keys::PageBuilder;
use crate::database::{Database, Failure, Outcome, PAGE_RECORDS, Source};
use crate::records::draft::{Draft, Part};
use crate::records::head::Head;
use crate::{CommandError, Page, Place, Reply, SetOperator, Type};

/// A collection of up to this many elements is scanned in one page, as in Redis.
const PAGE_ELEMENTS_MIN: u32 = 128;

/// The visible elements of one type that a key has.
#[derive(Clone, Copy)]
pub(crate) struct Elements<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) of: Type,
    pub(crate) horizon: Option<Hlc>,
}

impl Head {
    pub(crate) fn elements(&self, of: Type) -> Elements<'_> {
        Elements { key: &self.record_key[1..], of, horizon: self.timeline.horizon() }
    }
}

impl<S: Source> Database<'_, S> {
    pub(crate) fn element(&mut self, key: &[u8], of: Type, element: &[u8]) -> Outcome<Option<Bytes>, S> {
        let head = self.collection(key, of)?;
        Ok(self.element_of(&head, element)?)
    }

    fn element_of(&mut self, head: &Head, element: &[u8]) -> Result<Option<Bytes>, S::Error> {
        let Some(of) = head.of else { return Ok(None) };
        Ok(self.element_draft(head, &Place::element(&head.key(), of, element))?.value())
    }

    /// An element's record without the values that the key's horizon hides.
    fn element_draft(&mut self, head: &Head, record_key: &[u8]) -> Result<Draft, S::Error> {
        let mut draft = self.draft(record_key)?;
        draft.hide(head.timeline.horizon());
        Ok(draft)
    }

    pub(crate) fn get_field(&mut self, key: &[u8], field: &[u8]) -> Outcome<Reply, S> {
        let value = self.element(key, Type::Hash, field)?;
        Ok(Reply::Value(self.reserved_option(value)?))
    }

    pub(crate) fn get_elements(&mut self, key: &[u8], of: Type, elements: &[Bytes]) -> Outcome<Vec<Option<Bytes>>, S> {
        let head = self.collection(key, of)?;
        let values =
            elements.iter().map(|one| self.element_of(&head, one).and_then(|value| self.reserved_option(value)));
        Ok(values.collect::<Result<_, _>>()?)
    }

    pub(crate) fn get_hash(&mut self, key: &[u8], fields: bool, values: bool) -> Outcome<Reply, S> {
        let (head, mut items) = (self.collection(key, Type::Hash)?, Vec::new());
        self.each_element(&head, |this, field, value| {
            for item in [fields.then_some(field), values.then_some(value)].into_iter().flatten() {
                items.push(this.reserved(item)?);
            }
            Ok(())
        })?;
        Ok(if fields && values { Reply::Map(items) } else { Reply::List(items) })
    }

    pub(crate) fn count_elements(&mut self, key: &[u8], of: Type) -> Outcome<Reply, S> {
        let (head, mut count) = (self.collection(key, of)?, 0);
        self.each_element(&head, |_, _, _| {
            count += 1;
            Ok(())
        })?;
        Ok(Reply::Integer(count))
    }

    pub(crate) fn scan_elements(
        &mut self,
        key: &[u8],
        of: Type,
        pattern: Option<&[u8]>,
        page: &Page,
    ) -> Outcome<Reply, S> {
        let mut builder = PageBuilder::new(page.count.max(PAGE_ELEMENTS_MIN));
        let head = self.collection(key, of)?;
        if head.of.is_some() {
            self.visit_elements(
                head.elements(of),
                page.after.as_deref(),
                builder.expected(),
                |this, element, draft| {
                    let flow = builder.examine(&element);
                    if flow.is_continue() && this.is_match(pattern, &element)? {
                        for item in [element].into_iter().chain(draft.value().filter(|_| of == Type::Hash)) {
                            builder.push(this.reserved(item)?);
                        }
                    }
                    Ok(flow)
                },
            )?;
        }
        Ok(builder.finish())
    }

    pub(crate) fn combine(&mut self, operator: SetOperator, keys: &[Bytes]) -> Outcome<Reply, S> {
        let (mut heads, mut distinct) = (Vec::new(), BTreeSet::new());
        // Repeated and absent keys must not multiply the work. The first key has a role of its own in a difference.
        for (at, key) in keys.iter().enumerate().filter(|(at, key)| *at == 0 || distinct.insert(*key)) {
            let mut head = self.collection(key, Type::Set)?;
            // Frees an expired or hidden string.
            head.draft.remove(Part::Value);
            if at == 0 || head.of.is_some() || operator == SetOperator::Intersection {
                heads.push(head);
            }
        }
        let (scanned, probed) =
            heads.split_at(if operator == SetOperator::Union { heads.len() } else { heads.len().min(1) });
        let mut members = BTreeSet::new();
        for head in scanned {
            self.each_element(head, |this, member, _| {
                for other in probed {
                    if this.element_of(other, &member)?.is_some() == (operator == SetOperator::Difference) {
                        return Ok(());
                    }
                }
                if !members.contains(&member) {
                    members.insert(this.reserved(member)?);
                }
                Ok(())
            })?;
        }
        Ok(Reply::Set(members.into_iter().collect()))
    }

    /// An existing member is written again, so that it survives a concurrent removal.
    pub(crate) fn put_elements(
        &mut self,
        key: &[u8],
        of: Type,
        elements: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Outcome<Reply, S> {
        let (mut head, mut added) = (self.collection_to_extend(key, of)?, 0);
        for (element, value) in elements {
            // Each element repeats the key.
            let record_key = self.reserved(Place::element(key, of, &element))?;
            let mut draft = self.element_draft(&head, &record_key)?;
            added += i64::from(!draft.has_value());
            draft.set_value(value);
            self.store(record_key, draft);
        }
        if of == Type::Hash || added > 0 {
            self.note_modified(&head);
        }
        head.mark_as(of);
        self.store(head.record_key, head.draft);
        Ok(Reply::Integer(added))
    }

    pub(crate) fn increment_field(&mut self, key: &[u8], field: &[u8], amount: i64) -> Outcome<Reply, S> {
        let mut head = self.collection_to_extend(key, Type::Hash)?;
        let record_key = Place::element(key, Type::Hash, field);
        let mut draft = self.element_draft(&head, &record_key)?;
        let sum = draft.increment(amount, CommandError::FieldNotInteger).map_err(Failure::Command)?;
        self.store(record_key, draft);
        head.mark_as(Type::Hash);
        self.store_head(head);
        Ok(Reply::Integer(sum))
    }

    pub(crate) fn remove_elements(&mut self, key: &[u8], of: Type, elements: &[Bytes]) -> Outcome<Reply, S> {
        let (head, mut removed) = (self.collection(key, of)?, 0);
        for element in elements.iter().filter(|_| head.of.is_some()) {
            let record_key = Place::element(key, of, element);
            let mut draft = self.element_draft(&head, &record_key)?;
            if draft.has_value() {
                draft.reset();
                self.store(record_key, draft);
                removed += 1;
            }
        }
        if removed > 0 {
            // If a collection is emptied in order, a scan from its start would skip all earlier deletes each time.
            let last = elements.last().map(|last| &last[..]);
            match self.has_elements(head.elements(of), last)? || self.has_elements(head.elements(of), None)? {
                true => self.note_modified(&head),
                false => self.delete(head)?,
            }
        }
        Ok(Reply::Integer(removed))
    }

    /// A new collection must not inherit the elements of an expired one, or the deadline of an emptied one.
    fn collection_to_extend(&mut self, key: &[u8], of: Type) -> Outcome<Head, S> {
        let mut head = self.collection(key, of)?;
        let has_deadline = head.draft.has(Part::Ttl) || head.draft.has(Part::Kept);
        if head.of.is_none() || (has_deadline && !self.has_elements(head.elements(of), None)?) {
            self.clear(&mut head)?;
        }
        Ok(head)
    }

    pub(crate) fn has_elements(&mut self, elements: Elements<'_>, after: Option<&[u8]>) -> Result<bool, S::Error> {
        let mut is_found = false;
        self.visit_elements(elements, after, 1, |_, _, _| {
            is_found = true;
            Ok(Break(()))
        })?;
        Ok(is_found)
    }

    /// Visits all elements of a collection, each with its value.
    pub(crate) fn each_element(
        &mut self,
        head: &Head,
        mut visit: impl FnMut(&mut Self, Bytes, Bytes) -> Result<(), S::Error>,
    ) -> Result<(), S::Error> {
        let Some(of) = head.of else { return Ok(()) };
        self.visit_elements(head.elements(of), None, PAGE_RECORDS, |this, element, draft| {
            visit(this, element, draft.value().unwrap_or_default()).map(Continue)
        })
    }

    /// Visits the live elements after the element `after`.
    pub(crate) fn visit_elements(
        &mut self,
        Elements { key, of, horizon }: Elements<'_>,
        after: Option<&[u8]>,
        expected: usize,
        mut visit: impl FnMut(&mut Self, Bytes, &Draft) -> Result<ControlFlow<()>, S::Error>,
    ) -> Result<(), S::Error> {
        let (prefix, after) = (Place::element(key, of, b""), after.map(|after| Place::element(key, of, after)));
        self.scan(&prefix, after, expected, |this, record_key, mut draft| {
            draft.hide(horizon);
            if !draft.has_value() {
                return Ok(Continue(()));
            }
            // A slice would keep a copy of the key in memory for each element.
            visit(this, Bytes::copy_from_slice(&record_key[prefix.len()..]), &draft)
        })
    }
}
