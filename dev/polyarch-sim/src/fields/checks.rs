//! The properties of reads and writes.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::document::elements::clash;
use polyarch_crdt::document::{self, Basis, Draft, Operation, StoredForm, WritingNode, is_within, sums};
use polyarch_crdt::{Field, Record};
use serde_json::Value;

use super::facts::{self, Event, Facts, History, text};
use super::schema::SCHEMAS;
use super::site::{Read, Site};
use super::workload::item_ids;
use super::{Checked, require};

type Candidates = BTreeMap<String, BTreeSet<String>>;

/// Compares a site with the specification.
pub(super) fn site(history: &History, site: &Site) -> Checked {
    let read = site.read();
    let facts = history.without_yielded(&history.facts_at(site).0);
    let omitted = facts::omitted(&facts, site.schema());
    let expected = facts::candidates(facts.iter().filter(|(fact, _)| !omitted.contains_key(fact)));
    let kept = candidates([&read.kept]);
    require(kept == expected, || format!("the values are {kept:?}\ninstead of {expected:?}"))?;
    let expected_remnants = facts::candidates(facts.iter().filter(|(fact, _)| omitted.contains_key(fact)));
    let remnants = candidates(read.remnants.iter().map(|remnant| &remnant.values));
    require(remnants == expected_remnants, || {
        format!("the remnants are {remnants:?}\ninstead of {expected_remnants:?}")
    })?;
    returned_or_conflicting(&read, &expected)?;
    let document = read.shown.as_ref().map(|shown| &shown.value);
    require(document.is_none_or(|document| !site.schema().lacks("", document)), || {
        format!("{document:?} is incomplete")
    })?;

    let events = history.applied_at(site);
    let is_current = |event: &Event| {
        site.applied.includes_all(&event.meaning.saw)
            && event.meaning.schema.is_none_or(|own| own == site.schema_number())
    };
    let was_removed =
        |path: &String| events.clone().flat_map(|event| &event.meaning.cleared).any(|above| is_within(path, above));
    require(!events.clone().all(is_current) || omitted.values().all(was_removed), || {
        "an object vanishes that nobody removed".to_owned()
    })?;
    let kept_facts: Facts = facts.into_iter().filter(|(fact, _)| !omitted.contains_key(fact)).collect();
    whole_address(history, site, &kept_facts, document)?;
    order(history, site, document)?;
    one_total_per_process(&site.record)?;
    unchanged(site, &read, document)
}

/// Checks what a write leaves at its own site.
pub(super) fn write(site: &Site, source: &Site, event: &Event, after: &Value) -> Checked {
    let held = site.read();
    let mut written = site.clone();
    written.apply(event);
    let result = written.read();
    let document = result.shown.as_ref().map(|shown| &shown.value);
    let has_shapes = held.kept.fields().iter().any(|field| document::has_conflicting_shape(&held.kept, field.path()));
    let has_conflicts = |read: &Read| document::conflicting(&read.kept).next().is_some();
    if source == site && !has_shapes {
        let mut expected = after.clone();
        if result.shown.as_ref().is_some_and(|shown| matches!(shown.forms.get("/tags"), Some(StoredForm::Elements(..))))
        {
            expected["tags"].as_array_mut().into_iter().for_each(|tags| tags.sort_by_key(Value::to_string));
        }
        require(document == Some(&expected), || format!("{after} is read back as {document:?}"))?;
        unchanged(&written, &result, Some(after))?;
    }
    if source.read().context.iter().all(|dot| site.applied.includes(dot))
        && !has_conflicts(&held)
        && !has_conflicts(&result)
    {
        let had = objects(held.shown.as_ref().map(|shown| &shown.value));
        let meant = objects(Some(after));
        for (name, members) in objects(document).iter().filter(|(name, _)| !had.contains_key(*name)) {
            require(meant.get(name).is_none_or(|meant| meant.is_subset(members)), || {
                format!("the write leaves a fragment of `{name}`")
            })?;
        }
    }
    Ok(())
}

/// Whether a site may reject an edit of a member as outdated. One that is only behind the read must accept it, except
/// in a whole object, whose value it needs.
pub(super) fn may_be_outdated(site: &Site, source: &Site, member: &str) -> bool {
    let is_in_source =
        |field: &Field| field.siblings().iter().all(|one| source.record.siblings(field.path()).contains(one));
    let is_behind = source.applied.includes_all(&site.applied)
        && site.record.fields().iter().all(is_in_source)
        && site.schema_number() == source.schema_number();
    site != source && (!is_behind || member == "addr" || site.record.has_expiry())
}

/// Whether a site has replaced a value of the read, and returns its path in another form. A removal would leave that.
pub(super) fn has_converted(site: &Site, source: &Site, path: &str) -> bool {
    let form = |site: &Site| site.read().shown.and_then(|shown| shown.forms.get(path).cloned());
    let has_same_form = match (form(site), form(source)) {
        (Some(StoredForm::Elements(now, _)), Some(StoredForm::Elements(read, _))) => now == read,
        (Some(StoredForm::Whole), Some(StoredForm::Whole)) | (None, None) => true,
        _ => false,
    };
    let is_replaced = |field: &Field| {
        let held = site.record.siblings(field.path());
        field.siblings().iter().any(|one| site.applied.includes(one.dot) && !held.contains(one))
    };
    let mut read = source.record.fields().iter().filter(|field| is_within(field.path().as_str(), path));
    !has_same_form && read.any(is_replaced)
}

