//! Translation of a client's edit into written fields and superseded dots, based on the keyspace's kind and the staged
//! state.
//!
//! The delete of a missing key succeeds without a GTID, and its session token covers the state that it examined.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{CausalContext, Dot, Field, FieldPath, Record, counter, seeded_bug};
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::SupersedeError;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::{element_key, elements_prefix};
use polyarch_model::model::write_set::Change;
use polyarch_model::storage::Storage;

use super::documents::{Documents, check_distinct_sums};
use super::registers::ValueEdit;
use super::target::EditTarget;
use super::{Editor, Writer};

impl<S: Storage> Editor<'_, S> {
    /// Appends the changes of an edit to `changes`. A document that it changes is added to `documents`.
    pub(super) fn resolve(
        &mut self,
        edit: Edit,
        writer: Writer,
        changes: &mut Vec<Change>,
        documents: &mut Documents,
    ) -> Result<(), Refusal> {
        let Edit { keyspace: name, key, action, supersede } = edit;
        let Some((keyspace, definition)) = self.view.catalog.keyspace(&name) else {
            return Err(Refusal::UnknownKeyspace(name));
        };
        let kind = definition.kind;
        // A conversion changes no document, and is safest while no other write runs.
        if writer != Writer::Reviewer || !action.is_conversion() {
            self.view.check_not_quiesced(keyspace)?;
        }
        if self.view.catalog.certification().certifies(keyspace) && writer != Writer::Leader {
            return Err(Refusal::NotForCertified { keyspace: name, feature: "conflict resolution".to_owned() });
        }
        let target = EditTarget::new(keyspace, key);
        if supersede.context().is_some() && matches!(kind, KeyspaceKind::Set | KeyspaceKind::Counter) {
            return Err(SupersedeError::NotAccepted { kind: kind.as_str().to_owned() }.into());
        }
        if let Some(register) = kind.of_register() {
            let (value, keeps_deadline) = match action {
                Action::Put(value) => (Some(value), false),
                Action::Delete => (None, false),
                Action::SetFields(mut edits) if matches!(&edits[..], [only] if only.path == FieldPath::opaque()) => {
                    (edits.remove(0).put, true)
                }
                _ => return Err(Refusal::WrongKind { keyspace: name, kind, action: action.name().to_owned() }),
            };
            let edit = ValueEdit { kind: register, value, supersede: &supersede, keeps_deadline };
            return self.resolve_value(&target, edit, writer, changes);
        }
        match (kind, action) {
            (
                KeyspaceKind::Doc,
                action @ (Action::Put(_) | Action::Delete | Action::Patch(_) | Action::SetFields(_)),
            ) => {
                let first = changes.len();
                let remnants = self.resolve_document(&target, &action, &supersede, writer, changes)?;
                if documents.contains_key(&target.record_key) {
                    self.well_typed.remove(&target.record_key);
                    check_distinct_sums(target.keyspace, &target.key, changes.split_at(first))?;
                }
                documents.entry(target.record_key).or_default().extend(remnants);
            }
            (KeyspaceKind::Set, Action::Put(element)) => self.resolve_element(&target, &element, true, changes)?,
            (KeyspaceKind::Set, Action::Add(elements)) => self.resolve_elements(&target, elements, true, changes)?,
            (KeyspaceKind::Set, Action::Remove(elements)) => {
                self.resolve_elements(&target, elements, false, changes)?;
            }
            (KeyspaceKind::Set, Action::Delete) => self.resolve_whole_set(&target, changes)?,
            (KeyspaceKind::Counter, action @ (Action::Put(_) | Action::Delete | Action::Increment(_))) => {
                self.resolve_counter(&target, &action, changes)?;
            }
            (kind, action) => {
                return Err(Refusal::WrongKind { keyspace: name, kind, action: action.name().to_owned() });
            }
        }
        Ok(())
    }

    /// The staged record without its expired values.
    fn visible_record(&mut self, target: &EditTarget) -> Result<Record, Refusal> {
        let record = self.staged.record(&target.record_key)?;
        Ok(self.view.visible_part(record))
    }

    /// The dots that a write lists as superseded. `dots` are those that its writer has `seen` at the field, in order.
    ///
    /// A conflict is listed completely even if a part of it was superseded since, because the ledger has no other
    /// record of it. The exception is a conflict that an applied write has just resolved.
    pub(super) fn superseding(
        &self,
        dots: Vec<Dot>,
        seen: &CausalContext,
        target: &EditTarget,
        record: &Record,
        path: &FieldPath,
    ) -> Vec<Dot> {
        debug_assert!(dots.is_sorted_by(|one, next| one < next));
        let has_new_siblings = dots.len() > 1 && !self.conflicts.is_recently_settled(&target.record_key, path, &dots);
        if (has_new_siblings || seen.has_another_shape(path)) && !seeded_bug("conflict-named-in-part") {
            dots
        } else {
            self.still_superseding(dots, record, path)
        }
    }

    /// Those of `dots` that remain to be superseded at a field, sorted and without duplicates.
    ///
    /// A dot that is applied and no longer live, or that is to be absorbed, is superseded on every node that applies
    /// this write. Listing it with its replacement would record a conflict between the two.
    fn still_superseding(&self, mut dots: Vec<Dot>, record: &Record, path: &FieldPath) -> Vec<Dot> {
        dots.sort_unstable();
        dots.dedup();
        let live = record.siblings(path);
        let applied = self.view.applied;
        let absorb = record.field(path).map_or(&[][..], Field::absorb);
        let is_live = |dot: &Dot| live.binary_search_by_key(dot, |sibling| sibling.dot).is_ok();
        let is_pending = |dot: &Dot| !applied.includes(*dot) && absorb.binary_search(dot).is_err();
        dots.retain(|dot| is_live(dot) || is_pending(dot));
        dots
    }

    /// Rejects a value that would add a sibling to a field at its limit.
    pub(super) fn check_siblings(&self, held: &[Dot], supersedes: &[Dot], puts: bool) -> Result<(), Refusal> {
        debug_assert!(supersedes.is_sorted());
        let kept = held.iter().filter(|dot| supersedes.binary_search(dot).is_err()).count();
        if puts && kept == held.len() && kept >= self.view.config.limits.siblings_max {
            Err(Refusal::TooManySiblings { siblings: kept as u64, max: self.view.config.limits.siblings_max as u64 })
        } else {
            Ok(())
        }
    }

    fn resolve_elements(
        &mut self,
        set: &EditTarget,
        elements: Vec<Bytes>,
        is_added: bool,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        let elements: BTreeSet<Bytes> = elements.into_iter().collect();
        elements.iter().try_for_each(|element| self.resolve_element(set, element, is_added, changes))
    }

    /// An element is a separate record without a value. Adding an existing element makes it survive a concurrent
    /// removal.
    fn resolve_element(
        &mut self,
        set: &EditTarget,
        element: &[u8],
        is_added: bool,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        let target = EditTarget::new(set.keyspace, element_key(&set.key, element));
        let len = target.key.len();
        let max = self.view.config.limits.key_bytes_max;
        if len > max {
            return Err(Refusal::ElementTooLong { len: len as u64, max: max as u64 });
        }
        let held = dots(&self.visible_record(&target)?, &FieldPath::opaque());
        if is_added || !held.is_empty() {
            changes.push(target.change(FieldPath::opaque(), held, is_added.then(Bytes::new)));
        }
        Ok(())
    }

    fn resolve_whole_set(&mut self, set: &EditTarget, changes: &mut Vec<Change>) -> Result<(), Refusal> {
        // One more than the limit, so that an excess is rejected instead of ignored.
        let limit = wire::CHANGES_MAX + 1;
        let elements = self.staged.stored_with_prefix(set.keyspace, &elements_prefix(&set.key), limit)?;
        for (record_key, record) in elements {
            let held = dots(&record, &FieldPath::opaque());
            if !held.is_empty() {
                let target = EditTarget::new(set.keyspace, record_key.key_bytes());
                changes.push(target.change(FieldPath::opaque(), held, None));
            }
        }
        Ok(())
    }

    fn resolve_counter(
        &mut self,
        target: &EditTarget,
        action: &Action,
        changes: &mut Vec<Change>,
    ) -> Result<(), Refusal> {
        let record = self.visible_record(target)?;
        let origin = self.view.state.open_origin();
        let writes = match action {
            Action::Increment(amount) => counter::add(&record, origin, *amount),
            Action::Put(text) if self.view.catalog.schema().is_upgrade_finished() => {
                counter::set(&record, number(text)?)
            }
            Action::Put(text) => counter::set_by_total(&record, origin, number(text)?),
            Action::Delete => counter::reset(&record),
            _ => unreachable!("`resolve` has rejected the other actions"),
        };
        changes.extend(writes.into_iter().map(|write| target.change(write.path, write.supersedes, write.put)));
        Ok(())
    }
}

/// Parses a counter's value.
pub(super) fn number(text: &[u8]) -> Result<i128, Refusal> {
    let number: Option<i128> = std::str::from_utf8(text).ok().and_then(|text| text.trim().parse().ok());
    let number = number.filter(|number| number.unsigned_abs() <= counter::NUMBER_MAX.unsigned_abs());
    number.ok_or_else(|| Refusal::NotANumber(String::from_utf8_lossy(&text[..text.len().min(48)]).into_owned()))
}

pub(super) fn dots(record: &Record, path: &FieldPath) -> Vec<Dot> {
    record.siblings(path).iter().map(|sibling| sibling.dot).collect()
}
