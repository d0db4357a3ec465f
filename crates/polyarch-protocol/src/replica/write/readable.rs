//! The last check of a write set that this node has made.
//!
//! **Architecture Invariant:** a local write set enters the log or the Raft log only with the bytes of [`encode`]. A write
//! set that readers reject would stop the feeds of its origin, and the node's next start.
//!
//! The write set therefore passes the checks of its readers first, also in release builds. A failure rejects only that
//! request.

use std::fmt::Display;

use bytes::Bytes;
use polyarch_model::api::Refusal;
use polyarch_model::api::causes::RequestError;
use polyarch_model::cluster::catalog::SystemRecord;
use polyarch_model::limits::wire;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_model::model::write_set::{Change, WriteSet, check_new_changes};

/// The bytes of a write set, if every member can read them.
pub(in crate::replica) fn encode(write_set: &WriteSet) -> Result<Bytes, Refusal> {
    write_set.check_structure().map_err(rejection)?;
    check_changes(&write_set.changes)?;
    let max = wire::LARGE_WRITE_SET_BYTES_MAX;
    let bytes = write_set.encode_compactly();
    if bytes.len() > max {
        return Err(Refusal::WriteTooLong { len: bytes.len() as u64, max: max as u64 });
    }
    Ok(bytes)
}

/// The checks of [`encode`] that concern changes alone.
pub(in crate::replica) fn check_changes(changes: &[Change]) -> Result<(), Refusal> {
    check_new_changes(changes).map_err(rejection)?;
    let system = changes.iter().filter(|change| change.keyspace == KeyspaceId::SYSTEM);
    // The block of a login is a key with an empty value.
    for record in system.filter_map(|change| change.effect.value()).filter(|value| !value.is_empty()) {
        SystemRecord::decode(record).map_err(|_| rejection("a system record exceeds a limit of its format"))?;
    }
    Ok(())
}

fn rejection(cause: impl Display) -> Refusal {
    RequestError::UnreadableWrite { cause: cause.to_string() }.into()
}

#[cfg(test)]
mod tests {
    use polyarch_crdt::{AppliedSet, FieldPath, Hlc};
    use polyarch_model::model::write_set::{Dependencies, Effect};

    use super::*;
    use crate::replica::fixture::dot;

    fn change(key_bytes: usize, field_bytes: usize, effect: Effect) -> Change {
        let field = FieldPath::from(&*"/".repeat(field_bytes));
        Change { keyspace: KeyspaceId::IDS, key: vec![0; key_bytes].into(), field, supersedes: Vec::new(), effect }
    }

    fn put(value_bytes: usize) -> Effect {
        Effect::Put(vec![0; value_bytes].into())
    }

    fn encoded(changes: Vec<Change>) -> Result<Bytes, Refusal> {
        let dependencies = Dependencies::Changed(AppliedSet::new());
        encode(&WriteSet { dot: dot(2), hlc: Hlc::default(), dependencies, changes })
    }

    #[test]
    fn a_write_set_that_members_cannot_read_is_rejected_with_the_cause() {
        let delete = change(1, 1, Effect::Delete);
        let cases = [
            (vec![], "must have 1 to"),
            (vec![change(65_537, 0, put(1))], "too long"),
            (vec![change(1, 4_097, put(1))], "too long"),
            (vec![change(1, 4_097, Effect::Delete)], "too long"),
            (vec![delete.clone(), change(2, 0, put(1)), delete.clone()], "two changes of one field"),
            (vec![Change { supersedes: vec![dot(2)], ..delete.clone() }], "its own write set"),
            (vec![Change { keyspace: KeyspaceId::OPEN, ..delete }], "conflict ledger"),
            (vec![Change { keyspace: KeyspaceId::SYSTEM, ..change(1, 0, put(9)) }], "system record"),
        ];
        for (changes, cause) in cases {
            let text = encoded(changes).unwrap_err().to_string();
            assert!(text.contains(cause), "{text}");
        }
    }

    #[test]
    fn a_write_set_at_the_limits_is_read_back() {
        let removal = Change { supersedes: vec![dot(1)], ..change(1, 8_191, Effect::Delete) };
        let block = Change { keyspace: KeyspaceId::SYSTEM, ..change(1, 0, put(0)) };
        let changes = vec![removal, block, change(65_536, 4_096, put(1))];
        let bytes = encoded(changes.clone()).unwrap();
        assert_eq!(WriteSet::decode(&bytes).unwrap().changes, changes);
    }
}