fn candidates<'a>(records: impl IntoIterator<Item = &'a Record>) -> Candidates {
    let mut candidates = Candidates::new();
    for field in records.into_iter().flat_map(Record::fields).filter(|field| field.path().is_of_the_application()) {
        for sibling in field.siblings() {
            candidates.entry(field.path().as_str().to_owned()).or_default().insert(text(&document::value_of(sibling)));
        }
    }
    candidates
}

/// Each value is returned, or listed as a conflict. Only `{}` yields to members without one.
fn returned_or_conflicting(read: &Read, expected: &Candidates) -> Checked {
    let yields = |above: &str, path: &str| is_within(path, above) && expected[above].iter().eq(["{}"]);
    let has_other_shape =
        |one: &str| expected.keys().any(|other| clash(one, other) && !yields(one, other) && !yields(other, one));
    let conflicts: BTreeSet<&str> = document::conflicting(&read.kept).map(|field| field.path().as_str()).collect();
    let leaves = read.shown.as_ref().map(|shown| shown.leaves()).unwrap_or_default();
    for (path, values) in expected {
        let is_conflict = values.len() > 1 || has_other_shape(path);
        require(is_conflict == conflicts.contains(&**path), || {
            format!("the conflict of `{path}` is missing or invented")
        })?;
        let has_yielded = expected.keys().any(|other| other != path && yields(path, other));
        let is_returned = leaves.get(&**path).is_some_and(|leaf| values.contains(&text(leaf)));
        require(is_conflict || is_returned || has_yielded || path.ends_with(']'), || format!("`{path}` is lost"))?;
    }
    Ok(())
}

/// While an address is live that was written whole, reads return an address that somebody wrote.
fn whole_address(history: &History, site: &Site, facts: &Facts, document: Option<&Value>) -> Checked {
    let is_whole = |event: &&Event| {
        event.meaning.schema.is_some_and(|number| SCHEMAS[number].form("/addr") == "@whole")
            && event.meaning.address.as_ref().and_then(Value::as_object).is_some_and(|members| !members.is_empty())
            && facts.keys().any(|fact| fact.dot == event.dot && fact.path == "/addr")
    };
    let address = document.and_then(|document| document.get("addr"));
    let is_written = history.applied_at(site).any(|event| event.meaning.address.as_ref() == address);
    require(is_written || !history.applied_at(site).any(|event| is_whole(&event)), || {
        format!("nobody wrote {address:?}")
    })
}

/// Items keep the order that a write gave them, unless a write that it did not see has moved or removed them.
fn order(history: &History, site: &Site, document: Option<&Value>) -> Checked {
    let returned = item_ids(document);
    let events = history.applied_at(site);
    for event in events.clone().filter(|event| site.applied.includes_all(&event.meaning.saw)) {
        let unseen = events.clone().filter(|other| other.dot != event.dot && !event.meaning.saw.includes(other.dot));
        let mut unsure: BTreeSet<&String> = unseen.flat_map(|other| &other.meaning.moved).collect();
        unsure.extend(events.clone().flat_map(|other| &other.meaning.removed));
        let written = event.meaning.order.iter().filter(|id| returned.contains(id) && !unsure.contains(id));
        let written: Vec<&String> = written.collect();
        let is_kept = returned.iter().filter(|id| written.contains(id)).eq(written.iter().copied());
        require(is_kept, || format!("the order {written:?} of {} is lost in {returned:?}", event.dot))?;
    }
    Ok(())
}

fn one_total_per_process(record: &Record) -> Checked {
    for field in record.fields().iter().filter(|field| sums::number_of_totals(field.path()).is_some()) {
        let origins: BTreeSet<_> = field.siblings().iter().map(|total| total.dot.origin).collect();
        require(origins.len() == field.siblings().len(), || "totals grow with the number of writes".to_owned())?;
    }
    Ok(())
}

/// Writing a document back changes nothing.
fn unchanged(site: &Site, read: &Read, document: Option<&Value>) -> Checked {
    let Some(document) = document else { return Ok(()) };
    let declarations = &site.schema().declarations();
    let node = WritingNode { declarations, applied: &site.applied, dot: site.next().0, now_ms: site.now_ms };
    let visible = site.record.visible(site.now_ms);
    let draft = Draft::new(node, &visible, Basis::Context(&read.context));
    let edits =
        draft.edits(Operation::Put(document), &|_| false).map_err(|error| format!("a write-back fails: {error}"))?;
    let writes = draft.complete(&edits, draft.field_writes(&edits));
    require(writes.is_empty(), || format!("a write-back changes the data: {writes:?}"))
}

/// The names of the members of the document, its address and its items.
fn objects(document: Option<&Value>) -> BTreeMap<String, BTreeSet<&String>> {
    let Some(document) = document else { return BTreeMap::new() };
    let items = item_ids(Some(document)).into_iter().zip(document["items"].as_array().into_iter().flatten());
    let all = [(String::new(), document), ("addr".to_owned(), &document["addr"])].into_iter().chain(items);
    all.filter_map(|(name, value)| Some((name, value.as_object()?.keys().collect()))).collect()
}
