//! The rules that decide, from the history of a key, whether and how it is reverted.

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::expiry::NEVER;
use polyarch_crdt::{Dot, FieldPath, Record, Sibling};
use polyarch_model::api::edit::Action;
use polyarch_redis::{CollectionType, LIST, Part, Place, STREAM, Sum};

use crate::cell::{Cell, Form, Values, differing, first};
use crate::declared;
use crate::key::KeyHistory;
use crate::keyspaces::SelectedKeyspace;
use crate::script::{self, Script};
use crate::selection::Selection;

/// The most elements in one native write.
const ELEMENTS_MAX: usize = 500;
/// Redis rounds the result of a float increment, so such numbers are equal within this relative difference.
const FLOAT_TOLERANCE: f64 = 1e-12;

/// The writes that revert a key, in order.
pub(crate) enum Revert {
    /// Edits of a value or a document that is unchanged since a read. The first replaces what was read, and the others
    /// restore conflicting values. `deadline_ms` is `None` if the deadline stays.
    Replace {
        edits: Vec<Action>,
        deadline_ms: Option<u64>,
    },
    /// The same for a document with declarations. If the first edit `overwrites` numbers, it must not have a context.
    Declared {
        edits: Vec<Action>,
        overwrites: bool,
        deadline_ms: Option<u64>,
    },
    /// Edits that need no read.
    Edit(Vec<Action>),
    /// A delete of a counter that still has this value.
    Reset(Bytes),
    /// A put of a counter that still has the value `live`. An increment would also add to a put that has yet to arrive, so
    /// only a counter that keeps changing gets the `difference` instead.
    Put {
        live: Option<Bytes>,
        wanted: i128,
        difference: i64,
    },
    Scripts(Vec<Script>),
    /// An import of the old stream.
    Stream,
}

/// Why no rule can revert a key safely.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum Unsafe {
    #[error("its old value is older than the log; pass a backup with --from-backup")]
    Unknown,
    #[error("the list has changed, so the place of its old elements is unknown")]
    List,
    #[error("the stream has changed")]
    Stream,
    #[error("a field had two conflicting shapes, which one write cannot restore")]
    Shapes,
    #[error("a later or concurrent write has given it another type")]
    Type,
    #[error("it was emptied later, which may or may not have been a delete of the whole key")]
    Emptied,
    #[error("its sequence id may have been issued again for another record")]
    RepeatedId,
    #[error("an undo with another selection has changed it since")]
    OtherUndo,
    #[error("without the selected writes, an object would be missing a required field")]
    Incomplete,
    #[error("it had conflicting values of a sum, an array or an object, which cannot be written again")]
    Conflict,
    #[error("a part of the document has expired")]
    PartlyExpired,
    #[error("--field names a part of an object or array that is stored whole; select all of it")]
    WholeObject,
    #[error("the log does not show which of its values would have expired")]
    Deadline,
    #[error("a later write may already have corrected the mistake{0}; if none did, pass --trust-other-writes")]
    Repaired(String),
    #[error("it is reverted, but a concurrent write may also have corrected the mistake{0}")]
    RepairedTwice(String),
    #[error("a later write may have added to the wrong number{0}; to keep its result, pass --trust-other-writes")]
    Computed(String),
    #[error("a later write has copied the mistake{0}; to keep its result, pass --trust-other-writes")]
    Copied(String),
    #[error("the wrong array or object was converted, and then edited")]
    Converted,
    #[error("an earlier undo selected {0}, whose value would return; select that write too")]
    Returning(Dot),
    #[error(
        "a later write has edited what the mistake created{0}, so only a fragment would remain; delete it yourself, or \
         pass --trust-other-writes"
    )]
    Fragment(String),
}

/// A record whose live values are not the wanted ones.
pub(crate) struct Difference<'a> {
    pub(crate) record_key: &'a Bytes,
    pub(crate) cell: &'a Cell,
    pub(crate) live: Values,
    pub(crate) wanted: Values,
}

/// The deadlines of a key. [`NEVER`] stands for none, and for that of an absent key.
#[derive(Clone, Copy)]
pub(crate) struct Deadlines {
    pub(crate) live_ms: u64,
    pub(crate) wanted_ms: u64,
}

