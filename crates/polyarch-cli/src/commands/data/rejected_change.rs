//! Finds the change that caused a node to reject a batch. The node's error does not identify it.

use std::collections::HashMap;

use bytes::Bytes;
use polyarch_client::{Action, Client, Error, KeyspaceKind, Refusal, Supersede};
use polyarch_crdt::counter::NUMBER_MAX;
use polyarch_crdt::document;
use polyarch_transfer::json::{BatchStep, LocatedStep};
use serde_json::Value;

use crate::terminal::quoted;

/// The line and the key of the change, for an error message.
pub(super) async fn locate(error: &Error, client: &Client, changes: &[LocatedStep]) -> Option<String> {
    let refusal = error.refusal().filter(|_| !error.is_outcome_unknown())?;
    let keyspaces = match refusal {
        Refusal::Document(_) | Refusal::DuplicateKey | Refusal::NotANumber(_) | Refusal::ElementTooLong { .. } => {
            client.keyspaces().await.unwrap_or_default()
        }
        _ => Vec::new(),
    };
    let kinds: HashMap<String, KeyspaceKind> =
        keyspaces.iter().flat_map(|view| [(view.name.clone(), view.kind), (view.id.to_string(), view.kind)]).collect();
    let has_context = |change: &&LocatedStep| matches!(change.step.supersede, Supersede::Shown(_));
    let change = match refusal {
        Refusal::DuplicateKey => {
            let (earlier, change) = first_repetition(changes, &kinds)?;
            return Some(format!("lines {earlier} and {}: key {}", change.line, quoted(&change.step.key)));
        }
        // Only the node can tell which of several contexts is invalid.
        Refusal::Context(_) if changes.iter().filter(has_context).count() == 1 => changes.iter().find(has_context),
        _ => changes.iter().find(|change| causes(&change.step, kinds.get(&change.step.keyspace).copied(), refusal)),
    }?;
    Some(format!("line {}: key {}", change.line, quoted(&change.step.key)))
}

fn causes(
    BatchStep { keyspace, key, action, checks, supersede, .. }: &BatchStep,
    kind: Option<KeyspaceKind>,
    refusal: &Refusal,
) -> bool {
    match (refusal, action) {
        (
            Refusal::Changed { keyspace: name, key: checked, .. }
            | Refusal::Outdated { keyspace: name, key: checked, .. }
            | Refusal::ConditionNotLocal { keyspace: name, key: checked },
            _,
        ) => keyspace == name && key == checked && (!checks.is_empty() || *supersede != Supersede::Held),
        (Refusal::NoOwner { keyspace: name, key: unowned }, _) => keyspace == name && key == unowned,
        (Refusal::UnknownKeyspace(name) | Refusal::MixedTransaction { other: name, .. }, _) => keyspace == name,
        (Refusal::WrongKind { keyspace: name, kind, .. }, Some(action)) => keyspace == name && !accepts(*kind, action),
        (Refusal::KeyTooLong { max, .. }, _) => key.len() as u64 > *max,
        (Refusal::ValueTooLong { max, .. }, Some(Action::Put(value) | Action::Patch(value))) => {
            value.len() as u64 > *max
        }
        (Refusal::ElementTooLong { max, .. }, Some(action)) if kind == Some(KeyspaceKind::Set) => {
            parts(action, kind).iter().flatten().any(|element| (key.len() + element.len()) as u64 > *max)
        }
        (Refusal::NotANumber(_), Some(Action::Put(value))) if kind == Some(KeyspaceKind::Counter) => {
            let number = String::from_utf8_lossy(value).trim().parse::<i128>();
            !number.is_ok_and(|number| number.unsigned_abs() <= NUMBER_MAX.unsigned_abs())
        }
        (Refusal::Document(_), Some(Action::Put(value) | Action::Patch(value))) if kind == Some(KeyspaceKind::Doc) => {
            !document::parse(value).is_ok_and(|document| document::leaves(&document).is_ok())
        }
        _ => false,
    }
}

fn accepts(kind: KeyspaceKind, action: &Action) -> bool {
    match action {
        Action::Patch(_) => kind == KeyspaceKind::Doc,
        Action::Add(_) | Action::Remove(_) => kind == KeyspaceKind::Set,
        Action::Increment(_) => kind == KeyspaceKind::Counter,
        _ => true,
    }
}

/// The first change of a key, field or element that an earlier line changes too, and that line.
fn first_repetition<'a>(
    changes: &'a [LocatedStep],
    kinds: &HashMap<String, KeyspaceKind>,
) -> Option<(u64, &'a LocatedStep)> {
    let (mut keys, mut seen_parts) = (HashMap::new(), HashMap::new());
    changes.iter().find_map(|change| {
        let BatchStep { keyspace, key, action, .. } = &change.step;
        let parts = parts(action.as_ref()?, kinds.get(keyspace).copied());
        let earlier = match (keys.insert((keyspace, key), (change.line, parts.is_none())), &parts) {
            (Some((line, true)), _) | (Some((line, _)), None) => Some(line),
            _ => parts.iter().flatten().find_map(|part| seen_parts.get(&(keyspace, key, part.clone())).copied()),
        };
        seen_parts.extend(parts.into_iter().flatten().map(|part| ((keyspace, key, part), change.line)));
        earlier.map(|line| (line, change))
    })
}

/// The elements or fields that an action changes; `None` if it changes the entire key.
fn parts(action: &Action, kind: Option<KeyspaceKind>) -> Option<Vec<Bytes>> {
    match action {
        Action::Add(elements) | Action::Remove(elements) => Some(elements.clone()),
        Action::Put(element) if kind == Some(KeyspaceKind::Set) => Some(vec![element.clone()]),
        Action::Patch(patch) => Some(fields(&document::parse(patch).ok()?, "")),
        _ => None,
    }
}

/// A unique name for each leaf of a patch.
fn fields(value: &Value, path: &str) -> Vec<Bytes> {
    match value {
        Value::Object(members) => {
            members.iter().flat_map(|(name, member)| fields(member, &format!("{path}{name:?}"))).collect()
        }
        _ => vec![path.to_owned().into()],
    }
}
