//! What an undo asks the node for: first the selected writes, and then the history of their keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_model::api::commit::Commit;
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::cluster::schema::dropped_keyspace;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::undo_filter::UndoFilter;
use polyarch_transfer::bulk::RunId;
use polyarch_undo::{History as _, Selection};

use super::history::History;
use super::now_ms;
use super::survey::AHEAD_MS_MAX;
use crate::failure::Failure;

/// The size of the keys in a request. A keyspace whose keys exceed it is read completely.
const KEYS_BYTES_MAX: usize = 256 << 10;

/// The writes that a selection may have. The GTIDs of its runs are not known yet.
pub(super) fn of_writes(selection: &Selection, runs: &[RunId]) -> UndoFilter {
    let mut filter = UndoFilter::default();
    filter.gtids.clone_from(&selection.gtids);
    filter.periods.extend(selection.period.iter().map(|period| (*period.start(), *period.end())));
    filter.marks.extend(runs.iter().map(|run| Bytes::copy_from_slice(&run.mark())));
    filter
}

/// Adds all that the replay of those writes needs. `None` if one drops a keyspace, which selects all its keys.
pub(super) async fn with_keys(
    mut filter: UndoFilter,
    selection: &Selection,
    history: &History,
) -> Result<Option<UndoFilter>, Failure> {
    // A set and a Redis key consist of several records.
    let keyspaces = history.keyspaces().await?.into_iter();
    let by_key: BTreeSet<KeyspaceId> =
        keyspaces.filter(|one| one.kind != KeyspaceKind::Set && !one.id.is_redis()).map(|one| one.id).collect();
    let mut complete = BTreeSet::from([KeyspaceId::SYSTEM, KeyspaceId::IDS]);
    let mut has_drop = false;
    let mut bytes = 0;
    let mut add = |WriteSet { dot, hlc, changes, .. }| {
        let is_in_period = selection.period.as_ref().is_some_and(|period| period.contains(&hlc.millis()));
        if !is_in_period && !selection.gtids.contains(&dot) {
            return;
        }
        has_drop |= changes.iter().any(|change| dropped_keyspace(change).is_some());
        for change in changes.into_iter().filter(|change| change.keyspace.is_of_clients()) {
            if !by_key.contains(&change.keyspace) || bytes > KEYS_BYTES_MAX {
                complete.insert(change.keyspace);
            } else if filter.keys.entry(change.keyspace).or_default().insert(change.key.clone()) {
                bytes += 2 + change.key.len();
            }
        }
    };
    history.read_log(&mut add).await?;
    filter.keys.extend(complete.into_iter().map(|keyspace| (keyspace, BTreeSet::new())));
    // The notes of earlier undos, and the timestamps that show a wrong clock.
    filter.marks.push(Bytes::from_static(&Commit::UNDO_MARK));
    filter.periods.extend(selection.period.iter().map(|_| (now_ms() + AHEAD_MS_MAX, u64::MAX)));
    Ok((!has_drop).then_some(filter))
}
