//! The reads of a pipeline that are not evaluated yet, and the later writes that must wait for them.
//!
//! A read is evaluated when all earlier requests are answered. A later write that reached the driver before then could
//! be visible to the read. Only writes that the read could see wait: if all did, a connection that mixes reads and
//! writes would need one sync for each write.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use polyarch_protocol::client::{Request, RequestV3};

/// What a read can see.
#[derive(Debug, Clone)]
pub(super) enum ReadScope {
    /// One key. The keyspace is ignored, because a request can give either its name or its id.
    Key(Bytes),
    Everything,
}

impl ReadScope {
    pub(super) fn of(request: &RequestV3) -> Self {
        match request.frozen() {
            Some(Request::Get { key, .. } | Request::Explain { key, .. } | Request::Lifetime { key, .. }) => {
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
    pub(super) fn would_see(&self, write: &RequestV3) -> bool {
        match write.frozen() {
            _ if self.everything > 0 => true,
            _ if self.keys.is_empty() => false,
            Some(Request::Edit(edit)) => edit.edits.iter().any(|edit| self.keys.contains_key(&edit.key)),
            Some(Request::NextIds(_)) => false,
            _ => write.commit().is_none_or(|commit| commit.keys().any(|(_, key)| self.keys.contains_key(key))),
        }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_protocol::catalog::KeyspaceKind;
    use polyarch_protocol::client::{Supersede, WriteChange, WriteRequest};

    use super::*;

    fn delete(keys: &[&'static str]) -> RequestV3 {
        let change = |key: &&'static str| WriteChange {
            keyspace: "k".to_owned(),
            key: Bytes::from_static(key.as_bytes()),
            put: None,
            supersede: Supersede::Held,
        };
        Request::Write(WriteRequest { changes: keys.iter().map(change).collect() }).normalized().into()
    }

    #[test]
    fn a_write_waits_until_all_reads_of_its_keys_are_evaluated() {
        let mut reads = PendingReads::default();
        let scope = ReadScope::Key("a".into());
        (0..2).for_each(|_| reads.add(&scope));
        assert!(!reads.would_see(&delete(&["b"])));
        assert!(reads.would_see(&Request::CreateKeyspace { name: "k".to_owned(), kind: KeyspaceKind::Mv }.into()));
        for _ in 0..2 {
            assert!(reads.would_see(&delete(&["b", "a"])));
            reads.remove(scope.clone());
        }
        assert!(!reads.would_see(&delete(&["a"])));
    }

    #[test]
    fn every_write_waits_for_a_read_that_is_not_of_one_key() {
        let mut reads = PendingReads::default();
        reads.add(&ReadScope::of(&Request::Digest.into()));
        assert!(reads.would_see(&delete(&["b"])));
        reads.remove(ReadScope::Everything);
        assert!(!reads.would_see(&delete(&["b"])));
    }
}
