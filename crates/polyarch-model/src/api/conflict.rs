//! Requests and responses of the conflict ledger ([`crate::ledger::Settled`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use polyarch_crdt::document::FieldEdit;
use polyarch_crdt::{Dot, FieldPath, Hlc, SealedContext, marker};
use polyarch_redis::Component;
use serde::{Deserialize, Serialize};

use crate::api::Supersede;
use crate::api::edit::Action;
use crate::codec;
pub use crate::ledger::review::Claim;
use crate::limits::wire;

/// The [rule](ConflictView::rule) of the fields of a remnant, which conflict with the removal of a required field.
pub const REMNANT_RULE: &str = "@required";

/// The filter of a conflict listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictQuery {
    /// Only this keyspace: its name, or its id as text.
    pub keyspace: Option<String>,
    /// Only this key of the keyspace.
    pub key: Option<Bytes>,
    /// Only conflicts in one of these states; empty means all but [`ConflictState::Benign`].
    ///
    /// A `Settled` conflict with omitted values can turn out to be `Benign`, so a request for benign conflicts also
    /// returns such a conflict.
    #[serde(deserialize_with = "codec::conflict_states")]
    pub states: Vec<ConflictState>,
    /// Only conflicts whose latest write is at or after this time, in Unix milliseconds.
    pub since_ms: u64,
    /// The maximum number of conflicts. A node can return fewer, and then reports that there are more.
    pub limit: u32,
    /// The order of the results.
    pub order: ConflictOrder,
    /// Only conflicts after this ledger position: [`ConflictPage::next`] of the previous page.
    pub after: Option<Bytes>,
}

impl ConflictQuery {
    /// The first page of all conflicts in some states, in ledger order.
    pub fn in_states(states: &[ConflictState], limit: u32) -> Self {
        let order = ConflictOrder::Ledger;
        Self { keyspace: None, key: None, states: states.to_vec(), since_ms: 0, limit, order, after: None }
    }

    /// Whether the query matches conflicts in this state.
    pub fn is_for(&self, state: ConflictState) -> bool {
        match self.states.is_empty() {
            true => state != ConflictState::Benign,
            false => self.states.contains(&state),
        }
    }

    /// Whether the query can match a conflict with missing values, which may turn out to be benign.
    pub fn may_be_for(&self, conflict: &ConflictView) -> bool {
        let is_unsure = conflict.state == ConflictState::Settled && conflict.lacks_values();
        self.is_for(conflict.state) || is_unsure && self.is_for(ConflictState::Benign)
    }
}

/// The order of a conflict listing. In either order, one response covers only part of the ledger.
///
/// A node examines at most 10,000 ledger entries for one response. To find the newest conflicts of the whole ledger, a
/// client reads all pages and keeps the newest results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictOrder {
    /// The newest conflicts of that part, newest first.
    Newest,
    /// All conflicts, in ledger order.
    Ledger,
}

/// The state of a conflict. Variants are appended only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConflictState {
    /// All values are live and no merge rule applies, so a decision is needed.
    Open,
    /// Open, and claimed by a reviewer.
    Claimed,
    /// All values are live, and a rule decides what reads return: the field's merge rule, or the latest value in an
    /// `lww` keyspace.
    Merged,
    /// A later write superseded all values.
    Settled,
    /// A later write superseded all values, and the values were equal.
    Benign,
}

impl ConflictState {
    /// All states, in order.
    pub const ALL: [Self; wire::CONFLICT_STATES_MAX] =
        [Self::Open, Self::Claimed, Self::Merged, Self::Settled, Self::Benign];

    /// The name on the command line and in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Claimed => "claimed",
            Self::Merged => "merged",
            Self::Settled => "settled",
            Self::Benign => "benign",
        }
    }

    /// The state of a conflict whose values one write superseded. A conflict with unknown values is not benign.
    pub fn of_settled(values: &[ConflictValue]) -> Self {
        let is_same = |pair: &[ConflictValue]| match (&pair[0].known, &pair[1].known) {
            (Some((_, one)), Some((_, other))) => one == other,
            _ => false,
        };
        // A single value was in conflict with another shape of its document.
        match values.len() > 1 && values.windows(2).all(is_same) {
            true => Self::Benign,
            false => Self::Settled,
        }
    }
}

/// A page of conflicts. Values that are too large for one response, or too slow to find, are omitted; request them
/// individually with [`ConflictValueQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictPage {
    /// The conflicts, in the requested order.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub conflicts: Vec<ConflictView>,
    /// Whether more conflicts match than the limit allows. They are older than all returned conflicts.
    pub has_more: bool,
    /// The ledger position of the next page; `None` at the end.
    pub next: Option<Bytes>,
    /// The session token that covers this response.
    pub token: Bytes,
}

