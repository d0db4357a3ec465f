//! The leader's conversions of active-active databases into certified ones.
//!
//! A certified record reserves the name, and a member that has it rejects the database's commands. A barrier then collects the
//! earlier writes of all members. The leader copies the database into a certified keyspace, and one last write set drops the
//! original and renames the copy. Only the reservation outlasts the leadership, so a successor starts again at the barrier.
//!
//! Rejected: converting in place, where a late plain write from a restored disk would enter the certified history.

use std::collections::BTreeMap;

use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;
use polyarch_model::api::redis::DatabaseId;
use polyarch_redis::CopyPosition;

/// How long the error of a conversion is kept for the command that waits for it.
const FAILURE_KEPT_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(in crate::replica) struct Conversions(BTreeMap<DatabaseId, Step>);

#[derive(Debug, Clone)]
pub(in crate::replica) enum Step {
    /// A barrier shows that every member is reachable, before the database stops.
    Reach,
    /// The reservation of the name is proposed.
    Reserve,
    /// The name is reserved, and a barrier collects the writes.
    Collect,
    /// An earlier copy is dropped, and a new one created.
    Prepare,
    Copy(Progress),
    Failed {
        refusal: Refusal,
        at_ms: u64,
    },
}

#[derive(Debug, Clone)]
pub(in crate::replica) struct Progress {
    /// The time by which keys count as expired.
    pub(in crate::replica) at_ms: u64,
    /// `None` when all is copied.
    pub(in crate::replica) position: Option<CopyPosition>,
    pub(in crate::replica) keys: u64,
    /// The last page. The next waits until it is applied.
    pub(in crate::replica) proposed: Option<Dot>,
}

impl Conversions {
    pub(in crate::replica) fn step(&self, database: DatabaseId) -> Option<&Step> {
        self.0.get(&database)
    }

    /// With `None`, the conversion ends.
    pub(in crate::replica) fn set(&mut self, database: DatabaseId, step: Option<Step>) {
        match step {
            Some(step) => self.0.insert(database, step),
            None => self.0.remove(&database),
        };
    }

    pub(in crate::replica) fn databases(&self) -> Vec<DatabaseId> {
        self.0.keys().copied().collect()
    }

    /// Removes a conversion that has failed, and returns its error unless that is from an abandoned command.
    pub(in crate::replica) fn take_failure(&mut self, database: DatabaseId, now_ms: u64) -> Option<Refusal> {
        let Some(Step::Failed { refusal, at_ms }) = self.0.get(&database).cloned() else { return None };
        self.0.remove(&database);
        (now_ms < at_ms + FAILURE_KEPT_MS).then_some(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_reported_once_and_not_to_a_much_later_command() {
        let database = DatabaseId::default();
        let mut conversions = Conversions::default();
        conversions.set(database, Some(Step::Collect));
        assert_eq!(conversions.take_failure(database, 0), None);
        assert_eq!(conversions.databases(), [database]);
        for (now_ms, expected) in [(10, Some(Refusal::Busy)), (FAILURE_KEPT_MS, None)] {
            conversions.set(database, Some(Step::Failed { refusal: Refusal::Busy, at_ms: 0 }));
            assert_eq!(conversions.take_failure(database, now_ms), expected);
            assert!(conversions.step(database).is_none());
        }
    }
}
