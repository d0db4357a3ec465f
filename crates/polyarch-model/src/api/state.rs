//! Requests and responses of live state, and its cursor.

use bytes::Bytes;
use polyarch_crdt::AppliedSet;
use serde::{Deserialize, Serialize};

use crate::api::documents::RecordRead;
use crate::api::query::Condition;
use crate::api::watch::{Cursor, decode_cursor, encode_cursor};
use crate::model::keyspace::KeyspaceId;

/// It differs from the version of a [`Cursor`], so that neither is taken for the other.
const CURSOR_VERSION: u8 = 2;
const POSITION_VERSION: u8 = 3;

/// A request for the next page of live state. The node responds as soon as it has one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateRequest {
    /// The keyspace's name, or its id as text.
    pub keyspace: String,
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// The position of the client's copy, or `None` if it has no complete copy.
    pub after: Option<StateCursor>,
    /// The id of the last page that the client has received. If that was the last page of this connection, the node
    /// continues from its memory and ignores `after`.
    pub previous: Option<(u32, u64)>,
    /// How long the node may wait for a change, in milliseconds; at most a minute.
    pub wait_ms: u32,
    /// Only documents for which all of these hold.
    #[serde(deserialize_with = "crate::codec::changes")]
    pub conditions: Vec<Condition>,
    /// The options.
    pub options: StateOptions,
    /// The position of an incomplete copy, which replaces `after`.
    pub position: Option<StatePosition>,
    /// Whether large differences may arrive in several pages, as a listing does.
    pub is_in_parts: bool,
}

/// Further parts of a [`StateRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateOptions {
    /// Whether the prefix is one complete key.
    pub is_one_key: bool,
    /// Only this many of the first documents, from 1 to 1,000. An order needs it.
    pub limit: Option<u32>,
    /// The paths of the order, as in a query.
    #[serde(deserialize_with = "crate::codec::changes")]
    pub sort: Vec<String>,
    /// Whether that order is reversed.
    pub is_reverse: bool,
    /// As in a query.
    #[serde(deserialize_with = "crate::codec::changes")]
    pub defaults: Vec<(String, Bytes)>,
}

impl StateRequest {
    /// Makes this the request for the page after `page`.
    pub fn advance(&mut self, page: &StatePage) {
        self.previous = Some(page.id);
        if page.is_reset || page.cursor.is_some() {
            self.after.clone_from(&page.cursor);
            self.position = None;
        }
        if let Some(position) = &page.position {
            self.resume_at(position.clone());
        }
    }

    /// Continues the copy at a position.
    pub fn resume_at(&mut self, position: StatePosition) {
        let is_cursor = position.pass.is_none() && position.known_at_ms == position.cursor.clock_ms;
        self.after = is_cursor.then(|| position.cursor.clone());
        self.position = Some(position);
    }

    /// The keyspace of the client's copy, which may have been renamed.
    pub fn followed(&self) -> Option<KeyspaceId> {
        self.position.as_ref().map(|position| &position.cursor).or(self.after.as_ref()).map(StateCursor::keyspace)
    }
}

/// The response to a [`StateRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatePage {
    /// The node's server id, and a number that is unique in its process.
    pub id: (u32, u64),
    /// Whether the client must discard its copy first. This and the following pages then list all keys.
    pub is_reset: bool,
    /// Keys in order, as a read returns them. A key without siblings is absent.
    #[serde(deserialize_with = "crate::codec::large_items")]
    pub keys: Vec<(Bytes, RecordRead)>,
    /// The position of the copy after this page, if the copy is complete and current.
    pub cursor: Option<StateCursor>,
    /// A session token for reads that must include this page.
    pub token: Bytes,
    /// With a limit: all keys of the copy in their order, if that has changed.
    pub order: Option<Vec<Bytes>>,
    /// The position of the copy after this page, if the copy is incomplete.
    pub position: Option<StatePosition>,
}

impl StatePage {
    /// The position after this page, whether the copy is complete or not.
    pub fn end(&self) -> Option<StatePosition> {
        self.position.clone().or_else(|| self.cursor.clone().map(StatePosition::from))
    }
}

/// Where a client's stream of pages is, for the events that it derives from them.
#[derive(Debug, Clone, Default)]
pub struct StateProgress {
    is_listing: bool,
    is_synced: bool,
}

impl StateProgress {
    /// The progress of a stream that begins with this request.
    pub fn of(request: &StateRequest) -> Self {
        Self { is_listing: request.position.is_some(), is_synced: false }
    }

    /// Returns the cursor of the page's keys, which parts do not have, and that of the event `synced` if it follows.
    pub fn advance(&mut self, page: &StatePage) -> (Option<StateCursor>, Option<StateCursor>) {
        self.is_listing |= page.is_reset || page.position.is_some();
        self.is_synced &= !self.is_listing;
        let of_keys = page.cursor.clone().filter(|_| !self.is_listing);
        let synced = page.cursor.clone().filter(|_| !self.is_synced);
        if synced.is_some() {
            *self = Self { is_listing: false, is_synced: true };
        }
        (of_keys, synced)
    }
}

/// The position of a complete copy of live state. It is valid on every node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateCursor {
    /// The write sets that the copy includes.
    log: Cursor,
    /// Later write sets that the copy may include, because a read returns the latest value.
    ahead: AppliedSet,
    /// A hash of the keyspace, the readable prefixes, the conditions and the merge rules.
    selection: u64,
    /// The time at which deadlines were evaluated, in Unix milliseconds.
    clock_ms: u64,
}

