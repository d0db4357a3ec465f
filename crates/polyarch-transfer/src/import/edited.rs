//! The import of an edited export: it writes only the edited cells, and only if their fields are as they were exported.

use std::collections::BTreeMap;

use polyarch_client::{Action, Batch, Edit, Error, KeyspaceKind, Record, Refusal, SiblingView, Supersede};
use polyarch_crdt::Hlc;
use polyarch_crdt::document::{self, Declarations, is_within, member_at};
use serde_json::Value;

use super::damage::{damage, is_rounded};
use super::target::{Outcome, Target};
use crate::bulk::places;
use crate::bulk::preview::described;
use crate::bulk::update::checked_edits;
use crate::formats::source::Cells;
use crate::sheet::base::Base;
use crate::sheet::documents::fields;
use crate::text::quoted;

/// A key that changes during this many attempts is left to the operator.
const ATTEMPTS_MAX: usize = 8;

/// An exported row as the file has it now.
pub(super) struct EditedRow {
    pub(super) base: Base,
    pub(super) cells: Cells,
}

/// A row's edits, applied to the present value.
#[derive(Debug, PartialEq)]
struct Merged {
    value: Value,
    /// Whether a cell was ignored because a spreadsheet seems to have rounded it.
    has_rounded: bool,
    /// The paths of the cells that have changed the value.
    paths: Vec<String>,
}

impl EditedRow {
    fn edited(&self) -> impl Iterator<Item = (&str, Option<&Value>)> {
        let cells = self.cells.iter().map(|(path, value)| (&**path, value.as_ref()));
        cells.filter(|(path, value)| !self.base.had(path, *value))
    }

    /// Fails with the conflict.
    fn merge(&self, before: &Value, declarations: &Declarations) -> Result<Merged, String> {
        let present = fields(before);
        let mut merged = Merged { value: before.clone(), has_rounded: false, paths: Vec::new() };
        let mut edited: Vec<_> = self.edited().collect();
        // A new value can take the place of removed ones.
        edited.sort_by_key(|(_, new)| new.is_some());
        for (path, new) in edited {
            let old = present.get(path).copied();
            // An object that the user has typed into one cell is no single field.
            let held = member_at(&merged.value, path);
            if held == new || (old.is_none() && new.is_none()) || (old.is_none() && member_at(before, path) == new) {
                continue;
            }
            let is_emptied = held.is_none_or(|value| value.as_object().is_some_and(serde_json::Map::is_empty));
            let place = place_of(path);
            if !self.base.had(path, old) || (old.is_none() && !is_emptied) {
                return Err(format!("{place} was changed to {} after the export", described(held)));
            }
            let mut objects = path.match_indices('/').map(|(end, _)| &path[..end]);
            if let Some(whole) = objects.find(|object| declarations.is_whole(object))
                && let Some(other) = self.changed_within(whole, &present)
            {
                return Err(format!("{} was changed after the export, and is one value with {place}", quoted(other)));
            }
            if let Some(damage) = new.and_then(|new| damage(old, new)) {
                return Err(format!("{place} would become {}, {damage}", described(new)));
            }
            let is_scalar = new.is_some_and(|new| new.is_number() || new.is_boolean());
            if is_scalar && old.is_some_and(Value::is_string) && declarations.type_of(path).is_none() {
                let remedy = "begin the cell with an apostrophe, or change its type with `polyarch patch`";
                return Err(format!("{place} is text, and would become {}; {remedy}", described(new)));
            }
            let is_meant = |other: &&String| {
                other.eq_ignore_ascii_case(path) && self.cells.iter().all(|(own, _)| **own != ***other)
            };
            if let Some(other) = present.keys().filter(|_| old.is_none()).find(is_meant) {
                return Err(format!("it has {}, and the column is {place}; correct the header", quoted(other)));
            }
            if path.is_empty() && self.cells.iter().all(|(_, value)| value.is_none()) {
                return Err("its row is empty; `polyarch delete` removes a key".to_owned());
            }
            match new {
                Some(new) if old.is_some_and(|old| is_rounded(old, new)) => {
                    merged.has_rounded = true;
                    continue;
                }
                Some(new) => places::put(&mut merged.value, path, new.clone())?,
                None => remove(&mut merged.value, path)?,
            }
            merged.paths.push(path.to_owned());
        }
        Ok(merged)
    }

    /// A field of an object whose present value is neither the exported one nor that of its cell.
    fn changed_within<'a>(&'a self, object: &str, present: &'a BTreeMap<String, &Value>) -> Option<&'a str> {
        let columns = self.cells.iter().map(|(path, _)| &**path);
        let mut paths = columns.chain(present.keys().map(String::as_str)).filter(|path| is_within(path, object));
        paths.find(|path| {
            let value = present.get(*path).copied();
            let is_in_cell = self.cells.iter().any(|(own, cell)| **own == **path && cell.as_ref() == value);
            !self.base.had(path, value) && !is_in_cell
        })
    }
}