/// `None` if the key has the wanted value.
pub(crate) fn plan(
    key: &mut KeyHistory,
    keyspace: &SelectedKeyspace,
    selection: &Selection,
    now_ms: u64,
) -> Result<Option<Revert>, Unsafe> {
    let revert = revert(key, keyspace, now_ms)?;
    if key.later.has_edited_converted && (revert.is_some() || key.deadline(now_ms).is_some()) {
        return Err(Unsafe::Converted);
    }
    if selection.trusts_other_writes {
        key.doubts.has_guessed = false;
    } else {
        key.check_doubts(revert.is_some())?;
    }
    key.is_planned = true;
    match key.notes.returning() {
        Some(dot) if revert.is_some() => Err(Unsafe::Returning(dot)),
        _ => Ok(revert),
    }
}

fn revert(key: &mut KeyHistory, keyspace: &SelectedKeyspace, now_ms: u64) -> Result<Option<Revert>, Unsafe> {
    key.drop_expired_part(now_ms);
    if key.deadlines.has_late_renewal || key.wants_undetermined_value() {
        return Err(Unsafe::Deadline);
    }
    if key.later.has_emptied {
        return Err(Unsafe::Emptied);
    }
    if key.later.has_other_undo && key.later.has_replaced {
        return Err(Unsafe::OtherUndo);
    }
    let live_ms = key.deadline(now_ms);
    let Some(wanted_ms) = key.wanted_deadline_ms.or(live_ms) else { return Ok(None) };
    let replaced_ms = live_ms.map_or(NEVER, |live_ms| key.wrong_deadline().unwrap_or(live_ms));
    let mut deadlines = Deadlines { live_ms: replaced_ms, wanted_ms };
    if wanted_ms <= now_ms {
        if live_ms.is_some() && key.deadlines.is_uncertain {
            return Err(Unsafe::Deadline);
        }
        return Ok(live_ms.map(|_| expired(key, deadlines)));
    }
    let mut differences = differences(key, live_ms.is_some(), &key.expired_early(now_ms));
    if let Some(live_ms) = live_ms {
        hide_expired_elements(key, &mut differences, now_ms)?;
        if differences.is_empty() {
            // A new deadline does not reach the values that have expired.
            deadlines.live_ms = key.pending_wrong_deadline(now_ms).unwrap_or(live_ms);
        }
    }
    if key.cells.iter().any(|(record_key, cell)| cell.wants_unknown(key.form, record_key)) {
        return Err(Unsafe::Unknown);
    }
    if keyspace.has_repeated_ids && key.later.has_created && !differences.is_empty() {
        return Err(Unsafe::RepeatedId);
    }
    if key.elements(STREAM).any(|(_, cell)| is_wanted(key, cell) || is_changed_state(cell))
        && let Some(revert) = stream(key, &differences, live_ms.is_some())?
    {
        return Ok(Some(revert));
    }
    let is_stream = key.elements(STREAM).next().is_some();
    if !is_stream && !key.cells.values().any(|cell| is_wanted(key, cell)) {
        deadlines.wanted_ms = deadlines.live_ms;
    }
    let document = key.cells.values().next().filter(|_| key.form == Form::Doc);
    if let Some(cell) =
        document.filter(|cell| key.has_unselected_members || declared::applies(cell, &keyspace.declarations))
    {
        return declared::plan(key, cell, &keyspace.declarations, deadlines, now_ms);
    }
    if differences.is_empty() && deadlines.changed().is_none() {
        return Ok(None);
    }
    let revert = match key.form {
        Form::Doc if differences.iter().any(Difference::has_two_shapes) => Err(Unsafe::Shapes),
        Form::Lww | Form::Mv | Form::Doc => Ok(replace(key.form, differences.first(), deadlines)),
        Form::Set => Ok(set(&differences)),
        Form::Counter => counter(key, &differences[0]),
        Form::Redis => redis(key, &differences, deadlines),
    };
    revert.map(Some)
}

/// Whether reverting a key puts old data next to later writes that might have been meant to replace it.
pub(crate) fn is_merge(key: &KeyHistory) -> bool {
    let restores = |cell: &Cell| {
        let live = key.form.values(&cell.live);
        let was_incomplete = cell.wanted.as_ref().is_some_and(|wanted| wanted.was_incomplete);
        was_incomplete
            || key.later.has_seen_other_version
            || cell.wanted_values(key.form).keys().any(|path| !live.contains_key(path))
    };
    let is_ambiguous = key.later.has_created || key.form == Form::Doc && key.later.has_written;
    has_changed_list(key) || is_ambiguous && key.cells.values().any(|cell| cell.wanted.is_some() && restores(cell))
}

