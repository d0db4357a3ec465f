//! Diagnosis of the likely cause of a keyspace's conflicts.
//!
//! Two values of one field conflict if neither writer superseded the other's value. Usually neither had seen it. But if
//! the writer's node already had the value, the client could have read it and did not supply it in its context. Only
//! the client can fix that, so this cause is checked first. A hot key, or a clock that lets one side win, is detected
//! from counts.

use std::cmp::Ordering;

use bytes::Bytes;
use polyarch_crdt::FieldPath;
use polyarch_model::api::conflict_rate::{ConflictCause, HotKey};
use polyarch_model::cluster::catalog::KeyspaceKind;
use polyarch_model::frontier::ContestedField;

use super::hot_keys::HotKeys;

/// With fewer conflicts, one key or one clock has the majority by chance.
const COUNTED_MIN: u64 = 4;

/// What is known about one conflicting write.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConflictDetails<'a> {
    pub(super) field: &'a ContestedField,
    /// The writer's node held the other value.
    pub(super) fault: Option<ContextFault>,
    /// The later value is later because of a clock that is ahead.
    pub(super) clocks: Option<SkewedClocks>,
}

/// What is wrong with the context of a client's write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContextFault {
    /// The write had no context.
    Missing,
    /// The context was out of date.
    Stale,
    /// The context was missing or out of date.
    Either,
}

/// Two members whose clocks differ by more than the allowed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SkewedClocks {
    pub(super) ahead: u32,
    pub(super) behind: u32,
    pub(super) ahead_ms: u64,
}

/// What is known about a keyspace's conflicts in one minute.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    pub(super) conflicts: u64,
    pub(super) keys: HotKeys,
    missing_contexts: u64,
    stale_contexts: u64,
    faulty_contexts: u64,
    by_skewed_clocks: u64,
    /// The most recent pair of skewed clocks.
    clocks: Option<SkewedClocks>,
    /// The first field that was in conflict.
    field: Option<FieldPath>,
}

impl Evidence {
    pub(super) fn note(&mut self, details: ConflictDetails<'_>) {
        self.note_open(details.field.key.logical_key().into_owned().into(), details.fault, 1);
        self.by_skewed_clocks += u64::from(details.clocks.is_some());
        self.clocks = details.clocks.or(self.clocks);
        self.field.get_or_insert_with(|| details.field.field.clone());
    }

    /// Counts conflicts of a key that no clock has decided.
    pub(super) fn note_open(&mut self, key: Bytes, fault: Option<ContextFault>, conflicts: u64) {
        self.conflicts += conflicts;
        self.keys.note(key, conflicts);
        self.missing_contexts += conflicts * u64::from(fault == Some(ContextFault::Missing));
        self.stale_contexts += conflicts * u64::from(fault == Some(ContextFault::Stale));
        self.faulty_contexts += conflicts * u64::from(fault.is_some());
    }

    /// The likely cause, in a keyspace of this kind.
    pub(super) fn cause(&self, kind: KeyspaceKind) -> ConflictCause {
        let by_clocks = || self.skewed_clock().filter(|_| kind != KeyspaceKind::Mv);
        let by_rules = || self.missing_rule().filter(|_| kind == KeyspaceKind::Doc);
        let found = self.context().or_else(by_clocks).or_else(|| self.hot_key()).or_else(by_rules);
        found.unwrap_or_default()
    }

    fn context(&self) -> Option<ConflictCause> {
        let conflicts = self.faulty_contexts;
        let cause = match self.missing_contexts.cmp(&self.stale_contexts) {
            Ordering::Greater => ConflictCause::WithoutContext { conflicts },
            Ordering::Less => ConflictCause::StaleContext { conflicts },
            Ordering::Equal => ConflictCause::WithoutOrStaleContext { conflicts },
        };
        (2 * conflicts > self.conflicts).then_some(cause)
    }

    /// With correct clocks, each side wins about half of the conflicts.
    fn skewed_clock(&self) -> Option<ConflictCause> {
        let conflicts = self.by_skewed_clocks;
        let is_one_sided = self.conflicts >= COUNTED_MIN && 4 * conflicts >= 3 * self.conflicts;
        let SkewedClocks { ahead, behind, ahead_ms } = self.clocks.filter(|_| is_one_sided)?;
        Some(ConflictCause::SkewedClock { ahead, behind, ahead_ms, conflicts })
    }

