//! The entries of history keyspaces. They name the authors of write sets, and are never reverted.

use std::collections::BTreeSet;

use polyarch_crdt::document;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet};

use crate::history::{self, History};
use crate::keyspaces::Dropped;
use crate::selection::Selection;

/// All generations of the history keyspaces.
pub(crate) async fn keyspaces<H: History>(history: &H, drops: &[Dropped]) -> Result<BTreeSet<KeyspaceId>, H::Error> {
    let present = history.history_keyspaces().await?;
    let is_history = |drop: &&Dropped| {
        drop.catalog.history_of(drop.id).is_some()
            || (drop.is_truncation && present.iter().any(|one| one.name == drop.name))
    };
    Ok(drops.iter().filter(is_history).map(|drop| drop.id).chain(present.iter().map(|one| one.id)).collect())
}

/// Selects the write sets of the author, and returns the keyspaces that have writes without an entry in the period. The
/// log also has the entries that were deleted since.
pub(crate) async fn select_author<H: History>(
    history: &H,
    keyspaces: &BTreeSet<KeyspaceId>,
    selection: &mut Selection,
) -> Result<BTreeSet<KeyspaceId>, H::Error> {
    let mut unattributed = BTreeSet::new();
    let Some(author) = selection.author.clone() else { return Ok(unattributed) };
    let is_entry = |change: &&Change| {
        keyspaces.contains(&change.keyspace) && change.field.as_str().is_empty() && !change.is_delete()
    };
    let mut note = |WriteSet { dot, hlc, changes, .. }, _: &_| {
        if !selection.has_time(hlc) {
            return;
        }
        let Some(text) = changes.iter().filter(is_entry).find_map(|change| change.effect.value()) else {
            return unattributed.extend(changes.iter().map(|change| change.keyspace));
        };
        let entry = document::read(text);
        if entry["by"] == author.as_str() && entry["gtid"] == dot.to_string().as_str() {
            selection.authored.insert(dot);
        }
    };
    history::read(history, &mut note).await?;
    Ok(&unattributed - keyspaces)
}
