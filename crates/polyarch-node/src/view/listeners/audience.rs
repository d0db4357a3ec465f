//! The listeners of one prefix, by what wakes them.

use std::cell::Cell;
use std::collections::HashMap;

use polyarch_crdt::document::{self, Declarations};
use polyarch_crdt::query::{ABSENT, Document, Filter, QueryPath, Test};
use polyarch_crdt::{FieldPath, Record, Sibling, expiry};

/// The most places of one listener. One with more values is woken by all changes.
const PLACES_MAX: usize = 2_000;

/// The changes under its prefixes that can affect a listener.
#[derive(Clone, Copy)]
pub(crate) enum Interest<'a> {
    All,
    /// Those of the key that equals the prefix.
    Key,
    /// Those of documents that match an [implied](Filter::implied) filter before or afterwards.
    Matching(&'a Filter),
}

/// Where a listener is in an audience.
pub(super) enum Place {
    All,
    Key,
    /// With these order keys at a path.
    Values(QueryPath, Vec<Vec<u8>>),
}

#[derive(Default)]
pub(super) struct Audience {
    all: Vec<u64>,
    of_key: Vec<u64>,
    by_path: Vec<ByValue>,
}

struct ByValue {
    path: QueryPath,
    ids: HashMap<Vec<u8>, Vec<u64>>,
    /// Those of all values.
    all: Vec<u64>,
}

impl Audience {
    /// The places for a listener with this number of prefixes.
    pub(super) fn places(&self, interest: Interest<'_>, prefixes: usize) -> Vec<Place> {
        let equalities = match interest {
            Interest::All => None,
            Interest::Key => return vec![Place::Key],
            Interest::Matching(filter) => self.equalities(filter),
        };
        let len = |place: &Place| if let Place::Values(_, keys) = place { keys.len() * prefixes } else { 0 };
        let few = equalities.filter(|places| (1..=PLACES_MAX).contains(&places.iter().map(len).sum::<usize>()));
        few.unwrap_or_else(|| vec![Place::All])
    }

    /// Values of which a matching document has one. It prefers those that few listeners have, because a value that all
    /// views share, such as an open status, is also common among documents.
    fn equalities(&self, filter: &Filter) -> Option<Vec<Place>> {
        let single = filter.tests().iter().filter_map(|(path, test)| match test {
            Test::OneOf(keys) => Some(vec![Place::Values(path.clone(), keys.clone())]),
            _ => None,
        });
        let alternatives = filter.choices().iter().filter_map(|choice| {
            let parts: Option<Vec<_>> = choice.iter().map(|one| self.equalities(one)).collect();
            Some(parts?.into_iter().flatten().collect())
        });
        let others = |place: &Place| {
            let Place::Values(path, keys) = place else { return None };
            let held = self.by_path.iter().find(|one| one.path == *path)?;
            Some(keys.iter().filter_map(|key| held.ids.get(key)).map(Vec::len).sum::<usize>())
        };
        single.chain(alternatives).min_by_key(|places| places.iter().filter_map(others).sum::<usize>())
    }

    /// Changes each list of ids that belongs to a place.
    pub(super) fn update(&mut self, place: &Place, change: impl Fn(&mut Vec<u64>)) {
        let (path, keys) = match place {
            Place::All => return change(&mut self.all),
            Place::Key => return change(&mut self.of_key),
            Place::Values(path, keys) => (path, keys),
        };
        let mut held = match self.by_path.iter().position(|one| one.path == *path) {
            Some(at) => self.by_path.swap_remove(at),
            None => ByValue { path: path.clone(), ids: HashMap::new(), all: Vec::new() },
        };
        change(&mut held.all);
        for key in keys {
            let mut ids = held.ids.remove(key).unwrap_or_default();
            change(&mut ids);
            if !ids.is_empty() {
                held.ids.insert(key.clone(), ids);
            }
        }
        if !held.all.is_empty() {
            self.by_path.push(held);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.of_key.is_empty() && self.by_path.is_empty()
    }

    /// Reports the listeners of a change. `keys_at` returns its document's old and new order keys, if they are known.
    pub(super) fn concerned<'a>(
        &'a self,
        is_prefix: bool,
        keys_at: impl Fn(&QueryPath) -> Option<Vec<Vec<u8>>>,
        mut report: impl FnMut(&'a Vec<u64>),
    ) {
        report(&self.all);
        if is_prefix {
            report(&self.of_key);
        }
        for held in &self.by_path {
            match keys_at(&held.path) {
                Some(keys) => keys.iter().filter_map(|key| held.ids.get(key)).for_each(&mut report),
                None => report(&held.all),
            }
        }
    }
}

/// The order keys that reads of some records have at a path, at any time. `None` if they depend on a merge rule, which is too
/// slow for the driver.
pub(crate) fn possible_keys(
    records: [&Record; 2],
    path: &QueryPath,
    declarations: &Declarations,
) -> Option<Vec<Vec<u8>>> {
    let is_contested = Cell::new(false);
    let merge = |_: &FieldPath, siblings: &[Sibling]| {
        is_contested.set(is_contested.get() || siblings.len() > 1);
        document::latest(siblings)
    };
    let mut keys = Vec::new();
    for record in records {
        let mut time_ms = 0;
        while time_ms != expiry::NEVER {
            let visible = record.visible(time_ms);
            let document = Document { kept: &declarations.required.split(&visible).kept, merge: &merge };
            match &path.values(document)[..] {
                [] if document.exists() => keys.push(ABSENT.to_vec()),
                values => keys.extend(values.iter().map(|value| path.key(value))),
            }
            time_ms = if record.has_expiry() { expiry::next_deadline(record, time_ms) } else { expiry::NEVER };
        }
    }
    (!is_contested.get()).then_some(keys)
}