fn place_of(path: &str) -> String {
    if path.is_empty() { "its value".to_owned() } else { quoted(path) }
}

/// Removes a field, and the objects above it that have no other.
fn remove(document: &mut Value, path: &str) -> Result<(), String> {
    let Some((outer, _)) = path.rsplit_once('/') else {
        *document = serde_json::Map::new().into();
        return Ok(());
    };
    places::take(document, path)?;
    let is_empty = member_at(document, outer).and_then(Value::as_object).is_some_and(serde_json::Map::is_empty);
    if is_empty { remove(document, outer) } else { Ok(()) }
}

impl Target {
    pub(super) async fn import_edits(&self, key: &[u8], row: &EditedRow) -> Result<Outcome, Error> {
        if row.edited().next().is_none() {
            return Ok(Outcome::Unchanged);
        }
        for _ in 0..ATTEMPTS_MAX {
            let current = self.client.get(&self.keyspace, key).await?;
            let Some(current) = current.filter(|current| !current.siblings().is_empty()) else {
                return Ok(Outcome::Conflict("it was deleted after the export".to_owned()));
            };
            match self.write_edits(key, row, &current).await {
                Err(Error::Refused(Refusal::Changed { .. } | Refusal::Outdated { .. })) => {}
                outcome => return outcome,
            }
        }
        Ok(Outcome::Conflict("it changed before each attempt; repeat the import".to_owned()))
    }

    async fn write_edits(&self, key: &[u8], row: &EditedRow, current: &Record) -> Result<Outcome, Error> {
        let context = current.context().ok_or(Error::Refused(Refusal::NotJoined))?;
        let Ok(text) = current.single_value() else {
            return Ok(Outcome::Conflict("it has concurrent values; resolve them first".to_owned()));
        };
        let before = self.value_of(text);
        let Merged { value: after, has_rounded, paths } = match row.merge(&before, &self.declarations) {
            Ok(merged) => merged,
            Err(cause) => return Ok(Outcome::Conflict(cause)),
        };
        if has_rounded {
            let mut findings = self.findings();
            findings.rounded += 1;
            findings.first_rounded.get_or_insert_with(|| quoted(key));
        }
        if self.declarations.is_same("", &before, &after) {
            return Ok(Outcome::Unchanged);
        }
        if let Some(path) = self.rewritten(key, row.base.written, current, &paths).await? {
            return Ok(Outcome::Conflict(format!("{} was written again after the export", place_of(path))));
        }
        let (action, supersede) = match &after {
            // With a context, a number would be added to a sum, and so count again in a repeated import.
            _ if self.kind == KeyspaceKind::Doc => {
                match checked_edits(&self.declarations, &before, &after, current.conflicts()) {
                    Ok(edits) => (Action::SetFields(edits), Supersede::Held),
                    Err(cause) => return Ok(Outcome::Conflict(cause)),
                }
            }
            Value::String(text) => (Action::Put(text.clone().into()), current.shown()),
            other => (Action::Put(document::text(other)), current.shown()),
        };
        if self.is_dry_run {
            self.findings().preview.add(key, Some(&before), Some(&after));
            return Ok(Outcome::Put);
        }
        let edit = Edit { keyspace: self.keyspace.clone(), key: key.to_vec().into(), action, supersede };
        let write = |batch: Batch| batch.edit(edit.clone()).if_unchanged(&self.keyspace, key, context.clone()).local();
        self.commit_marked(&write).await.map(|()| Outcome::Put)
    }