/// Whether a list was written after a reverted write of its elements. A later pop may have taken another element than
/// it would have taken otherwise.
pub(crate) fn has_changed_list(key: &KeyHistory) -> bool {
    key.later.has_written && key.elements(LIST).any(|(_, cell)| cell.wanted.is_some())
}

/// Whether reverting a key removes a value or a field of a document, because the selected writes have created it.
pub(crate) fn removes_data(key: &KeyHistory) -> bool {
    let removes = |Difference { live, wanted, .. }: &Difference<'_>| live.keys().any(|path| !wanted.contains_key(path));
    matches!(key.form, Form::Lww | Form::Mv | Form::Doc) && differences(key, true, &[]).iter().any(removes)
}

impl Deadlines {
    pub(crate) fn changed(self) -> Option<u64> {
        (self.wanted_ms != self.live_ms).then_some(self.wanted_ms)
    }
}

impl Difference<'_> {
    /// Whether a differing field is wanted both as a value and as an object. A write of one would remove the other.
    fn has_two_shapes(&self) -> bool {
        let parents = self.wanted.keys().flat_map(FieldPath::ancestors).map(FieldPath::from);
        parents.filter(|parent| self.wanted.contains_key(parent)).any(|parent| {
            let is_related = |path: &FieldPath| *path == parent || path.is_below(&parent) || parent.is_below(path);
            differing(&self.live, &self.wanted).any(is_related)
        })
    }

    /// The amount to add, if the record has increments. Unlike a new value, it needs no condition.
    pub(crate) fn increment(&self, form: Form) -> Option<Bytes> {
        form.sum(&self.cell.live)?;
        let amount = Sum::parse(first(&self.wanted)?)?.minus(&Sum::parse(first(&self.live)?)?).to_string();
        (amount != "0").then(|| amount.into())
    }
}

/// `expired` are the values of a live key that reads no longer return.
fn differences<'a>(key: &'a KeyHistory, is_live: bool, expired: &[Dot]) -> Vec<Difference<'a>> {
    let mut differences = Vec::new();
    // The records of an expired key are still stored, but all of them must be written again.
    for (record_key, cell) in key.cells.iter().filter(|(_, cell)| cell.wanted.is_some() || !is_live) {
        let mut visible = Record::clone(&cell.live);
        visible.retain_siblings(|_, one| is_live && !expired.contains(&one.dot));
        let live = key.form.values(&visible);
        let wanted = cell.wanted_values(key.form);
        let has_sum =
            cell.wanted.as_ref().is_some_and(|wanted| wanted.sum.is_some()) || key.form.sum(&cell.live).is_some();
        if live != wanted && !(has_sum && are_close(first(&live), first(&wanted))) {
            differences.push(Difference { record_key, cell, live, wanted });
        }
    }
    differences
}

/// The conditions of a script must expect what reads return.
fn hide_expired_elements(key: &KeyHistory, differences: &mut Vec<Difference<'_>>, now_ms: u64) -> Result<(), Unsafe> {
    let swept = key.swept_elements(now_ms);
    for difference in differences.iter_mut() {
        let Some(visible) = swept.get(difference.record_key) else { continue };
        if key.collection_of(difference.record_key) == Some(LIST) && !difference.wanted.is_empty() {
            return Err(Unsafe::List);
        }
        difference.live = key.form.values(visible);
    }
    differences.retain(|one| one.live != one.wanted);
    Ok(())
}

fn are_close(one: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    let texts = [one, other].map(|value| value.and_then(|value| str::from_utf8(value).ok()).unwrap_or_default());
    let [Ok(one), Ok(other)] = texts.map(str::parse::<f64>) else { return false };
    let has_fraction = texts.iter().any(|text| text.contains(['.', 'e']));
    has_fraction && (one - other).abs() <= FLOAT_TOLERANCE * one.abs().max(1.0)
}

fn is_wanted(key: &KeyHistory, cell: &Cell) -> bool {
    !cell.wanted_values(key.form).is_empty()
}

/// A reverted write has prolonged the life of the key, and its old deadline has passed.
fn expired(key: &KeyHistory, deadlines: Deadlines) -> Revert {
    if key.form == Form::Redis {
        return Revert::Scripts(script::elements(key, &[], deadlines));
    }
    Revert::Replace { edits: vec![Action::Delete], deadline_ms: None }
}