/// Collects the newest conflicts of the whole ledger from the pages of a [`ConflictOrder::Newest`] query.
#[derive(Debug)]
pub struct NewestConflicts {
    page: ConflictPage,
    /// Conflicts older than an omitted one are dropped, or the list would have gaps.
    since: Hlc,
    limit: usize,
    value_bytes_max: usize,
}

impl NewestConflicts {
    /// Keeps at most `limit` conflicts, and none after the one whose values reach `value_bytes_max`.
    pub fn new(limit: u32, value_bytes_max: usize) -> Self {
        Self { page: ConflictPage::default(), since: Hlc::default(), limit: limit.max(1) as usize, value_bytes_max }
    }

    /// Adds a page, and returns the position of the next.
    pub fn add(&mut self, page: ConflictPage) -> Option<Bytes> {
        if let Some(oldest) = page.conflicts.last().filter(|_| page.has_more) {
            self.since = self.since.max(oldest.latest());
        }
        let (all, mut bytes) = (&mut self.page.conflicts, 0);
        all.extend(page.conflicts);
        all.sort_by_key(|conflict| Reverse(conflict.latest()));
        let is_kept = |conflict: &&ConflictView| {
            let fits = bytes < self.value_bytes_max;
            bytes += conflict.values.iter().flat_map(|one| &one.known).map(|(_, value)| value.len()).sum::<usize>();
            fits && conflict.latest() >= self.since
        };
        let kept = all.iter().take(self.limit).take_while(is_kept).count();
        self.page.has_more |= page.has_more || kept < all.len();
        all.truncate(kept);
        self.page.token = page.token;
        page.next
    }

    /// The conflicts, newest first.
    pub fn into_page(self) -> ConflictPage {
        self.page
    }
}

/// Values of one field that were written concurrently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictView {
    /// The name that the keyspace was created under.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The field as a JSON Pointer; empty for a value that is not a document.
    pub field: FieldPath,
    /// The conflict's state.
    pub state: ConflictState,
    /// The merge rule that applies, if any, or [`REMNANT_RULE`].
    pub rule: Option<String>,
    /// The values, ordered by dot.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub values: Vec<ConflictValue>,
    /// The reviewers' claims. Concurrent claims give more than one.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub claims: Vec<Claim>,
    /// The write that superseded all values.
    pub settled_by: Option<Settler>,
}

/// A value in a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictValue {
    /// The write set that wrote the value.
    pub dot: Dot,
    /// The write set's HLC timestamp and the value. `None` if they were omitted or this node no longer stores them;
    /// another node may. The bytes of a [delete](Self::is_delete) are no value.
    pub known: Option<(Hlc, Bytes)>,
}

impl ConflictValue {
    /// The bytes of every delete in a response, so that two deletes are equal. No register accepts them as a value.
    pub const DELETE: &[u8] = marker::PREFIX;

    /// Whether the write has deleted the key.
    pub fn is_delete(&self) -> bool {
        self.known.as_ref().is_some_and(|(_, value)| value == Self::DELETE)
    }

    /// The value, unless it is unknown or the write is a delete.
    pub fn value(&self) -> Option<&Bytes> {
        self.known.as_ref().map(|(_, value)| value).filter(|_| !self.is_delete())
    }
}

/// A request for one value of a conflict.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConflictValueQuery {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The field; empty for a value that is not a document.
    pub field: FieldPath,
    /// The write set that wrote the value.
    pub dot: Dot,
}

/// The write that resolved a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settler {
    /// The write's HLC timestamp.
    pub hlc: Hlc,
    /// The write set.
    pub dot: Dot,
    /// The client that resolved the conflict with [`ReviewAction::Resolve`]; `None` for any other write.
    pub reviewer: Option<String>,
}

/// A reviewer's action on the conflicts of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// The action.
    pub action: ReviewAction,
}

/// The action of a [`ReviewRequest`]. Variants are appended only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewAction {
    /// Claims the key's conflicts for this client.
    Claim {
        /// The duration of the claim, in milliseconds.
        for_ms: u64,
        /// Whether to claim the key even if another reviewer has claimed it.
        takes_over: bool,
    },
    /// Releases a claim.
    Release,
    /// Changes the key, and records the reviewer.
    Resolve {
        /// The change.
        action: Action,
        /// The values to supersede.
        supersede: Supersede,
    },
}

