//! The input of an undo: the records at the start of a history, and all write sets since.

use std::collections::BTreeMap;

use polyarch_crdt::document::Declarations;
use polyarch_crdt::{AppliedSet, Dot, Origin};
use polyarch_model::api::KeyspaceView;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::replication::snapshot::SnapshotRecord;

/// A history, and the node at which it ends. It can be larger than memory, so a replay reads it several times.
#[expect(async_fn_in_trait, reason = "a replay stays on one thread")]
pub trait History {
    /// Why the history cannot be read or replayed.
    type Error: From<ReplayError>;

    /// The present time, in Unix milliseconds.
    fn now_ms(&self) -> u64;

    /// The write sets that precede the history.
    fn start(&self) -> &AppliedSet;

    /// The write sets up to the end of the history.
    fn end(&self) -> &AppliedSet;

    /// Whether the history has all values that existed at its start.
    fn is_complete(&self) -> bool;

    /// The node's keyspaces.
    async fn keyspaces(&self) -> Result<Vec<KeyspaceView>, Self::Error>;

    /// Those of them that store the entries of another keyspace.
    async fn history_keyspaces(&self) -> Result<Vec<KeyspaceView>, Self::Error> {
        Ok(Vec::new())
    }

    /// The declarations of one of the node's document keyspaces.
    async fn declarations(&self, keyspace: &str) -> Result<Declarations, Self::Error>;

    /// Passes the records of the full backup, if any, to `visit` in key order, until it returns `false`. A large record
    /// comes in pieces.
    async fn read_backup(&self, visit: &mut dyn FnMut(SnapshotRecord) -> bool) -> Result<(), Self::Error>;

    /// Passes the node's records to `visit`, and then extends the history to the present.
    async fn read_records(&mut self, visit: &mut dyn FnMut(SnapshotRecord)) -> Result<(), Self::Error>;

    /// Passes the write sets to `visit`, in causal order. They can repeat.
    async fn read_log(&self, visit: &mut dyn FnMut(WriteSet)) -> Result<(), Self::Error>;
}

/// Why the selected writes cannot be replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// A selected keyspace neither exists nor was dropped in the history.
    #[error("there is no keyspace `{0}`")]
    UnknownKeyspace(String),
    /// The history does not have the values of a dropped keyspace.
    #[error("keyspace `{0}` is older than the node's log")]
    OldKeyspace(String),
    /// The name of a keyspace that this write set has dropped now belongs to unrelated data.
    #[error("a different keyspace has taken the name `{0}` since {1}")]
    NameTaken(String, Dot),
    /// A selected keyspace was dropped during the undo.
    #[error("{0} has just dropped or truncated a keyspace")]
    JustDropped(Dot),
}

/// What each origin had applied at its last write set. A write set only lists what is new since the previous one.
#[derive(Default)]
pub(crate) struct Causality {
    /// All origins count as having seen what precedes the history.
    start: AppliedSet,
    seen: BTreeMap<Origin, AppliedSet>,
}

/// Passes each write set to `visit` once, in causal order, with the write sets that its writer had seen.
pub(crate) async fn read<H: History>(
    history: &H,
    visit: &mut dyn FnMut(WriteSet, &AppliedSet),
) -> Result<Causality, H::Error> {
    let mut causality = Causality { start: history.start().clone(), seen: BTreeMap::new() };
    history.read_log(&mut |write_set| causality.read(write_set, visit)).await?;
    Ok(causality)
}

impl Causality {
    /// Continues [`read`] with the next write set.
    pub(crate) fn read(&mut self, write_set: WriteSet, visit: &mut dyn FnMut(WriteSet, &AppliedSet)) {
        let dot = write_set.dot;
        let seen = self.seen.entry(dot.origin).or_insert_with(|| self.start.clone());
        // Increments can overlap.
        if !seen.includes(dot) {
            seen.join(write_set.dependencies.applied());
            visit(write_set, seen);
            seen.reach(dot);
        }
    }
}