fn replace(form: Form, difference: Option<&Difference<'_>>, deadlines: Deadlines) -> Revert {
    let mut layers: Vec<Vec<FieldEdit>> = Vec::new();
    if let Some(Difference { live, wanted, .. }) = difference {
        if wanted.is_empty() {
            return Revert::Replace { edits: vec![Action::Delete], deadline_ms: None };
        }
        for path in differing(live, wanted) {
            // The removal of a field would remove the fields below it too. A write of one of those removes the field.
            let is_implied = |other: &FieldPath| form == Form::Doc && (other.is_below(path) || path.is_below(other));
            let puts: Vec<Option<Bytes>> = match wanted.get(path) {
                Some(values) => values.iter().cloned().map(Some).collect(),
                None if wanted.keys().any(|other| is_implied(other) && live.get(other) != wanted.get(other)) => {
                    continue;
                }
                None => vec![None],
            };
            layers.resize_with(layers.len().max(puts.len()), Vec::new);
            layers.iter_mut().zip(puts).for_each(|(layer, put)| layer.push(FieldEdit { path: path.clone(), put }));
        }
    }
    Revert::Replace { edits: layers.into_iter().map(Action::SetFields).collect(), deadline_ms: deadlines.changed() }
}

fn set(differences: &[Difference<'_>]) -> Revert {
    let element = |one: &Difference<'_>| {
        polyarch_model::model::keyspace::split_element(one.record_key)
            .map(|(_, element)| Bytes::copy_from_slice(element))
    };
    let added: Vec<Bytes> = differences.iter().filter(|one| one.live.is_empty()).filter_map(element).collect();
    let removed: Vec<Bytes> = differences.iter().filter(|one| one.wanted.is_empty()).filter_map(element).collect();
    let adds = added.chunks(ELEMENTS_MAX).map(|elements| Action::Add(elements.to_vec()));
    Revert::Edit(adds.chain(removed.chunks(ELEMENTS_MAX).map(|elements| Action::Remove(elements.to_vec()))).collect())
}

fn counter(key: &KeyHistory, Difference { cell, live, wanted, .. }: &Difference<'_>) -> Result<Revert, Unsafe> {
    if key.later.has_other_undo {
        return Err(Unsafe::OtherUndo);
    }
    let number = |values| first(values).and_then(|text| str::from_utf8(text).ok()?.parse::<i128>().ok());
    let Some(wanted) = number(wanted) else { return Ok(Revert::Reset(first(live).cloned().unwrap_or_default())) };
    // The next round adds the rest of a larger amount.
    let difference = wanted.saturating_sub(number(live).unwrap_or(0)).clamp(i64::MIN.into(), i64::MAX.into()) as i64;
    if cell.wanted.as_ref().is_some_and(|wanted| wanted.record.unnamed() != cell.live.unnamed()) {
        return Ok(Revert::Put { live: first(live).cloned(), wanted, difference });
    }
    Ok(Revert::Edit(vec![Action::Increment(difference)]))
}

fn redis(key: &KeyHistory, differences: &[Difference<'_>], deadlines: Deadlines) -> Result<Revert, Unsafe> {
    let types_of = |has_value: &dyn Fn(&Cell) -> bool| {
        let cells = key.cells.iter().filter(|(_, cell)| has_value(cell));
        let mut types: Vec<Option<CollectionType>> =
            cells.map(|(record_key, _)| key.collection_of(record_key)).collect();
        types.dedup();
        types
    };
    let types = types_of(&|cell| is_wanted(key, cell));
    let live_types = types_of(&|cell| !key.form.values(&cell.live).is_empty());
    let hides_increments = |one: &Difference<'_>| {
        let has_sum = one.cell.wanted.as_ref().is_some_and(|wanted| wanted.sum.is_some());
        has_sum && first(&one.wanted).is_some_and(|value| Sum::parse(value).is_none())
    };
    if types.len() > 1 || live_types.len() > 1 || differences.iter().any(hides_increments) {
        return Err(Unsafe::Type);
    }
    if key.later.has_other_undo && differences.iter().any(|one| one.increment(Form::Redis).is_some()) {
        return Err(Unsafe::OtherUndo);
    }
    // A round changes one type. That of a reverted write is removed first.
    let is_other = |one: &&Difference<'_>| one.wanted.is_empty() && !types.contains(&key.collection_of(one.record_key));
    let of =
        differences.iter().find(is_other).or(differences.first()).and_then(|one| key.collection_of(one.record_key));
    let differences: Vec<&Difference<'_>> =
        differences.iter().filter(|one| key.collection_of(one.record_key) == of).collect();
    match of {
        Some(of) if of == LIST => list(key, &differences, deadlines),
        Some(of) if of == STREAM => Err(Unsafe::Stream),
        _ => Ok(Revert::Scripts(script::elements(key, &differences, deadlines))),
    }
}

