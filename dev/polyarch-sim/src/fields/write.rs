//! One write: what the algebra makes of it, and what it means.

use std::collections::BTreeSet;
use std::fmt;

use polyarch_crdt::document::elements::{self, clash};
use polyarch_crdt::document::{
    self, Basis, DocumentError, Draft, FieldEdit, FieldWrite, Operation, WritingNode, is_within, member_at,
};
use polyarch_crdt::expiry::{self, Update};
use polyarch_crdt::{Dot, FieldPath};
use serde_json::{Map, Value, json};

use super::facts::{self, Event, Fact, History, Meaning};
use super::intents::{Intent, Intents};
use super::site::{DEADLINE_MS, Read, Site};
use super::workload::{Action, item_ids, paris};
use super::{Checked, checks, require};

/// The read on which a write is based.
pub(super) enum Reader {
    /// That of the writing node, without a context.
    Node,
    /// That of an absent key, without a context.
    Nothing,
    Context(Box<Site>),
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node => f.write_str("without a context"),
            Self::Nothing => f.write_str("over nothing"),
            Self::Context(site) => write!(f, "with the context of {} at {} ms", site.applied, site.now_ms),
        }
    }
}

/// The sweeper's write, if there is garbage.
pub(super) fn sweep(history: &History, site: &Site, is_stable: &dyn Fn(Dot) -> bool) -> Option<Event> {
    let mut writes = expiry::garbage(&site.record, site.now_ms);
    if writes.is_empty() {
        writes = elements::garbage(&site.record, &|sibling| is_stable(sibling.dot));
    }
    let meaning = Meaning { kills: history.facts_at(site).1.into_keys().collect(), ..Meaning::default() };
    (!writes.is_empty()).then(|| new_event(site, writes, meaning))
}

/// The write set of a client's or an administrator's action, unless it is rejected or changes nothing.
pub(super) fn event(
    history: &History,
    site: &Site,
    action: &Action,
    reader: &Reader,
    is_put: bool,
) -> Checked<Option<Event>> {
    let nothing = Site::new(0);
    let source = match reader {
        Reader::Node => site,
        Reader::Nothing => &nothing,
        Reader::Context(source) => source,
    };
    let write = Write { history, site, reader, source, read: source.read() };
    match action {
        Action::Declare(number) => {
            Ok(Some(Event { declares: Some(*number), ..new_event(site, Vec::new(), Meaning::default()) }))
        }
        Action::Expire => Ok(write.expire()),
        Action::Delete => write.remove(&FieldPath::opaque()),
        Action::Discard => {
            let is_absent =
                |path: &&FieldPath| write.before().and_then(|before| member_at(before, path.as_str())).is_none();
            write
                .read
                .remnants
                .iter()
                .map(|remnant| &remnant.path)
                .find(is_absent)
                .map_or(Ok(None), |path| write.remove(path))
        }
        _ => write.edit(action, is_put),
    }
}

fn new_event(site: &Site, writes: Vec<FieldWrite>, meaning: Meaning) -> Event {
    let (dot, hlc) = site.next();
    Event { dot, hlc, dependencies: site.applied.clone(), writes, declares: None, meaning }
}

struct Write<'a> {
    history: &'a History,
    site: &'a Site,
    reader: &'a Reader,
    /// The state that the client read.
    source: &'a Site,
    read: Read,
}

