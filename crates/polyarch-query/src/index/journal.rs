//! The changes of an index since a walk began. With them, the walk sees the entries of one moment although it releases the
//! lock, so it meets a document once however that moves.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Entry;

/// How the entries of an index differ from those at its start.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) added: BTreeSet<Entry>,
    pub(crate) removed: BTreeSet<Entry>,
}

/// The journals of the running walks.
#[derive(Default)]
pub(crate) struct Journals(Mutex<Vec<Weak<Mutex<Journal>>>>);

impl Journals {
    /// The journal is kept until it is dropped.
    pub(crate) fn start(&self) -> Arc<Mutex<Journal>> {
        let journal = Arc::default();
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&journal));
        journal
    }

    pub(super) fn note_added(&mut self, entry: &Entry) {
        self.note(|journal| _ = journal.added.insert(entry.clone()));
    }

    pub(super) fn note_removed(&mut self, entry: &Entry) {
        self.note(|journal| {
            if !journal.added.remove::<Entry>(entry) {
                let is_new = journal.removed.insert(entry.clone());
                debug_assert!(is_new, "an entry returns only as an added one");
            }
        });
    }

    fn note(&mut self, change: impl Fn(&mut Journal)) {
        self.0.get_mut().retain(|journal| journal.upgrade().map(|journal| change(&mut journal.lock())).is_some());
    }
}