impl ReviewAction {
    /// Writes the `values` of the write `dot` again, and replaces only the values of its conflicts. `conflicts` are all
    /// those of the key.
    pub fn restoring(dot: Dot, values: BTreeMap<FieldPath, Bytes>, conflicts: &[ConflictView]) -> Self {
        // Conflicting shapes and types are listed separately, but are open together and resolved together.
        let settler = |conflict: &ConflictView| conflict.settled_by.as_ref().map(|settler| settler.dot);
        let has_write = |conflict: &&ConflictView| conflict.values.iter().any(|value| value.dot == dot);
        let settlers: BTreeSet<Option<Dot>> = conflicts.iter().filter(has_write).map(settler).collect();
        let related = conflicts.iter().filter(|conflict| settlers.contains(&settler(conflict)));
        let dots = related.flat_map(|conflict| &conflict.values).map(|value| value.dot);
        Self::Resolve { action: writing(values), supersede: Supersede::of_conflict(dots) }
    }
}

/// The action that writes conflicting values again. A value that is not a document has the empty path.
pub fn writing(mut values: BTreeMap<FieldPath, Bytes>) -> Action {
    // The write of an element also conflicts in the type, if the key had several.
    if values.len() > 1 {
        values.remove(Component::TYPE_PATH);
    }
    match values.remove("") {
        Some(value) if value == ConflictValue::DELETE => Action::Delete,
        Some(value) => Action::Put(value),
        None => {
            let edit = |(path, value)| FieldEdit { path, put: Some(value) };
            Action::SetFields(values.into_iter().map(edit).collect())
        }
    }
}

impl Supersede {
    /// The first byte of a context that has the GTIDs of a conflict. No sealed context has this version.
    const OF_CONFLICT: u8 = b'?';

    /// The values of a conflict, for [`ReviewAction::Resolve`]. Any other write rejects this context. It is not sealed,
    /// so it supersedes only values that the node has.
    pub fn of_conflict(dots: impl IntoIterator<Item = Dot>) -> Self {
        let mut bytes = vec![Self::OF_CONFLICT];
        polyarch_crdt::append_encoded(&BTreeSet::from_iter(dots), &mut bytes);
        Self::Shown(SealedContext::from_bytes(bytes))
    }

    /// The GTIDs that were passed to [`Supersede::of_conflict`]. `None` for any other context.
    pub fn conflict_dots(&self) -> Option<BTreeSet<Dot>> {
        let Self::Shown(context) = self else { return None };
        postcard::from_bytes(context.as_bytes().strip_prefix(&[Self::OF_CONFLICT])?).ok()
    }
}

impl ConflictView {
    /// The HLC timestamp of the latest write known to this node.
    pub fn latest(&self) -> Hlc {
        let values = self.values.iter().filter_map(|value| value.known.as_ref().map(|(hlc, _)| *hlc));
        values.chain(self.settled_by.as_ref().map(|settler| settler.hlc)).max().unwrap_or_default()
    }

    /// Whether the values are, or were, part of a remnant.
    pub fn is_remnant(&self) -> bool {
        self.rule.as_deref() == Some(REMNANT_RULE)
    }

    /// The state of a resolved conflict, given the values that are known now.
    pub fn settled_state(&self) -> ConflictState {
        if self.is_remnant() { ConflictState::Settled } else { ConflictState::of_settled(&self.values) }
    }

    /// Whether any of the conflict's values is missing.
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
    fn unknown_values_do_not_count_as_equal() {
        let state = |texts: [Option<&'static str>; 2]| ConflictState::of_settled(&texts.map(known_as));
        assert_eq!(state([Some("a"), Some("a")]), ConflictState::Benign);
        for texts in [[Some("a"), Some("b")], [Some("a"), None], [None, None]] {
            assert_eq!(state(texts), ConflictState::Settled, "{texts:?}");
        }
    }

    #[test]
    fn a_restore_names_only_the_values_of_its_own_conflict() {
        let dot = |seq| Dot::new(Origin::new(1, 7), seq);
        let conflict = |seqs: [u64; 2], settler: Option<u64>| ConflictView {
            keyspace: "k".to_owned(),
            key: "a".into(),
            field: FieldPath::opaque(),
            state: ConflictState::Settled,
            rule: None,
            values: seqs.map(|seq| ConflictValue { dot: dot(seq), known: None }).into(),
            claims: Vec::new(),
            settled_by: settler.map(|seq| Settler { hlc: Hlc::new(1, 0), dot: dot(seq), reviewer: None }),
        };
        let conflicts = [conflict([3, 4], None), conflict([1, 2], Some(3))];
        let delete = BTreeMap::from([(FieldPath::opaque(), Bytes::from_static(ConflictValue::DELETE))]);
        let ReviewAction::Resolve { action, supersede } = ReviewAction::restoring(dot(1), delete, &conflicts) else {
            panic!("a restore is a resolution");
        };
        assert_eq!(action, Action::Delete);
        assert_eq!(supersede.conflict_dots(), Some([dot(1), dot(2)].into()));
        assert_eq!(Supersede::all().conflict_dots(), None);
    }
}