/// An element that is in the list can be changed or removed by its position. A missing one can only be pushed.
fn list(key: &KeyHistory, differences: &[&Difference<'_>], deadlines: Deadlines) -> Result<Revert, Unsafe> {
    let (missing, present): (Vec<&Difference<'_>>, Vec<_>) = differences.iter().partition(|one| one.live.is_empty());
    let (Some(first_missing), Some(last_missing)) = (missing.first(), missing.last()) else {
        return Ok(edit_elements(&present));
    };
    debug_assert!(missing.is_sorted_by_key(|one| one.record_key));
    let is_survivor = |cell: &Cell| !cell.old.is_deleted() && !cell.live.is_deleted();
    let is_missing = |record_key| missing.binary_search_by_key(&record_key, |one| one.record_key).is_ok();
    let survivors = key.elements(LIST).filter(|(record_key, cell)| is_survivor(cell) && !is_missing(*record_key));
    let survivors: Vec<&Bytes> = survivors.map(|(record_key, _)| record_key).collect();
    debug_assert!(survivors.is_sorted());
    let is_tail = survivors.last().is_none_or(|last| *last < first_missing.record_key);
    let is_head = survivors.first().is_some_and(|first| *first > last_missing.record_key);
    if key.later.has_written && key.pushed == 0 || !(is_tail || is_head) {
        return Err(Unsafe::List);
    }
    if !present.is_empty() {
        return Ok(edit_elements(&present));
    }
    let mut values: Vec<Bytes> = missing.iter().filter_map(|one| first(&one.wanted).cloned()).collect();
    if is_head {
        values.reverse();
    }
    values.drain(..key.pushed.min(values.len()));
    let length = (key.pushed == 0).then_some(survivors.len());
    Ok(Revert::Scripts(script::pushes(key, if is_head { "lpush" } else { "rpush" }, values, length, deadlines)))
}

fn edit_elements(differences: &[&Difference<'_>]) -> Revert {
    let edit = |one: &&Difference<'_>| {
        let (of, position) = Place::parse(one.record_key)?.element?;
        Some(FieldEdit { path: of.path_of(position), put: first(&one.wanted).cloned() })
    };
    let edits: Vec<FieldEdit> = differences.iter().filter_map(edit).collect();
    Revert::Edit(edits.chunks(ELEMENTS_MAX).map(|edits| Action::SetFields(edits.to_vec())).collect())
}

/// A stream can only be imported as a whole, or be completed. `None` if its entries and groups need nothing.
fn stream(key: &KeyHistory, differences: &[Difference<'_>], is_live: bool) -> Result<Option<Revert>, Unsafe> {
    let is_new = |cell: &Cell| cell.old.is_deleted() && !key.form.values(&cell.live).is_empty();
    let has_old = key.elements(STREAM).any(|(_, cell)| !cell.old.is_deleted());
    let has_changed_groups = key.elements(STREAM).any(|(_, cell)| is_changed_state(cell));
    if has_changed_groups && is_live && !key.later.has_created {
        return Err(Unsafe::Stream);
    }
    // An import stores the groups in another form, so they cannot be compared. It writes them after the entries.
    let has_groups = key.elements(STREAM).any(|(_, cell)| !state(&cell.live).is_empty());
    if differences.is_empty() && is_live && (has_groups || !has_changed_groups) {
        return Ok(None);
    }
    if !has_old || is_live && key.elements(STREAM).any(|(_, cell)| is_new(cell)) {
        return Err(Unsafe::Stream);
    }
    Ok(Some(Revert::Stream))
}

fn is_changed_state(cell: &Cell) -> bool {
    cell.wanted.as_ref().is_some_and(|wanted| state(&wanted.record) != state(&cell.live))
}

fn state(record: &Record) -> &[Sibling] {
    record.siblings(&Part::State.path().into())
}