    fn hot_key(&self) -> Option<ConflictCause> {
        let is_hot = |key: &HotKey| self.conflicts >= COUNTED_MIN && 2 * key.conflicts > self.conflicts;
        self.keys.most().into_iter().next().filter(is_hot).map(ConflictCause::HotKey)
    }

    fn missing_rule(&self) -> Option<ConflictCause> {
        self.field.clone().map(|field| ConflictCause::MissingRule { field })
    }
}

#[cfg(test)]
mod tests {
    use polyarch_model::model::keyspace::{KeyspaceId, RecordKey};

    use super::*;

    const CLOCKS: SkewedClocks = SkewedClocks { ahead: 3, behind: 1, ahead_ms: 700 };

    /// Twenty conflicts. `of` returns each one's key, its context fault, and whether a clock decided it.
    fn evidence(of: impl Fn(u64) -> (u64, Option<ContextFault>, bool)) -> Evidence {
        let mut evidence = Evidence::default();
        for number in 0..20 {
            let (key, fault, by_clock) = of(number);
            let key = RecordKey::new(KeyspaceId::SYSTEM, format!("k{key}").as_bytes());
            let field = ContestedField { key, field: "/stock".into(), replaces: false, others: Vec::new() };
            evidence.note(ConflictDetails { field: &field, fault, clocks: by_clock.then_some(CLOCKS) });
        }
        evidence
    }

    #[test]
    fn a_key_with_more_than_half_of_the_conflicts_is_hot() {
        let most_on_one = |most: u64| evidence(move |number| (number.saturating_sub(most - 1), None, false));
        let hot = HotKey { key: "k0".into(), conflicts: 11 };
        assert_eq!(most_on_one(11).cause(KeyspaceKind::Lww), ConflictCause::HotKey(hot));
        assert_eq!(most_on_one(10).cause(KeyspaceKind::Lww), ConflictCause::Unclear);
    }

    #[test]
    fn a_clock_is_the_cause_if_it_decides_and_one_side_wins() {
        let won = |by_clock: u64| evidence(move |number| (number, None, number < by_clock));
        let SkewedClocks { ahead, behind, ahead_ms } = CLOCKS;
        let skewed = ConflictCause::SkewedClock { ahead, behind, ahead_ms, conflicts: 15 };
        assert_eq!(won(15).cause(KeyspaceKind::Lww), skewed);
        assert_eq!(won(15).cause(KeyspaceKind::Mv), ConflictCause::Unclear, "all values are shown");
        assert_eq!(won(14).cause(KeyspaceKind::Lww), ConflictCause::Unclear);
    }

    #[test]
    fn a_faulty_context_takes_precedence_over_all_other_causes() {
        use ContextFault::{Either, Missing, Stale};
        let conflicts = 11;
        for (faults, cause) in [
            ([Missing, Either], ConflictCause::WithoutContext { conflicts }),
            ([Either, Stale], ConflictCause::StaleContext { conflicts }),
            ([Either, Either], ConflictCause::WithoutOrStaleContext { conflicts }),
        ] {
            let fault = |number: u64| (number < conflicts).then_some(faults[number as usize % 2]);
            assert_eq!(evidence(|number| (0, fault(number), true)).cause(KeyspaceKind::Doc), cause);
        }
        let half = evidence(|number| (number, (number < 10).then_some(Missing), false));
        assert_eq!(half.cause(KeyspaceKind::Mv), ConflictCause::Unclear);
    }

    #[test]
    fn document_fields_without_a_rule_are_the_cause_if_no_other_applies() {
        let everywhere = evidence(|number| (number, None, false));
        assert_eq!(everywhere.cause(KeyspaceKind::Doc), ConflictCause::MissingRule { field: "/stock".into() });
        assert_eq!(everywhere.cause(KeyspaceKind::Mv), ConflictCause::Unclear);
    }

    #[test]
    fn a_few_conflicts_identify_no_key_or_clock() {
        let mut few = Evidence::default();
        let key = RecordKey::new(KeyspaceId::SYSTEM, b"k");
        let field = ContestedField { key, field: FieldPath::opaque(), replaces: false, others: Vec::new() };
        (1..COUNTED_MIN).for_each(|_| few.note(ConflictDetails { field: &field, fault: None, clocks: Some(CLOCKS) }));
        assert_eq!(few.cause(KeyspaceKind::Lww), ConflictCause::Unclear);
        assert_eq!(Evidence::default().cause(KeyspaceKind::Doc), ConflictCause::Unclear);
    }
}
