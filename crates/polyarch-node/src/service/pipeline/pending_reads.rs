//! The reads of a pipeline that are not evaluated yet, and the later writes that must wait for them.
//!
//! A read is evaluated when all earlier requests are answered. A later write that reached the driver before then could
//! be visible to the read. Only writes that the read could see wait: if all did, a connection that mixes reads and
//! writes would need one sync for each write.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use polyarch_model::api::{Read, Request, Write};

/// What a read can see.
#[derive(Debug, Clone)]
pub(super) enum ReadScope {
    /// One key. The keyspace is ignored, because a request can give either its name or its id.
    Key(Bytes),
    Everything,
}

impl ReadScope {
    pub(super) fn of(request: &Request) -> Self {
        match request {
            Request::Read(Read::Get { key, .. } | Read::Explain { key, .. } | Read::Lifetime { key, .. }) => {
                Self::Key(key.clone())
            }
            _ => Self::Everything,
        }
    }
}

/// The scopes of the pending reads, with the number of reads of each.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    keys: HashMap<Bytes, usize>,
    everything: usize,
}

impl PendingReads {
    pub(super) fn add(&mut self, scope: &ReadScope) {
        match scope {
            ReadScope::Key(key) => *self.keys.entry(key.clone()).or_default() += 1,
            ReadScope::Everything => self.everything += 1,
        }
    }

    pub(super) fn remove(&mut self, scope: ReadScope) {
        match scope {
            ReadScope::Key(key) => match self.keys.entry(key) {
                Entry::Occupied(reads) if *reads.get() == 1 => _ = reads.remove(),
                reads => _ = reads.and_modify(|reads| *reads -= 1),
            },
            ReadScope::Everything => self.everything -= 1,
        }
    }

    /// Whether a pending read could see the effect of this write.
    pub(super) fn would_see(&self, write: &Request) -> bool {
        match write {
            _ if self.everything > 0 => true,
            _ if self.keys.is_empty() => false,
            Request::Write(Write::Batch(batch)) => match batch.commit() {
                Some(commit) => commit.keys().any(|(_, key)| self.keys.contains_key(key)),
                None => batch.edits().iter().any(|edit| self.keys.contains_key(&edit.key)),
            },
            Request::Write(Write::NextIds(_)) => false,
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::api::edit::{Action, Edit};
    use polyarch_model::api::{Admin, Batch, Report, Supersede};
    use polyarch_model::cluster::catalog::KeyspaceKind;

    use super::*;

    fn delete(keys: &[&'static str]) -> Request {
        let edit = |key: &&'static str| Edit {
            keyspace: "k".to_owned(),
            key: Bytes::from_static(key.as_bytes()),
            action: Action::Delete,
            supersede: Supersede::Held,
        };
        Batch::of_edits(keys.iter().map(edit).collect()).into()
    }

    #[test]
    fn a_write_waits_until_all_reads_of_its_keys_are_evaluated() {
        let mut reads = PendingReads::default();
        let scope = ReadScope::Key("a".into());
        (0..2).for_each(|_| reads.add(&scope));
        assert!(!reads.would_see(&delete(&["b"])));
        let create = Admin::CreateKeyspace { name: "k".to_owned(), kind: KeyspaceKind::Mv };
        assert!(reads.would_see(&Request::Admin(create)));
        for _ in 0..2 {
            assert!(reads.would_see(&delete(&["b", "a"])));
            reads.remove(scope.clone());
        }
        assert!(!reads.would_see(&delete(&["a"])));
    }

    #[test]
    fn every_write_waits_for_a_read_that_is_not_of_one_key() {
        let mut reads = PendingReads::default();
        reads.add(&ReadScope::of(&Report::Digest.into()));
        assert!(reads.would_see(&delete(&["b"])));
        reads.remove(ReadScope::Everything);
        assert!(!reads.would_see(&delete(&["b"])));
    }
}
