//! Looks up an origin's chain hash at a write set in the log.

use polyarch_crdt::Dot;
use polyarch_model::model::chain::{ChainHash, ChainHead};
use polyarch_model::model::write_set::WriteSet;
use polyarch_model::storage::{LogReadError, LogSource};

/// Bytes of the log that are read at a time.
const BATCH_BYTES: usize = 1 << 20;

/// The hash of the origin's chain up to `dot`; `None` if the log ends before it or begins after it. It starts at the
/// last seek point before `dot`, so it reads at most one segment, or the log between two seek points.
pub(super) fn chain_hash(log: &impl LogSource, dot: Dot) -> Result<Option<ChainHash>, LogReadError> {
    let Some(mark) = log.last_mark(&|heads| heads.applied().seq(dot.origin) <= dot.seq) else { return Ok(None) };
    let (mut head, mut position) = (mark.heads.head(dot.origin), mark.position);
    while head.seq < dot.seq {
        let batch = log.read(position, BATCH_BYTES)?;
        if batch.write_sets.is_empty() {
            return Ok(None);
        }
        for bytes in &batch.write_sets {
            if head.seq == dot.seq {
                break;
            }
            let Ok(next) = WriteSet::peek_dot(bytes) else { continue };
            match next.origin == dot.origin {
                true if next.seq == head.seq + 1 => {
                    head = ChainHead { seq: next.seq, hash: head.hash.extended(bytes) };
                }
                // A snapshot brought the write sets in between.
                true if next.seq > head.seq + 1 => return Ok(None),
                _ => {}
            }
        }
        // The rest of the log then does not have it either, however long it is.
        if batch.joined.is_some_and(|heads| heads.head(dot.origin).seq > head.seq) {
            return Ok(None);
        }
        position = batch.next;
    }
    Ok(Some(head.hash))
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::Origin;

    use super::*;
    use crate::fixtures::Log;

    const O: Origin = Origin { server_id: 1, epoch: 2 };
    const OTHER: Origin = Origin { server_id: 2, epoch: 2 };

    #[test]
    fn a_hash_is_found_only_after_the_first_seek_point() {
        let (mut log, mut hashes) = (Log::default(), Vec::new());
        for number in 0..20 {
            if [6, 13].contains(&number) {
                log.mark();
            }
            let origin = if number % 3 == 0 { OTHER } else { O };
            hashes.push((log.append(origin), log.heads.head(origin).hash, number));
        }
        for (dot, hash, number) in hashes {
            let found = chain_hash(&log, dot).unwrap();
            // The seek point at 6 has the heads of the write sets directly before it.
            let is_known = number >= 6 || [3, 5].contains(&number);
            assert_eq!(found, is_known.then_some(hash), "{dot}");
        }
        assert_eq!(chain_hash(&log, Dot::new(O, 99)).unwrap(), None);
        assert_eq!(chain_hash(&log, Dot::new(Origin { server_id: 9, epoch: 9 }, 1)).unwrap(), None);
    }

    #[test]
    fn the_search_for_a_write_set_from_a_snapshot_does_not_read_the_rest_of_the_log() {
        let mut log = Log::default();
        log.mark();
        log.append(OTHER);
        log.join(O);
        for _ in 0..100 {
            log.append(OTHER);
        }
        assert_eq!(chain_hash(&log, Dot::new(O, 1)).unwrap(), None);
        assert_eq!(log.reads.get(), 1);
    }
}
