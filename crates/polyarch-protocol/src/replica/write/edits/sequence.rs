//! Several edits of one key in a batch. Each is compared with the state before the batch, so none can undo an earlier one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::edit::{Action, Edit};
use polyarch_model::cluster::catalog::{Catalog, KeyspaceKind};

/// Rejects an edit that would have to replace or remove what an earlier edit of the batch writes.
pub(super) fn check(edits: &[Edit], catalog: &Catalog) -> Result<(), Refusal> {
    if !repeats_a_key(edits) {
        return Ok(());
    }
    // The keys that earlier edits write, with the elements that they add to a set.
    let mut written: BTreeMap<_, BTreeSet<&Bytes>> = BTreeMap::new();
    for Edit { keyspace, key, action, .. } in edits {
        let Some((id, definition)) = catalog.keyspace(keyspace) else { continue };
        let is_set = definition.kind == KeyspaceKind::Set;
        let undoes = written.get(&(id, key)).is_some_and(|added| match action {
            Action::Delete => true,
            Action::Put(_) => !is_set,
            Action::Remove(elements) => elements.iter().any(|element| added.contains(element)),
            _ => false,
        });
        if undoes {
            return Err(Refusal::DuplicateKey);
        }
        match action {
            Action::Delete | Action::Remove(_) => {}
            Action::Add(elements) => written.entry((id, key)).or_default().extend(elements),
            Action::Put(element) => written.entry((id, key)).or_default().extend(is_set.then_some(element)),
            _ => _ = written.entry((id, key)).or_default(),
        }
    }
    Ok(())
}

/// Whether two edits have the same key, in any keyspaces. That is rare, and cheaper to test.
fn repeats_a_key(edits: &[Edit]) -> bool {
    if edits.len() < 2 {
        return false;
    }
    let mut keys: Vec<&[u8]> = edits.iter().map(|edit| &edit.key[..]).collect();
    keys.sort_unstable();
    keys.windows(2).any(|pair| pair[0] == pair[1])
}