    /// The first of the paths that has a later write than the export. Sales can return a stock to its exported number.
    async fn rewritten<'p>(
        &self,
        key: &[u8],
        exported: Hlc,
        current: &Record,
        paths: &'p [String],
    ) -> Result<Option<&'p str>, Error> {
        let has_later = |siblings: &[SiblingView]| siblings.iter().any(|sibling| sibling.hlc > exported);
        if !has_later(current.siblings()) {
            return Ok(None);
        }
        let explanation = self.client.explain(&self.keyspace, key).await?;
        let later = explanation.fields.iter().filter(|field| has_later(&field.siblings));
        let later: Vec<&str> = later.map(|field| field.path.as_str()).collect();
        let is_later = |path: &&str| later.iter().any(|field| is_within(field, path) || is_within(path, field));
        Ok(paths.iter().map(String::as_str).find(is_later))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sheet::Origin;

    /// The present value after the import of `cells`, in which `null` is an empty cell.
    fn merged(exported: &Value, cells: &Value, present: &Value) -> Result<Value, String> {
        let base = Base::parse(Origin::TEST, b"k", &Base::cell(Origin::TEST, b"k", Hlc::default(), &fields(exported)))
            .unwrap();
        let cell = |(path, value): (&String, &Value)| (path[..].into(), (!value.is_null()).then(|| value.clone()));
        let row = EditedRow { base, cells: cells.as_object().unwrap().iter().map(cell).collect() };
        let mut declarations = Declarations::default();
        declarations.forms.push(("/address".parse().unwrap(), document::Form::Whole));
        row.merge(present, &declarations).map(|merged| merged.value)
    }

    #[test]
    fn only_edited_cells_are_written_and_a_repetition_changes_nothing() {
        let exported = json!({"price": "4.50", "qty": 10, "at": 0.123_456_789_012, "to": {"city": "Oslo"}});
        let present = json!({"price": "4.50", "qty": 8, "at": 0.123_456_789_012, "to": {"city": "Oslo"}, "new": 1});
        for (cells, changes) in [
            (json!({"/price": "4.5", "/qty": 10, "/at": 0.123_456_789, "/new": null}), json!({})),
            (json!({"/price": "4.8", "/qty": 10}), json!({"price": "4.8"})),
            (json!({"/qty": 8, "/shelf": "top"}), json!({"shelf": "top"})),
            (json!({"/at": 0.1235}), json!({"at": 0.1235})),
            (json!({"/to/city": null}), json!({"to": null})),
            (json!({"/to": "pickup", "/to/city": null}), json!({"to": "pickup"})),
            (json!({"/box": {"a": 1}}), json!({"box": {"a": 1}})),
        ] {
            let mut expected = present.as_object().unwrap().clone();
            expected.extend(changes.as_object().unwrap().clone());
            expected.retain(|_, value| !value.is_null());
            let expected = Value::from(expected);
            assert_eq!(merged(&exported, &cells, &present).as_ref(), Ok(&expected), "{cells}");
            assert_eq!(merged(&exported, &cells, &expected), Ok(expected), "{cells}");
        }
    }

    #[test]
    fn what_a_spreadsheet_has_damaged_is_not_written() {
        let stored = json!({"n": 12_345_678.91, "on": true, "city": "Łódź", "at": "2026-03-01T09:30:45Z", "v": "1.1"});
        for cells in [
            json!({"/n": "n/a"}),
            json!({"/on": "WAHR"}),
            json!({"/city": "?ód?"}),
            json!({"/x": "#REF!"}),
            json!({"/N": 1}),
            json!({"/city": 54321}),
        ] {
            assert!(merged(&stored, &cells, &stored).is_err(), "{cells}");
        }
        assert_eq!(merged(&stored, &json!({"/at": "2026-03-01T09:30:00+00:00"}), &stored).as_ref(), Ok(&stored));
        let edited = merged(&stored, &json!({"/n": 12_345_678.9, "/v": "1.10"}), &stored).unwrap();
        assert_eq!([&edited["n"], &edited["v"]], [&json!(12_345_678.9), &json!("1.10")]);
        assert!(merged(&json!("a"), &json!({"": null}), &json!("a")).is_err());
    }

    #[test]
    fn an_edit_of_a_changed_whole_object_is_a_conflict() {
        let exported = json!({"address": {"city": "Rome", "street": "Via Po"}, "n": 1});
        let cells = json!({"/address/city": "Rome", "/address/street": "Corso"});
        for address in [
            json!({"city": "Paris", "street": "Via Po"}),
            json!({"street": "Via Po"}),
            json!({"city": "Rome", "street": "Via Po", "floor": 2}),
        ] {
            assert!(merged(&exported, &cells, &json!({"address": address})).unwrap_err().contains("one value"));
        }
        let present = json!({"address": exported["address"], "n": 2});
        assert_eq!(merged(&exported, &cells, &present).unwrap()["address"]["street"], "Corso");
    }

    #[test]
    fn an_edit_of_a_changed_field_is_a_conflict() {
        let exported = json!({"a": 1, "b": 1, "c": 1});
        let present = json!({"a": 2, "c": 1, "d": 2, "e": {"x": 2}});
        for cells in [json!({"/a": 3}), json!({"/a": null}), json!({"/b": 3}), json!({"/d": 3}), json!({"/e": 3})] {
            assert!(merged(&exported, &cells, &present).unwrap_err().contains("after the export"), "{cells}");
        }
        assert!(merged(&exported, &json!({"/d/x": 3}), &present).is_err());
    }
}
