//! A model of two sites predicts each decision of the manual's guards, and each stored value.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Record;
use polyarch_crdt::expiry::{self, NEVER};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::replay::replayed;
use super::*;
use crate::support::{Cluster, with_ttl};

const FIELDS: [&str; 5] = ["assignee", "items", "role", "stage", "total"];

fn guards() -> Value {
    let is_paid = ["/stage=paid or /stage=shipped"];
    json!({
        "frozen": {"when": is_paid, "protect": ["/total"], "allow": ["/stage"]},
        "forward": {"when": is_paid, "becomes": ["/stage none-of paid,shipped"]},
        "role": {"on": ["create", "update"], "protect": ["/role"]},
        "own": {"on": ["update"], "when": ["/assignee!={sub}"]},
        "discounts": {"each": "/items/*", "protect": ["/items/*/off"], "becomes": ["/items/*/off>20"]},
        "start": {"on": ["create"], "becomes": ["/stage none-of new"]},
    })
}

/// The value of one field. Its number is its place in time.
#[derive(Clone)]
struct Stored {
    number: usize,
    field: &'static str,
    value: Value,
}

/// What one site has received.
#[derive(Clone, Default)]
struct Site {
    written: Vec<Stored>,
    replaced: BTreeSet<(usize, &'static str)>,
}

impl Site {
    fn live(&self, field: &str) -> Vec<&Stored> {
        let mut live: Vec<&Stored> = self.written.iter().filter(|one| one.field == field).collect();
        live.retain(|one| !self.replaced.contains(&(one.number, one.field)));
        live.sort_by_key(|one| one.number);
        live.dedup_by_key(|one| one.number);
        live
    }

    /// The distinct values that count, the latest last. The first assignee wins.
    fn values(&self, field: &str) -> Vec<Value> {
        let mut values: Vec<Value> = self.live(field).iter().map(|one| one.value.clone()).collect();
        values.truncate(if field == "assignee" { 1 } else { usize::MAX });
        values.dedup();
        values
    }

    fn document(&self) -> Value {
        let members = FIELDS.iter().filter_map(|field| Some((*field, self.values(field).pop()?)));
        Some(Value::from_iter(members)).filter(|document| *document != json!({})).unwrap_or_default()
    }

