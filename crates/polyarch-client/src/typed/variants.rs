//! Enum variants: those that an old type reads as its `#[serde(other)]`, and those whose fields would be mixed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use polyarch_crdt::FieldPath;
use polyarch_crdt::document::member_path;
use polyarch_model::api::{Report, Response};
use polyarch_model::cluster::catalog::KeyspaceKind;
use serde_json::Value;

use super::decoding::values_in;
use super::model::Model;
use crate::client::Client;

/// The most paths of a keyspace that are examined, because the keys of a map have no end.
const EXAMINED_MAX: usize = 64;

/// The paths of the objects that this process has examined, by keyspace.
static EXAMINED: Mutex<BTreeMap<String, BTreeSet<String>>> = Mutex::new(BTreeMap::new());

/// The strings of `stored` that the type has read as something else. Other spellings of a time, a number or a UUID are
/// not among them.
pub(super) fn unknown_words<'a>(stored: &'a Value, before: &Value) -> BTreeSet<&'a str> {
    if stored == before {
        return BTreeSet::new();
    }
    let known: BTreeSet<String> = words(before).map(str::to_lowercase).collect();
    words(stored).filter(|word| !known.contains(&word.to_lowercase())).collect()
}

fn words(value: &Value) -> impl Iterator<Item = &str> {
    let is_word = |text: &&str| text.starts_with(char::is_alphabetic) && !text.contains(':');
    values_in(String::new(), value).filter_map(|(_, one)| one.as_str()).filter(is_word)
}

/// The changed form of a set, whose type has sorted its elements and united the unknown ones. Those stay as long as
/// their substitute does. `None` if it has elements that are not strings.
pub(super) fn with_unknown_words(stored: &[Value], before: &[Value], after: &[Value]) -> Option<Value> {
    fn texts(items: &[Value]) -> Option<BTreeSet<&str>> {
        items.iter().map(Value::as_str).collect()
    }
    let stored = texts(stored)?;
    let before = texts(before)?;
    let substitutes = &before - &stored;
    let remaining = substitutes.intersection(&texts(after)?).count();
    if remaining < substitutes.len() {
        return (remaining == 0).then(|| after.into());
    }
    let known = after.iter().filter_map(Value::as_str).filter(|word| !substitutes.contains(word));
    Some(known.chain(&stored - &before).collect())
}

/// Logs a warning for an enum whose fields merge separately, once for each path.
pub(super) async fn warn_of_mixing(client: &Client, keyspace: &str, model: Model, document: &Value) {
    let mut enums = new_objects(keyspace, document);
    enums.retain(|path| model.is_enum(document, path));
    if enums.is_empty() {
        return;
    }
    let schema = |response| if let Response::Schema(schema) = response { Some(schema) } else { None };
    let Ok(Some(schema)) = client.call(Report::Schema { keyspace: keyspace.to_owned() }, schema).await else {
        return;
    };
    let declared = schema.fields.declarations();
    enums.retain(|path| {
        !declared.is_whole(path) && !FieldPath::from(&**path).ancestors().any(|outer| declared.is_whole(outer))
    });
    if let Some(path) = enums.first().filter(|_| schema.kind == Some(KeyspaceKind::Doc) && !schema.is_certified) {
        tracing::warn!(
            keyspace,
            ?path,
            "concurrent edits can mix the variants of this enum; call `ensure`, or declare the path as `@whole`"
        );
    }
}

/// The objects outside arrays that were not examined before.
fn new_objects(keyspace: &str, document: &Value) -> Vec<String> {
    let mut all = EXAMINED.lock().unwrap_or_else(PoisonError::into_inner);
    let examined = all.entry(keyspace.to_owned()).or_default();
    let mut new = Vec::new();
    let mut open = VecDeque::from([(String::new(), document)]);
    while let Some((path, Value::Object(members))) = open.pop_front().filter(|_| examined.len() < EXAMINED_MAX) {
        open.extend(
            members.iter().filter(|(_, one)| one.is_object()).map(|(name, one)| (member_path(&path, name), one)),
        );
        if examined.insert(path.clone()) {
            new.push(path);
        }
    }
    new
}