impl StateCursor {
    /// The cursor of a copy that includes the write sets of `log`, and no others than those in `applied`.
    pub fn new(log: Cursor, applied: &AppliedSet, selection: u64, clock_ms: u64) -> Self {
        let ahead = applied.beyond_base().since(&log.passed.rest);
        Self { log, ahead, selection, clock_ms }
    }

    /// The keyspace that is followed.
    pub fn keyspace(&self) -> KeyspaceId {
        self.log.keyspace
    }

    /// The position in the log.
    pub fn log(&self) -> &Cursor {
        &self.log
    }

    /// The fingerprint of the selection.
    pub fn selection(&self) -> u64 {
        self.selection
    }

    /// The node's clock at that position, in Unix milliseconds.
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Whether a node with this applied-set has every write that the copy may include.
    pub fn is_included_in(&self, applied: &AppliedSet) -> bool {
        let passed = &self.log.passed;
        passed.base.is_none_or(|base| applied.includes(base))
            && applied.includes_all(&passed.rest)
            && applied.includes_all(&self.ahead)
    }

    /// The cursor as opaque bytes: version (2), the cursor in postcard, and a checksum (4).
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_cursor(CURSOR_VERSION, self)
    }

    /// Reads the result of [`StateCursor::to_bytes`]. Returns `None` for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode_cursor(CURSOR_VERSION, bytes)
    }
}

/// The position of a copy of live state that may be incomplete. It is valid on every node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatePosition {
    /// The cursor of the copy, apart from the rest of `pass` and from deadlines.
    pub cursor: StateCursor,
    /// The copy may not reflect the deadlines after this time, in Unix milliseconds.
    pub known_at_ms: u64,
    /// The position within an unfinished pass.
    pub pass: Option<PassPosition>,
}

/// How far a client has received the keys that differ between two positions of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PassPosition {
    /// The earlier position, or `None` in a listing.
    pub from: Option<Cursor>,
    /// The client has the keys up to this one.
    pub after: Option<Bytes>,
}

impl StatePosition {
    /// The position as opaque bytes: version (3), the position in postcard, and the checksum of a cursor (4).
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_cursor(POSITION_VERSION, self)
    }

    /// Reads the result of [`StatePosition::to_bytes`]. Returns `None` for any other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        decode_cursor(POSITION_VERSION, bytes)
    }
}

impl From<StateCursor> for StatePosition {
    fn from(cursor: StateCursor) -> Self {
        Self { known_at_ms: cursor.clock_ms, cursor, pass: None }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{Dot, Origin};

    use super::*;
    use crate::cluster::bases::BasedSet;

    fn applied(seqs: [u64; 2]) -> AppliedSet {
        (1..).zip(seqs).map(|(server_id, seq)| Dot::new(Origin::new(server_id, 1), seq)).collect()
    }

    fn cursor() -> StateCursor {
        let log = Cursor { cluster: 7, keyspace: KeyspaceId::SYSTEM, passed: BasedSet::from(&applied([3, 5])) };
        StateCursor::new(log, &applied([4, 5]), 9, 1_000)
    }

    #[test]
    fn a_cursor_needs_every_write_that_its_copy_may_include() {
        let included = [[3, 5], [4, 4], [4, 5], [9, 9]].map(|seqs| cursor().is_included_in(&applied(seqs)));
        assert_eq!(included, [false, false, true, true]);
    }

    #[test]
    fn the_cursors_of_changes_and_of_state_are_not_confused() {
        let cursor = cursor();
        assert_eq!(Cursor::from_bytes(&cursor.to_bytes()), None);
        assert_eq!(StateCursor::from_bytes(&cursor.log.to_bytes()), None);
        assert_eq!(StateCursor::from_bytes(&cursor.to_bytes()), Some(cursor));
    }

    #[test]
    fn synced_follows_a_resumption_and_each_listing_whose_keys_have_no_cursor() {
        let mut progress = StateProgress::default();
        let mut advance = |is_reset: bool, has_cursor: bool| {
            let page = StatePage { is_reset, cursor: has_cursor.then(cursor), ..StatePage::default() };
            let (of_keys, synced) = progress.advance(&page);
            (of_keys.is_some(), synced.is_some())
        };
        assert_eq!(advance(false, true), (true, true));
        assert_eq!(advance(false, true), (true, false));
        assert_eq!(advance(true, false), (false, false));
        assert_eq!(advance(false, true), (false, true));
        assert_eq!(advance(true, true), (false, true));
    }

    #[test]
    fn after_a_part_the_request_has_no_cursor() {
        let position = StatePosition { pass: Some(PassPosition::default()), ..cursor().into() };
        assert_eq!(StateCursor::from_bytes(&position.to_bytes()), None);
        let mut request = StateRequest { after: Some(cursor()), ..StateRequest::default() };
        request.advance(&StatePage { position: Some(position.clone()), ..StatePage::default() });
        assert_eq!((request.after, request.position), (None, Some(position)));
    }

    #[test]
    fn a_request_keeps_its_cursor_until_a_reset() {
        let mut request = StateRequest::default();
        request.advance(&StatePage { cursor: Some(cursor()), ..StatePage::default() });
        request.advance(&StatePage { id: (1, 2), ..StatePage::default() });
        assert_eq!((&request.after, request.previous), (&Some(cursor()), Some((1, 2))));
        request.advance(&StatePage { is_reset: true, ..StatePage::default() });
        assert_eq!(request.after, None);
    }
}
