//! The write set that consecutive requests of a batch share, before it is proposed.
//!
//! **Architecture Invariant:** no request runs while the draft has changes of its keys. No request therefore needs to see
//! the draft, and change streams have every value that was written.
//!
//! Consecutive writes share one write set, and so one receipt, if their keys are disjoint. The leader proposes the
//! draft before any request that names one of its keys. A script, a watched transaction, a flush and a write of more
//! than 32 KiB each have a write set of their own. The replies of a shared write set name the same GTID, which only
//! native clients see.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_crdt::{Hlc, seeded_bug};
use polyarch_model::api::redis::{Commands, DatabaseId, Mode};
use polyarch_model::model::write_set::Change;
use polyarch_redis::{Flag, Invocation, KeyEvent, KeySpec};

use crate::replica::write::sizes::change_bytes;

/// The most bytes of changes and replies in a write set of several requests.
const BYTES_MAX: usize = 32 << 10;

/// What a request adds to a write set.
pub(in crate::replica) struct Part {
    /// The position of the request in its batch.
    pub(in crate::replica) index: usize,
    pub(in crate::replica) changes: Vec<Change>,
    /// The keys that changed in the sense of `WATCH`.
    pub(in crate::replica) modified: Vec<(DatabaseId, Vec<Bytes>)>,
    /// `None` if they were not recorded.
    pub(in crate::replica) events: Option<Vec<KeyEvent>>,
}

pub(in crate::replica) struct Draft {
    pub(in crate::replica) hlc: Hlc,
    pub(in crate::replica) parts: Vec<Part>,
    /// False if its one request is a read that records expiries.
    pub(in crate::replica) writes: bool,
    /// The keys of its requests, or `None` if no other request can join.
    keys: Option<BTreeSet<Bytes>>,
    bytes: usize,
}

impl Draft {
    /// Starts with the request whose outcome has `outcome_bytes`. `limit` is the configured size of a write set.
    pub(in crate::replica) fn new(
        hlc: Hlc,
        request: &Commands,
        part: Part,
        outcome_bytes: usize,
        limit: usize,
    ) -> Self {
        let bytes = bytes_of(&part, outcome_bytes);
        let writes = request.writes();
        let is_open = writes && bytes < BYTES_MAX && limit >= 2 * BYTES_MAX && names_its_keys(request);
        let keys = is_open.then(|| request.keys().map(|(_, key)| key.clone()).collect());
        Self { hlc, parts: vec![part], writes, keys, bytes }
    }

    /// The position of its last request in the batch.
    pub(in crate::replica) fn last_index(&self) -> usize {
        self.parts.last().map_or(0, |part| part.index)
    }

    /// The key events of its requests, if all were recorded.
    pub(in crate::replica) fn take_events(&mut self) -> Option<Vec<KeyEvent>> {
        let each: Option<Vec<_>> = self.parts.iter_mut().map(|part| part.events.take()).collect();
        Some(each?.into_iter().flatten().collect())
    }

    /// Whether a request gets the same outcome with and without the draft's changes.
    pub(in crate::replica) fn is_independent_of(&self, request: &Commands) -> bool {
        let Some(keys) = &self.keys else { return false };
        let overlaps = request.keys().any(|(_, key)| keys.contains(key)) && !seeded_bug("shared-keys-overlap");
        !overlaps && names_its_keys(request)
    }

    /// Adds an [independent](Self::is_independent_of) request. Returns false if it needs a write set of its own.
    pub(in crate::replica) fn add(&mut self, request: &Commands, part: Part, outcome_bytes: usize) -> bool {
        let bytes = self.bytes + bytes_of(&part, outcome_bytes);
        let Some(keys) = self.keys.as_mut().filter(|_| bytes <= BYTES_MAX && request.writes()) else { return false };
        keys.extend(request.keys().map(|(_, key)| key.clone()));
        self.parts.push(part);
        self.bytes = bytes;
        true
    }
}

fn bytes_of(part: &Part, outcome_bytes: usize) -> usize {
    let event_bytes: usize = part.events.iter().flatten().map(KeyEvent::bytes).sum();
    outcome_bytes + event_bytes + part.changes.iter().map(change_bytes).sum::<usize>()
}

/// Whether a request touches only the keys that it names, and no watch.
fn names_its_keys(request: &Commands) -> bool {
    let is_keyed = |(_, invocation): &(DatabaseId, Invocation)| {
        !matches!(invocation.spec().keys, KeySpec::Readable | KeySpec::Database)
            && invocation.keys().next().is_some()
            && !invocation.has(Flag::Script)
    };
    matches!(request.mode, Mode::Single | Mode::Transaction) && request.invocations().iter().all(is_keyed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 1 << 20;

    fn request(mode: Mode, line: &str) -> Commands {
        let invocation = Invocation::new(line.split(' ').map(str::to_owned)).unwrap();
        Commands::of(mode, vec![(DatabaseId::default(), invocation)])
    }

    fn single(line: &str) -> Commands {
        request(Mode::Single, line)
    }

    fn part() -> Part {
        Part { index: 0, changes: Vec::new(), modified: Vec::new(), events: None }
    }

    fn draft(line: &str, outcome_bytes: usize, limit: usize) -> Draft {
        Draft::new(Hlc::default(), &single(line), part(), outcome_bytes, limit)
    }

    #[test]
    fn only_requests_that_name_other_keys_are_independent() {
        let mut draft = draft("MSET a 1 b 2", 0, LIMIT);
        assert!(draft.add(&single("INCR c"), part(), 0));
        for line in ["GET d", "SET d 1", "LMOVE d e LEFT LEFT"] {
            assert!(draft.is_independent_of(&single(line)), "{line}");
        }
        for line in ["GET b", "INCR c", "RENAME d a", "DBSIZE", "KEYS *", "RANDOMKEY", "FLUSHDB", "EVAL return 1 d"] {
            assert!(!draft.is_independent_of(&single(line)), "{line}");
        }
        assert!(!draft.is_independent_of(&request(Mode::Watch, "EXISTS d")));
        assert!(!draft.is_independent_of(&request(Mode::Watched, "SET d 1")));
    }

    #[test]
    fn reads_and_large_requests_have_their_own_write_sets() {
        assert!(!draft("GET a", 0, LIMIT).is_independent_of(&single("SET b 1")));
        assert!(!draft("FLUSHDB", 0, LIMIT).is_independent_of(&single("SET b 1")));
        assert!(!draft("SET a 1", BYTES_MAX, LIMIT).is_independent_of(&single("SET b 1")));
        assert!(!draft("SET a 1", 0, BYTES_MAX).is_independent_of(&single("SET b 1")));
        let mut draft = draft("SET a 1", 1, LIMIT);
        assert!(!draft.add(&single("GET b"), part(), 0));
        assert!(!draft.add(&single("SET b 1"), part(), BYTES_MAX));
        assert!(draft.add(&single("SET b 1"), part(), BYTES_MAX - 1));
        assert_eq!(draft.parts.len(), 2);
    }
}