    /// Returns the fields that change.
    fn write(&mut self, number: usize, edits: &BTreeMap<&'static str, Option<Value>>) -> BTreeSet<&'static str> {
        let mut changed = BTreeSet::new();
        for (field, value) in edits {
            if self.values(field) == Vec::from_iter(value.clone()) {
                continue;
            }
            let held = Vec::from_iter(self.live(field).iter().map(|one| (one.number, one.field)));
            self.replaced.extend(held);
            self.written.extend(value.clone().map(|value| Stored { number, field, value }));
            changed.insert(*field);
        }
        changed
    }

    fn is_paid(&self) -> bool {
        self.values("stage").iter().any(|stage| stage == "paid" || stage == "shipped")
    }
}

fn adds_discount(before: &Site, after: &Site) -> bool {
    let lines = |site: &Site| site.document()["items"].as_array().cloned().unwrap_or_default();
    let mut old = lines(before);
    let mut new = lines(after);
    if before.values("items").len() > 1 {
        old.clear();
    }
    new.retain(|line| old.iter().position(|one| one == line).map(|at| old.remove(at)).is_none());
    new.iter().enumerate().any(|(at, line)| line["off"] == 50 && old.get(at).is_none_or(|one| one["off"] != 50))
}

/// After concurrent writes, a document's values can have several deadlines, and an edit can change the first or the last.
/// Returns whether a value then expires.
fn deadline_of_edit(record: &Record, after: &Site, changed: &BTreeSet<&str>) -> Option<bool> {
    let deadlines_of = |field: &str| {
        let values = record.siblings(&format!("/{field}").as_str().into());
        Vec::from_iter(values.iter().map(|value| expiry::deadline_of_value(record, value.dot)))
    };
    let old = BTreeSet::from_iter(FIELDS.into_iter().flat_map(deadlines_of));
    let mut new = BTreeSet::from_iter(FIELDS.into_iter().filter(|one| !changed.contains(one)).flat_map(deadlines_of));
    if changed.iter().any(|field| !after.live(field).is_empty()) {
        new.retain(|deadline_ms| *deadline_ms == NEVER);
        new.insert(old.range(..NEVER).next_back().copied().unwrap_or(NEVER));
    }
    let old_span = (old.first()?, old.last()?);
    let new_span = (new.first()?, new.last()?);
    (old_span != new_span).then_some(*new_span.0 != NEVER)
}

/// `deadline` is whether the write gives the document a deadline, if it changes that.
fn is_rejected(before: &Site, after: &Site, changed: &BTreeSet<&str>, deadline: Option<bool>, name: &str) -> bool {
    let is_new = before.document().is_null();
    if changed.is_empty() && deadline.is_none() {
        return false;
    }
    if deadline == Some(true) || after.document().is_null() {
        return deadline == Some(true) || before.is_paid();
    }
    let stages = after.values("stage");
    let is_unpaid = stages.is_empty() || stages.iter().any(|stage| stage != "paid" && stage != "shipped");
    let is_of_another = before.values("assignee").iter().any(|one| one != name);
    (before.is_paid() && (changed.contains("total") || deadline.is_some()))
        || (before.is_paid() && is_unpaid && !changed.is_empty())
        || changed.contains("role")
        || (is_of_another && !changed.is_empty())
        || (changed.contains("items") && adds_discount(before, after))
        || (is_new && stages != ["new"])
}

#[derive(Debug, Clone)]
enum Step {
    Cut,
    Heal,
    Edit(&'static str, Option<Value>),
    /// A patch that also repeats all other fields.
    Form(&'static str, Value),
    Delete,
    Deadline(Option<u64>),
}

fn steps() -> impl Strategy<Value = Step> {
    let lines = prop::collection::vec(
        select(vec![json!({"sku": 1}), json!({"sku": 2, "off": 5}), json!({"sku": 3, "off": 50})]),
        0..4,
    );
    let of = |field: &'static str, values: Value| (Just(field), select(values.as_array().unwrap().clone()));
    let edit = prop_oneof![
        2 => of("stage", json!(["new", "new", "paid", "shipped"])),
        1 => of("total", json!([9, 90])),
        1 => of("role", json!(["clerk", "chief"])),
        1 => of("assignee", json!(["ada", "ada", "bob"])),
        2 => (Just("items"), lines.prop_map(Value::from)),
    ];
    prop_oneof![
        2 => Just(Step::Cut),
        1 => Just(Step::Heal),
        6 => edit.clone().prop_map(|(field, value)| Step::Edit(field, Some(value))),
        6 => edit.prop_map(|(field, value)| Step::Form(field, value)),
        2 => select(&FIELDS[..]).prop_map(|field| Step::Edit(field, None)),
        1 => Just(Step::Delete),
        2 => select(vec![Some(86_400_000), None]).prop_map(Step::Deadline),
    ]
}

/// The request of a step, and the values that it gives the fields.
fn request(step: &Step, site: &Site) -> (Commit, BTreeMap<&'static str, Option<Value>>) {
    match step {
        Step::Edit(field, value) => {
            let text = value.as_ref().map(Value::to_string);
            (set(&format!("/{field}"), text.as_deref()), [(*field, value.clone())].into())
        }
        Step::Form(field, value) => {
            let mut form = site.document();
            form[*field] = value.clone();
            let edits = FIELDS.iter().filter_map(|field| Some((*field, Some(form.get(*field)?.clone()))));
            (patch(&form.to_string()), edits.collect())
        }
        Step::Deadline(ttl_ms) => (with_ttl(Commit::default(), KEY, *ttl_ms), BTreeMap::new()),
        _ => (delete(), FIELDS.map(|field| (field, None)).into()),
    }
}

fn assert_stores(node: &mut Node, site: &Site) {
    let record = node.record(KEY);
    for field in FIELDS {
        let mut stored = record.siblings(&format!("/{field}").as_str().into()).to_vec();
        stored.sort_by_key(|sibling| sibling.hlc);
        let expected = site.live(field).into_iter().map(|one| one.value.clone());
        assert_eq!(Vec::from_iter(stored.iter().map(document::value_of)), Vec::from_iter(expected), "{field}");
    }
}

/// Returns the numbers of accepted and of rejected changes of the guarded logins.
fn run(steps: Vec<(Step, usize, &'static str)>) -> [usize; 2] {
    let mut cluster = Cluster::connected(2);
    create(&mut cluster.nodes[0], "/assignee=prefer:first");
    cluster.command(0, history("h", None)).unwrap();
    for (name, definition) in guards().as_object().unwrap() {
        cluster.command(0, guard(name, definition.clone())).unwrap();
    }
    cluster.heal();
    cluster.nodes.iter_mut().for_each(merge_by_built_in_rules);
    let mut sites = [Site::default(), Site::default()];
    let mut is_cut = false;
    let mut counts = [0; 2];
    for (number, (step, at, name)) in steps.into_iter().enumerate() {
        cluster.live_ms(10);
        match step {
            Step::Cut => is_cut = true,
            Step::Heal => is_cut = false,
            _ => {
                let node = &mut cluster.nodes[at];
                let before = &sites[at];
                let (commit, edits) = request(&step, before);
                let mut after = before.clone();
                let changed = after.write(number, &edits);
                let expires = |node: &mut Node| expiry::next_deadline(&node.record(KEY), node.now.wall_ms) != NEVER;
                let deadline = match step {
                    Step::Deadline(ttl_ms) if !before.document().is_null() => {
                        (ttl_ms.is_some() || expires(node)).then_some(ttl_ms.is_some())
                    }
                    _ if after.is_paid() && !before.is_paid() => None,
                    _ => deadline_of_edit(&node.record(KEY), &after, &changed),
                };
                let known = entries(node);
                let result = write(node, name, commit);
                let is_rejected = name != "admin" && is_rejected(before, &after, &changed, deadline, name);
                assert_eq!(matches!(result, Err(Refusal::Guarded(_))), is_rejected, "step {number}: {result:?}");
                counts[usize::from(is_rejected)] += usize::from(name != "admin" && !changed.is_empty());
                if !is_rejected {
                    result.unwrap();
                    assert!(before.is_paid() || !after.is_paid() || !expires(node), "a paid order expires");
                    let entry = entries(node).into_iter().find(|entry| !known.contains(entry));
                    assert_eq!(entry.is_some(), !changed.is_empty() || deadline.is_some(), "step {number}");
                    if let Some(entry) = entry {
                        assert_eq!(replayed(&before.document(), &entry, false), after.document(), "{entry}");
                    }
                    sites[at] = after;
                }
            }
        }
        if is_cut {
            cluster.isolate(&[0]);
        } else {
            cluster.heal();
            let other = sites[1].clone();
            sites[0].written.extend(other.written);
            sites[0].written.sort_by_key(|one| (one.number, one.field));
            sites[0].written.dedup_by_key(|one| (one.number, one.field));
            sites[0].replaced.extend(other.replaced);
            sites[1] = sites[0].clone();
        }
        cluster.nodes.iter_mut().zip(&sites).for_each(|(node, site)| assert_stores(node, site));
    }
    counts
}

#[test]
fn an_edit_of_the_last_permanent_value_counts_as_a_new_deadline() {
    let edit = |field, value| Step::Edit(field, Some(value));
    let steps = vec![
        (Step::Cut, 0, "admin"),
        (edit("total", json!(90)), 1, "admin"),
        (edit("stage", json!("new")), 0, "admin"),
        (Step::Deadline(Some(86_400_000)), 0, "admin"),
        (Step::Heal, 0, "admin"),
        (edit("items", json!([])), 0, "ada"),
        (edit("total", json!(9)), 0, "ada"),
    ];
    assert_eq!(run(steps), [1, 1]);
}

#[test]
fn the_model_predicts_each_decision_through_cuts_repetitions_merges_and_deadlines() {
    let step = (steps(), 0..2_usize, select(vec!["ada", "bob", "admin", "admin"]));
    let counts = std::cell::RefCell::new([0; 2]);
    let config = ProptestConfig { failure_persistence: None, ..Default::default() };
    let result = prop::test_runner::TestRunner::new(config).run(&prop::collection::vec(step, 1..60), |steps| {
        let new = run(steps);
        counts.borrow_mut().iter_mut().zip(new).for_each(|(count, new)| *count += new);
        Ok(())
    });
    assert!(result.is_ok(), "{result:?}");
    assert!(counts.borrow().iter().all(|count| *count > 200), "{counts:?}");
}
