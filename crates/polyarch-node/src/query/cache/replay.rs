//! The keys that have changed since a cache file was written, and the proof that no other has.

use std::collections::BTreeSet;

use bytes::Bytes;
use polyarch_model::model::chain::ChainHeads;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::LogSource;

use super::load::Unusable;

/// Bytes of the log that are read at a time.
const BATCH_BYTES: usize = 1 << 20;
/// The memory of the changed keys, and that of one key in addition to its bytes.
const KEYS_BYTES_MAX: usize = 32 << 20;
const KEY_OVERHEAD_BYTES: usize = 64;

/// A search of the log for the changes of one keyspace.
pub(super) struct Replay<'a> {
    pub(super) log: &'a dyn LogSource,
    pub(super) keyspace: KeyspaceId,
    /// The chain heads at which it ends. The log can continue after them.
    pub(super) target: &'a ChainHeads,
    /// The most bytes of write sets that are worth decoding.
    pub(super) log_bytes_max: usize,
    pub(super) is_stopping: &'a dyn Fn() -> bool,
}

impl Replay<'_> {
    /// Extends `heads` by the log's write sets. Only if that yields the target's hashes are they a part of this node's
    /// history, and has the log all changes since.
    pub(super) fn changed_keys(&self, mut heads: ChainHeads) -> Result<BTreeSet<Bytes>, Unusable> {
        let mut keys = BTreeSet::new();
        let mut keys_bytes = 0;
        let mut log_bytes = 0;
        let mark = self.log.last_mark(&|mark| heads.applied().includes_all(mark.applied()));
        let mut position = mark.ok_or(Unusable::LogIncomplete)?.position;
        while !heads.applied().includes_all(self.target.applied()) {
            let batch = self.log.read(position, BATCH_BYTES).map_err(|_| Unusable::LogIncomplete)?;
            if batch.write_sets.is_empty() || (self.is_stopping)() {
                return Err(Unusable::LogIncomplete);
            }
            for bytes in &batch.write_sets {
                let dot = WriteSet::peek_dot(bytes).map_err(|_| Unusable::LogIncomplete)?;
                if heads.applied().includes(dot) {
                    continue;
                }
                log_bytes += bytes.len();
                if !self.target.applied().includes(dot) {
                    continue;
                }
                if dot.seq != heads.applied().seq(dot.origin) + 1 {
                    return Err(Unusable::LogIncomplete);
                }
                heads.extend(dot, bytes);
                for change in WriteSet::decode(bytes).map_err(|_| Unusable::LogIncomplete)?.changes {
                    if change.keyspace == self.keyspace && !keys.contains(&change.key) {
                        keys_bytes += change.key.len() + KEY_OVERHEAD_BYTES;
                        // The key may share the memory of its write set.
                        keys.insert(Bytes::copy_from_slice(&change.key));
                    }
                }
            }
            if log_bytes > self.log_bytes_max || keys_bytes > KEYS_BYTES_MAX {
                return Err(Unusable::TooOld);
            }
            position = batch.next;
        }
        if heads == *self.target { Ok(keys) } else { Err(Unusable::OtherHistory) }
    }
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::fixtures::Log;

    const A: Origin = Origin::new(1, 1);
    const B: Origin = Origin::new(2, 1);

    /// Appends a write set of each origin, and returns the heads of the seek point that follows.
    fn write(log: &mut Log, origins: &[Origin]) -> ChainHeads {
        for origin in origins {
            log.append(*origin);
        }
        log.mark();
        log.last_mark(&|_| true).unwrap().heads
    }

    fn replay<'a>(log: &'a Log, target: &'a ChainHeads) -> Replay<'a> {
        Replay { log, keyspace: Log::key().keyspace(), target, log_bytes_max: usize::MAX, is_stopping: &|| false }
    }

    #[test]
    fn only_the_keys_of_the_keyspace_between_the_cache_and_the_target_have_changed() {
        let mut log = Log::default();
        write(&mut log, &[]);
        let cached = write(&mut Log::default(), &[A]);
        let target = write(&mut log, &[A, B, A]);
        write(&mut log, &[B]);
        assert_eq!(replay(&log, &target).changed_keys(cached.clone()), Ok([Log::key().key_bytes()].into()));
        assert_eq!(replay(&log, &target).changed_keys(target.clone()), Ok(BTreeSet::new()));
        let other = Replay { keyspace: KeyspaceId::SYSTEM, ..replay(&log, &target) };
        assert_eq!(other.changed_keys(cached.clone()), Ok(BTreeSet::new()));
        assert_eq!(Replay { log_bytes_max: 1, ..other }.changed_keys(cached), Err(Unusable::TooOld));
    }

    #[test]
    fn a_cache_from_the_future_or_from_a_fork_is_rejected() {
        let mut log = Log::default();
        write(&mut log, &[]);
        let target = write(&mut log, &[A, B, A]);
        // The timestamps of these write sets follow their order.
        for history in [&[A, B, A, A][..], &[B, A, A], &[B, A], &[Origin::new(3, 1)]] {
            let cached = write(&mut Log::default(), history);
            assert_eq!(replay(&log, &target).changed_keys(cached), Err(Unusable::OtherHistory));
        }
    }

    #[test]
    fn a_cache_from_before_a_snapshot_or_the_start_of_the_log_is_rejected() {
        let mut log = Log::default();
        let cached = write(&mut log, &[A]);
        assert_eq!(replay(&log, &cached).changed_keys(ChainHeads::default()), Err(Unusable::LogIncomplete));
        log.join(B);
        for origins in [&[][..], &[A], &[B]] {
            let target = write(&mut log, origins);
            assert_eq!(replay(&log, &target).changed_keys(cached.clone()), Err(Unusable::LogIncomplete));
        }
    }
}
