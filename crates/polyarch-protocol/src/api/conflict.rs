//! Requests and responses of the conflict ledger ([`crate::Settled`]).

use bytes::Bytes;
use polyarch_crdt::{Dot, FieldPath, Hlc};
use serde::{Deserialize, Serialize};

use crate::api::Supersede;
use crate::api::edit::Action;
use crate::codec;
pub use crate::ledger::review::Claim;
use crate::limits::wire;

/// Which conflicts to tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictQuery {
    /// Only of this keyspace: its name, or its id as text.
    pub keyspace: Option<String>,
    /// Only of this key of it.
    pub key: Option<Bytes>,
    /// Only those in one of these states; none means all but [`ConflictState::Benign`].
    #[serde(deserialize_with = "codec::conflict_states")]
    pub states: Vec<ConflictState>,
    /// Only those whose latest write was at this time or later, Unix milliseconds.
    pub since_ms: u64,
    /// At most so many; a node may tell fewer, and says so.
    pub limit: u32,
    /// In which order.
    pub order: ConflictOrder,
    /// Only those behind a place in the ledger: [`ConflictPage::next`] of the page before.
    pub after: Option<Bytes>,
}

impl ConflictQuery {
    /// Whether it is for conflicts in this state.
    pub fn is_for(&self, state: ConflictState) -> bool {
        match self.states.is_empty() {
            true => state != ConflictState::Benign,
            false => self.states.contains(&state),
        }
    }

    /// The same of a conflict of which values may be missing: it may turn out to be benign.
    pub fn may_be_for(&self, conflict: &ConflictView) -> bool {
        let is_unsure = conflict.state == ConflictState::Settled && conflict.lacks_values();
        self.is_for(conflict.state) || is_unsure && self.is_for(ConflictState::Benign)
    }
}

/// In which order conflicts are told. A node goes through a part of its ledger for one answer, whichever it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictOrder {
    /// Of those in that part the newest, in order.
    Newest,
    /// All of them, as the ledger has them.
    Ledger,
}

/// Where a conflict stands. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConflictState {
    /// All values are there, and no rule decides: somebody has to.
    Open,
    /// The same, and somebody is about to.
    Claimed,
    /// All values are there, and a rule says what is shown of them: that of the field, or the latest in an `lww` keyspace.
    Merged,
    /// A later write took the place of all of them.
    Settled,
    /// A later write took the place of all of them, and they were the same.
    Benign,
}

impl ConflictState {
    /// All of them, in order.
    pub const ALL: [Self; wire::CONFLICT_STATES_MAX] =
        [Self::Open, Self::Claimed, Self::Merged, Self::Settled, Self::Benign];

    /// As people read and write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Claimed => "claimed",
            Self::Merged => "merged",
            Self::Settled => "settled",
            Self::Benign => "benign",
        }
    }

    /// What a conflict is whose values one write took the place of. Of values that are not known nobody can say that
    /// they were the same.
    pub fn of_settled(values: &[ConflictValue]) -> Self {
        let is_same = |pair: &[ConflictValue]| match (&pair[0].known, &pair[1].known) {
            (Some((_, one)), Some((_, other))) => one == other,
            _ => false,
        };
        // One alone stood against another shape of its document.
        match values.len() > 1 && values.windows(2).all(is_same) {
            true => Self::Benign,
            false => Self::Settled,
        }
    }
}

/// Some conflicts. Values that are too long for one answer, or that would take too long to find, are left out, and are to
/// be asked for one by one ([`ConflictValueQuery`]).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictPage {
    /// In the order that was asked for.
    pub conflicts: Vec<ConflictView>,
    /// Whether there are more that were asked for, beyond the limit. They are older than all that are told.
    pub has_more: bool,
    /// Where the ledger goes on; `None` at its end.
    pub next: Option<Bytes>,
    /// A session that saw this passes it on.
    pub token: Bytes,
}

/// Values of one field that were written concurrently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictView {
    /// The name that the keyspace was created under.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The field, a JSON Pointer; empty for a value that is no document.
    pub field: FieldPath,
    /// Where it stands.
    pub state: ConflictState,
    /// The rule by which it is merged, if it is.
    pub rule: Option<String>,
    /// In order of their dots.
    pub values: Vec<ConflictValue>,
    /// Who is about to settle it: more than one where they did not know of each other.
    pub claims: Vec<Claim>,
    /// The write that took the place of all of them.
    pub settled_by: Option<Settler>,
}

/// A value in a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictValue {
    /// The write set that put it.
    pub dot: Dot,
    /// That write set's stamp and the value; `None` when they were left out, or this node no longer has them. Another one
    /// may.
    pub known: Option<(Hlc, Bytes)>,
}

/// Which value of a conflict to tell.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConflictValueQuery {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The field; empty for a value that is no document.
    pub field: FieldPath,
    /// The write set that put it.
    pub dot: Dot,
}

/// The write that settled a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settler {
    /// Its stamp.
    pub hlc: Hlc,
    /// The write set.
    pub dot: Dot,
    /// The client who settled it by a review ([`ReviewAction::Resolve`]); `None` for any other write.
    pub reviewer: Option<String>,
}

/// What a person does about the conflicts of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// What is done.
    pub action: ReviewAction,
}

/// See [`ReviewRequest`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewAction {
    /// Says that the client is about to settle them.
    Claim {
        /// For how long, in milliseconds.
        for_ms: u64,
        /// Also where somebody else says so already.
        takes_over: bool,
    },
    /// Takes a claim back.
    Release,
    /// Changes the key, and notes who did.
    Resolve {
        /// The change.
        action: Action,
        /// What it takes the place of: in an `lww` keyspace, too, no more than this says.
        supersede: Supersede,
    },
}

impl ConflictView {
    /// The stamp of its latest write, as far as known here.
    pub fn latest(&self) -> Hlc {
        let values = self.values.iter().filter_map(|value| value.known.as_ref().map(|(hlc, _)| *hlc));
        values.chain(self.settled_by.as_ref().map(|settler| settler.hlc)).max().unwrap_or_default()
    }

    /// Whether it names values without having them.
    pub fn lacks_values(&self) -> bool {
        self.values.iter().any(|value| value.known.is_none())
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;

    fn known_as(text: Option<&'static str>) -> ConflictValue {
        let known = text.map(|text| (Hlc::new(1, 0), Bytes::from_static(text.as_bytes())));
        ConflictValue { dot: Dot::new(Origin::new(1, 7), 1), known }
    }

    #[test]
    fn values_that_are_not_known_are_not_taken_for_the_same() {
        let state = |texts: [Option<&'static str>; 2]| ConflictState::of_settled(&texts.map(known_as));
        assert_eq!(state([Some("a"), Some("a")]), ConflictState::Benign);
        for texts in [[Some("a"), Some("b")], [Some("a"), None], [None, None]] {
            assert_eq!(state(texts), ConflictState::Settled, "{texts:?}");
        }
    }
}