impl Write<'_> {
    fn before(&self) -> Option<&Value> {
        self.read.shown.as_ref().map(|shown| &shown.value)
    }

    /// The writes of an operation before deadlines are applied, and the remnants that they name for the ledger.
    fn draft(&self, operation: Operation<'_>) -> Result<(Vec<FieldWrite>, BTreeSet<FieldPath>), DocumentError> {
        let Site { applied, now_ms, .. } = self.site;
        let declarations = &self.site.schema().declarations();
        let basis = match self.reader {
            Reader::Node => Basis::Held,
            Reader::Nothing => Basis::Nothing,
            Reader::Context(_) => Basis::Context(&self.read.context),
        };
        let visible = self.site.record.visible(*now_ms);
        let draft = Draft::new(
            WritingNode { declarations, applied, dot: self.site.next().0, now_ms: *now_ms },
            &visible,
            basis,
        );
        let edits = draft.edits(operation, &|_| false)?;
        let mut writes = draft.complete(&edits, draft.field_writes(&edits));
        writes.retain(|write| write.put.is_some() || !write.supersedes.is_empty());
        let remnants =
            draft.remnants_of(writes.iter().filter(|write| !write.supersedes.is_empty()).map(|write| &write.path));
        Ok((writes, remnants))
    }

    fn expire(&self) -> Option<Event> {
        let Site { record, now_ms, .. } = self.site;
        let writes = expiry::complete(record, *now_ms, Vec::new(), Update::All(DEADLINE_MS));
        let meaning = Meaning {
            expiring: self.history.facts_at(self.site).0.into_keys().collect(),
            cleared: vec![String::new()],
            removed: ["a", "b", "c", "d"].map(str::to_owned).into(),
            ..Meaning::default()
        };
        (*now_ms < DEADLINE_MS && self.site.read().shown.is_some()).then(|| new_event(self.site, writes, meaning))
    }

    fn remove(&self, path: &FieldPath) -> Checked<Option<Event>> {
        let edits = [FieldEdit { path: path.clone(), put: None }];
        let operation = if path.as_str().is_empty() { Operation::Delete } else { Operation::Resolve(&edits) };
        match self.draft(operation) {
            Ok(drafted) => self.finish(drafted, &[(path.as_str().to_owned(), Intent::Remove)], None),
            // The reading site can require less than this one.
            Err(DocumentError::MissingMember { .. }) if self.source.schema_number() != self.site.schema_number() => {
                Ok(None)
            }
            Err(DocumentError::Outdated { path }) if checks::has_converted(self.site, self.source, &path) => Ok(None),
            Err(error) => Err(format!("a removal is rejected: {error}")),
        }
    }

    /// The document that the application writes. A new one has all required fields.
    fn after(&self, action: &Action) -> Option<(&'static str, Map<String, Value>)> {
        let required = self.source.schema().members("").into_iter();
        let new = required.map(|name| (name.to_owned(), if name == "addr" { paris() } else { json!(5) }));
        let mut after = self.before().and_then(Value::as_object).cloned().unwrap_or_else(|| new.collect());
        let old = |name: &str| self.before()?.get(name);
        let name = match action {
            Action::Edit(name, edit) => {
                let value = edit.perform(after.remove(*name).as_ref());
                after.extend(value.map(|value| ((*name).to_owned(), value)));
                (self.before().and_then(Value::as_object) != Some(&after)).then_some(name)
            }
            Action::Rewrite(name) => old(name).and(Some(name)),
            Action::Patch(name, None) => old(name).filter(|value| !value.is_object()).and(Some(name)),
            Action::Patch(name, Some(member)) => old(name)?.get(member).and(Some(name)),
            _ => None,
        };
        Some((name?, after))
    }

    fn edit(&self, action: &Action, is_put: bool) -> Checked<Option<Event>> {
        let Some((name, members)) = self.after(action) else { return Ok(None) };
        let after = Value::Object(members);
        let difference = |before| document::difference(before, &after).map_err(|error| error.to_string());
        // The specification has no resolution that keeps the changes of a sum. The clients' scenarios check that.
        if matches!(action, Action::Rewrite("n")) && self.read.context.dots(&"/n".into()).len() > 1 {
            return Ok(None);
        }
        let drafted = match (action, self.before()) {
            (Action::Rewrite(_), _) => {
                let put = Some(document::text(&after[name]));
                self.draft(Operation::Resolve(&[FieldEdit { path: FieldPath::from(&*format!("/{name}")), put }]))
            }
            (Action::Patch(_, None), _) => self.draft(Operation::Patch(&json!({name: after[name]}))),
            (Action::Patch(_, Some(member)), _) => {
                self.draft(Operation::Patch(&json!({name: {*member: after[name][member]}})))
            }
            // Without a context, a put also resolves conflicts.
            _ if is_put && !matches!(self.reader, Reader::Node) => self.draft(Operation::Put(&after)),
            (_, before) => self.draft(Operation::Fields(&difference(before.unwrap_or(&Value::Null))?)),
        };
        let (intents, has_invalid_ids) = self.intents(action, name, &after);
        let schema = self.site.schema();
        let is_invalid = has_invalid_ids || schema.lacks("", &after);
        // The node sees only hashes of the values that a writer leaves unchanged.
        let is_certain = self.before().is_none_or(|before| !schema.lacks("", before));
        let is_one_array = |(path, intent): &(String, Intent)| path == "/items" && matches!(intent, Intent::Value(_));
        let encloses_sums = schema.form("/items/*/qty") == "@sum" && intents.iter().any(is_one_array);
        match drafted {
            Ok(drafted) => {
                require(!is_invalid || !is_certain, || format!("the invalid document {after} is accepted"))?;
                self.finish(drafted, &intents, Some((name, &after)))
            }
            Err(DocumentError::EnclosedSum { .. }) if encloses_sums => Ok(None),
            Err(DocumentError::Outdated { .. }) if encloses_sums && self.site != self.source => Ok(None),
            Err(DocumentError::Outdated { .. }) => {
                require(checks::may_be_outdated(self.site, self.source, name), || {
                    "a write is rejected as outdated".to_owned()
                })?;
                Ok(None)
            }
            Err(error) => {
                require(is_invalid, || format!("the valid document {after} is rejected: {error}")).map(|()| None)
            }
        }
    }

    fn intents(&self, action: &Action, name: &str, after: &Value) -> (Vec<(String, Intent)>, bool) {
        let is_rewrite = matches!(action, Action::Rewrite(_));
        let visible = self.site.record.visible(self.site.now_ms);
        let knows_read = |path: &str| {
            let read = self.before().and_then(|before| member_at(before, path));
            visible.siblings(&path.into()).iter().any(|sibling| Some(&document::value_of(sibling)) == read)
                || read.is_some_and(|read| *read == json!({}))
        };
        let mut intents = Intents {
            read: self.read.shown.as_ref(),
            reading_schema: self.source.schema(),
            schema: self.site.schema(),
            adds: matches!(self.reader, Reader::Context(_)) && !is_rewrite,
            named: if let Action::Patch(_, Some(member)) = action { Some(format!("/{name}/{member}")) } else { None },
            knows_read: &knows_read,
            found: Vec::new(),
            has_invalid_ids: false,
        };
        if self.before().is_none() {
            intents.push("", Intent::Create);
        }
        for member in ["addr", "items", "n", "price", "tags"] {
            let old = self.before().and_then(|before| before.get(member));
            let is_named = member == name && !matches!(action, Action::Edit(..));
            // A rewritten scalar is an ordinary value.
            let is_anew = is_named && is_rewrite && old.is_some_and(|old| old.is_array() || old.is_object());
            if is_named || old != after.get(member) {
                intents.change(&format!("/{member}"), old.filter(|_| !is_anew), after.get(member));
            }
        }
        if *after == json!({}) {
            intents.push("", Intent::Value(json!({})));
        }
        (intents.found, intents.has_invalid_ids)
    }

    /// Applies the deadlines, and checks the result. `edit` has the changed member and the written document.
    fn finish(
        &self,
        (writes, remnants): (Vec<FieldWrite>, BTreeSet<FieldPath>),
        intents: &[(String, Intent)],
        edit: Option<(&str, &Value)>,
    ) -> Checked<Option<Event>> {
        let mut meaning = self.meaning(intents, &writes);
        let (held, expired) = self.history.facts_at(self.site);
        for (fact, _) in
            facts::omitted(&held, self.site.schema()).iter().filter(|(fact, _)| meaning.kills.contains(fact))
        {
            let is_named = remnants.iter().any(|remnant| is_within(&fact.path, remnant.as_str()));
            require(is_named, || format!("the ledger would not keep the discarded {fact:?}"))?;
        }
        if writes.is_empty() {
            let is_idle = meaning.facts.is_empty() && meaning.kills.is_empty();
            return require(is_idle, || format!("nothing is written for {intents:?}")).map(|()| None);
        }
        let is_present = self.site.read().shown.is_some();
        let expiring = self.history.expiring_at(self.site);
        let has_puts =
            writes.iter().any(|write| write.put.is_some() && document::sums::number_of_marks(&write.path).is_none());
        if is_present && has_puts && self.site.now_ms < DEADLINE_MS && facts::has_deadline(&held, &expiring) {
            let is_of_total = |fact: &&Fact, others: &Fact| fact.precedes(others) || others.precedes(fact);
            let continued = |fact: &&Fact| {
                let mut listed = held.keys().filter(|other| expiring.contains(other)).chain(meaning.facts.keys());
                listed.any(|other| is_of_total(fact, other))
            };
            meaning.expiring = held.keys().filter(continued).chain(meaning.facts.keys()).cloned().collect();
        }
        if edit.is_none() {
            meaning.kills.extend(expired.into_keys());
        }
        self.describe_items(&mut meaning, intents, edit);
        let update = if is_present { Update::Renew } else { Update::None };
        let Site { record, now_ms, origin, .. } = self.site;
        let writes = match edit {
            Some(_) => expiry::complete_keeping(record, *now_ms, writes, update, *origin, &[]),
            None => expiry::complete(record, *now_ms, writes, update),
        };
        let event = new_event(self.site, writes, meaning);
        if let Some((_, after)) = edit {
            checks::write(self.site, self.source, &event, after)?;
        }
        Ok(Some(event))
    }

    /// The facts that the intents add and remove.
    fn meaning(&self, intents: &[(String, Intent)], writes: &[FieldWrite]) -> Meaning {
        let dot = self.site.next().0;
        let (seen, _) = self.history.facts_at(self.source);
        let (held, _) = self.history.facts_at(self.site);
        let is_superseded = |fact: &Fact| {
            writes.iter().any(|write| write.path.as_str() == fact.path && write.supersedes.contains(&fact.dot))
        };
        let mut meaning =
            Meaning { saw: self.source.applied.clone(), schema: Some(self.site.schema_number()), ..Meaning::default() };
        let omitted = facts::omitted(&held, self.site.schema());
        for (path, intent) in intents {
            // A value of another shape stays if the node cannot record the conflict, or if it is kept by `{}`.
            let is_killed = |fact: &&Fact| match intent {
                Intent::Change(_) => false,
                Intent::Keep => fact.path == *path && is_superseded(fact),
                Intent::Value(_) | Intent::Base if clash(&fact.path, path) && !is_within(&fact.path, path) => {
                    fact.is_change || is_superseded(fact)
                }
                _ => is_within(&fact.path, path),
            };
            meaning.kills.extend(seen.keys().filter(is_killed).cloned());
            let discarded = omitted.iter().filter(|(_, remnant)| *intent == Intent::Create && is_within(remnant, path));
            meaning.kills.extend(discarded.map(|(fact, _)| fact.clone()));
            let fact = |is_change| Fact { path: path.clone(), is_change, dot };
            match intent {
                Intent::Value(value) => _ = meaning.facts.insert(fact(false), value.clone()),
                Intent::Base => {
                    meaning.facts.insert(fact(false), json!(0));
                    meaning.bases.insert(fact(false));
                }
                Intent::Change(amount) => _ = meaning.facts.insert(fact(true), amount.clone()),
                Intent::Keep => _ = meaning.facts.insert(fact(false), json!({})),
                Intent::Remove | Intent::Create => {}
            }
            if meaning.kills.iter().any(|fact| is_within(&fact.path, path)) {
                meaning.cleared.push(path.clone());
            }
        }
        // A write can restore a missing anchor or id, and repeat a value so that the ledger records a conflict of shapes.
        for FieldWrite { path, put, .. } in writes.iter().filter(|write| write.path.is_of_the_application()) {
            let fact = Fact { path: path.as_str().to_owned(), is_change: false, dot };
            let Some(value) =
                put.as_ref().map(|text| document::read(text)).filter(|_| !meaning.facts.contains_key(&fact))
            else {
                continue;
            };
            let repeated = held.iter().find(|(old, own)| old.path == fact.path && **own == value && is_superseded(old));
            let is_restored = fact.path.ends_with(']') || fact.path.ends_with("/id") || fact.path.ends_with("/sku");
            if is_restored {
                meaning.kills.extend(
                    seen.keys()
                        .filter(|old| clash(&old.path, &fact.path) && (old.is_change || is_superseded(old)))
                        .cloned(),
                );
            }
            if repeated.is_some() || is_restored {
                meaning.kills.extend(repeated.map(|(old, _)| old.clone()));
                meaning.facts.insert(fact, value);
            }
        }
        // With a change go the earlier ones of its process.
        let known = self.history.applied_at(self.source).chain(self.history.applied_at(self.site));
        let earlier = known.flat_map(|event| event.meaning.facts.keys());
        let earlier: Vec<Fact> =
            earlier.filter(|fact| meaning.kills.iter().any(|killed| fact.precedes(killed))).cloned().collect();
        meaning.kills.extend(earlier);
        meaning
    }

    fn describe_items(&self, meaning: &mut Meaning, intents: &[(String, Intent)], edit: Option<(&str, &Value)>) {
        let was = item_ids(self.before());
        let now = item_ids(edit.map(|(_, after)| after));
        let is_replaced = intents.iter().any(|(path, _)| is_within("/items", path));
        let is_killed = |id: &String| meaning.kills.iter().any(|fact| fact.path.contains(&format!("]\"{id}\"")));
        let ids = ["a", "b", "c", "d"].map(str::to_owned).into_iter();
        meaning.removed =
            ids.filter(|id| (is_replaced || !now.contains(id)) && (was.contains(id) || is_killed(id))).collect();
        let rank = |ids: &[String], id: &String| ids.iter().position(|other| other == id);
        let is_swapped = |one: &String, other: &String| {
            was.contains(other) && (rank(&was, one) < rank(&was, other)) != (rank(&now, one) < rank(&now, other))
        };
        // The read had only a change of such an item, because its insertion was removed or had not arrived.
        let (seen, _) = self.history.facts_at(self.source);
        let was_seen = |part: String| seen.keys().any(|fact| fact.path.contains(&part));
        let is_list_written = edit.is_some_and(|(name, _)| name == "items");
        let is_inserted_again =
            |id: &String| is_list_written && was_seen(format!("]\"{id}\"/")) && !was_seen(format!("]\"{id}\"/id"));
        meaning.moved = now
            .iter()
            .filter(|id| !was.contains(id) || is_inserted_again(id) || now.iter().any(|other| is_swapped(id, other)))
            .cloned()
            .collect();
        meaning.address = edit.and_then(|(_, after)| after.get("addr").cloned());
        if is_list_written {
            meaning.order = now;
        }
    }
}
