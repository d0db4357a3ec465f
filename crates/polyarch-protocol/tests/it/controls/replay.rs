//! Entries are replayed as the help of `polyarch history` describes, without the code that writes them.

use polyarch_model::api::causes::SupersedeError;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::json;

use super::*;

/// The version after an entry, or with `is_reverse` the one before it. An absent document is null.
pub(super) fn replayed(document: &Value, entry: &Value, is_reverse: bool) -> Value {
    let mut document = document.clone();
    let mut changes = entry["changes"].as_array().unwrap().clone();
    if is_reverse {
        changes.reverse();
    }
    let mut placed = Vec::new();
    for change in &changes {
        let path = change["path"].as_str().unwrap();
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        let old = change["old"].get(0).cloned();
        let sum =
            change["added"].as_i64().map(|added| json!(old.as_ref().map_or(0, |old| old.as_i64().unwrap()) + added));
        let new = change.get("new").cloned().or(sum);
        if let Some(index) = change[if is_reverse { "old_index" } else { "index" }].as_u64() {
            placed.push((index as usize, path.trim_end_matches("/id").to_owned()));
        }
        let (from, to) = if is_reverse { (new, old) } else { (old, new) };
        if change["moved"] != true && !apply(&mut document, &parts, from.is_some(), to) {
            document = Value::Null;
        }
    }
    placed.sort();
    let lists = |document: &mut Value, path: &str| {
        let (list, id) = path.split_once("/~[id]").unwrap();
        (document.pointer_mut(list).unwrap().take(), list.to_owned(), id.parse::<Value>().unwrap())
    };
    let mut moved = Vec::new();
    for (index, path) in &placed {
        let (mut items, list, id) = lists(&mut document, path);
        let at = items.as_array().unwrap().iter().position(|item| item["id"] == id).unwrap();
        moved.push((list.clone(), *index, items.as_array_mut().unwrap().remove(at)));
        *document.pointer_mut(&list).unwrap() = items;
    }
    for (list, index, item) in moved {
        document.pointer_mut(&list).unwrap().as_array_mut().unwrap().insert(index, item);
    }
    document
}

/// Returns whether the value remains.
fn apply(value: &mut Value, parts: &[&str], existed: bool, new: Option<Value>) -> bool {
    let Some((part, rest)) = parts.split_first() else { return new.map(|new| *value = new).is_some() };
    if let Some(items) = value.as_array_mut() {
        if let Some(element) = part.strip_prefix("~[]") {
            let removed: Value = serde_json::from_str(element).unwrap();
            items.retain(|item| *item != removed);
            items.extend(new.map(|_| element.parse::<Value>().unwrap()));
            items.sort_by_key(Value::to_string);
        } else if let Some(id) = part.strip_prefix("~[id]").map(|id| id.parse::<Value>().unwrap()) {
            if items.iter().all(|item| item["id"] != id) {
                items.push(json!({"id": id}));
            }
            let at = items.iter().position(|item| item["id"] == id).unwrap();
            // The id is removed in any order among the other members.
            let remains = apply(&mut items[at], rest, existed, new);
            if !remains || items[at].get("id").is_none() {
                items.remove(at);
            }
            items.retain(|item| rest == ["id"] || remains || item["id"] != id);
        } else {
            let at: usize = part.parse().unwrap();
            if rest.is_empty() && !existed {
                items.insert(at, Value::Null);
            }
            if !apply(&mut items[at], rest, existed, new) {
                items.remove(at);
            }
        }
        return true;
    }
    if !value.is_object() {
        *value = json!({});
    }
    if !apply(&mut value[*part], rest, existed, new) {
        value.as_object_mut().unwrap().remove(*part);
    }
    value.as_object().is_some_and(|members| !members.is_empty())
}

fn values() -> impl Strategy<Value = Value> {
    let scalar = select(vec![json!(1), json!(2), json!(null), json!("x".repeat(1_200)), json!({}), json!([])]);
    scalar.prop_recursive(3, 24, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            prop::collection::btree_map(select(vec!["a", "b", "c"]), inner, 0..3).prop_map(Value::from_iter),
        ]
    })
}

fn documents() -> impl Strategy<Value = Value> {
    let line = |id: u8| (Just(id), 0..2).prop_map(|(id, n)| json!({"id": id, "n": n}));
    let lines =
        (line(1), line(2), line(3), line(4)).prop_flat_map(|all| subsequence(<[Value; 4]>::from(all).to_vec(), 0..=4));
    let tags = subsequence(vec!["a", "b", "c"], 0..=3);
    let optional = |strategy: BoxedStrategy<Value>| prop::option::weighted(0.8, strategy);
    let members = [
        optional(values().boxed()),
        optional(values().boxed()),
        optional(lines.prop_shuffle().prop_map(Value::from).boxed()),
        optional(tags.prop_map(Value::from).boxed()),
        optional((0..4).prop_map(Value::from).boxed()),
    ];
    members.prop_map(|members| {
        let named = ["any", "whole", "lines", "tags", "sum"].into_iter().zip(members);
        Value::from_iter(named.filter_map(|(name, member)| Some((name, member?))))
    })
}

proptest! {
    #[test]
    fn entries_lead_from_each_version_to_the_next_and_back_to_before_a_delete(
        declarations in select(vec!["", "/whole=@whole /lines=@list:id /tags=@set /sum=@sum"]),
        steps in prop::collection::vec((documents(), 0..8), 1..12),
    ) {
        let node = &mut with_history(declarations);
        let mut versions = vec![Value::Null];
        for (document, way) in steps {
            let text = document.to_string();
            let commit = match way {
                0 => delete(),
                1 | 2 => patch(&text),
                3 => set("", Some(&text)),
                4 | 5 => over(put(&text), &read(node).1),
                _ => put(&text),
            };
            let written = match write(node, "ada", commit.clone()) {
                Err(Refusal::Context(SupersedeError::ChangedSum { .. })) => {
                    write(node, "ada", over(commit, &Supersede::all()))
                }
                written => written,
            };
            let is_written = written.unwrap().dot.is_some();
            let version = read(node).0;
            prop_assert_eq!(is_written, Some(&version) != versions.last());
            versions.extend(is_written.then_some(version));
        }
        let entries = entries(node);
        prop_assert_eq!(entries.len() + 1, versions.len());
        for (entry, pair) in entries.iter().zip(versions.windows(2)) {
            prop_assert_eq!(&replayed(&pair[0], entry, false), &pair[1], "{}", entry);
            prop_assert_eq!(&replayed(&pair[1], entry, true), &pair[0], "{}", entry);
        }
    }
}
