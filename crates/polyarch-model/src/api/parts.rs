//! The parts of a request that the client's routing and retries depend on.

use bytes::Bytes;

use crate::api::Request;
use crate::api::commit::Commit;
use crate::api::v3::RequestV3;

impl RequestV3 {
    /// The commit that the request carries. It has the conditions, the write concern and the idempotency key.
    pub fn commit(&self) -> Option<&Commit> {
        match self {
            Self::Frozen(Request::Commit(commit)) => Some(commit),
            Self::AuditedCommit(audited) => Some(&audited.commit),
            Self::Frozen(_) => None,
            _ => {
                debug_assert!(!self.class().is_write, "a new write must return its commit");
                None
            }
        }
    }

    /// As [`commit`](Self::commit).
    pub fn commit_mut(&mut self) -> Option<&mut Commit> {
        match self {
            Self::Frozen(Request::Commit(commit)) => Some(commit),
            Self::AuditedCommit(audited) => Some(&mut audited.commit),
            _ => None,
        }
    }

    /// The keyspace of a read that, unless it is stale, needs the read barrier in a certified keyspace.
    pub fn read_keyspace(&self) -> Option<&str> {
        match self {
            Self::Frozen(Request::Get { keyspace, .. } | Request::Lifetime { keyspace, .. }) => Some(keyspace),
            Self::Frozen(Request::Scan(scan)) | Self::ReverseScan { scan, is_stale: false } => Some(&scan.keyspace),
            Self::Query(query) if !query.is_stale => Some(&query.keyspace),
            Self::Frozen(_) => None,
            _ => {
                debug_assert!(
                    !self.class().reads_values || self.class().is_stale,
                    "a new read must return its keyspace"
                );
                None
            }
        }
    }

    /// How long the node may wait for other members, in milliseconds, if the request has that field.
    pub fn timeout_ms_mut(&mut self) -> Option<&mut u32> {
        match self {
            Self::Frozen(request) => request.timeout_ms_mut(),
            request => request.commit_mut().map(|commit| &mut commit.timeout_ms),
        }
    }

    /// The keys of a write and of its conditions, each with its keyspace.
    pub fn write_keys(&self) -> Box<dyn Iterator<Item = (&str, &Bytes)> + '_> {
        match self.frozen() {
            Some(Request::Write(write)) => {
                Box::new(write.changes.iter().map(|change| (&*change.keyspace, &change.key)))
            }
            Some(Request::Edit(edit)) => Box::new(edit.edits.iter().map(|edit| (&*edit.keyspace, &edit.key))),
            Some(Request::Commands(commands)) if commands.writes() => {
                Box::new(commands.keys().map(|(database, key)| (database.keyspace(), key)))
            }
            _ => Box::new(self.commit().into_iter().flat_map(Commit::keys)),
        }
    }
}
