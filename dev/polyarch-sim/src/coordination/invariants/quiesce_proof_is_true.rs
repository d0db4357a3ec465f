//! The reports that prove a quiesce are true: a member reports that it rejects writes only if it does, and two digests
//! of a keyspace are equal exactly if the members hold the same values.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::Dot;
use polyarch_model::model::keyspace::KeyspaceId;
use polyarch_protocol::call::MemberReport;

use crate::coordination::model::{Handled, Model, changes, with_causes};
use crate::history::History;
use crate::invariants::equal_applied_sets_equal_digests::Digests;
use crate::invariants::{Checked, require};
use crate::registers::{FieldKey, Registers};

/// The invariant's name.
pub const NAME: &str = "quiesce_proof_is_true";

/// The values behind each keyspace digest that was reported.
#[derive(Debug, Default)]
pub struct Proofs(BTreeMap<BTreeSet<(FieldKey, Dot)>, u128>);

impl Proofs {
    /// Checks the reports of a barrier.
    pub fn check(
        &mut self,
        handled: &Handled,
        reports: &[MemberReport],
        model: &Model,
        history: &History,
        digests: &mut Digests,
    ) -> Checked {
        let keyspace = handled.keyspace.map(|(id, _)| id);
        for report in reports {
            let seen = with_causes(history, &report.applied);
            let is_quiesced = model.is_quiesced(history, &seen, keyspace, report.clock_ms);
            require(NAME, report.is_quiesced == is_quiesced, || format!("for {keyspace:?}, {report:?} is wrong"))?;
            let Some(keyspace) = keyspace else {
                digests.check(report.server_id, &seen, report.digest)?;
                continue;
            };
            let writes = history.writes().filter(|dot| seen.includes(*dot)).filter_map(|dot| history.written(dot));
            let writes: Vec<_> = writes.filter(|written| changes(written, keyspace)).collect();
            // A write that the caller did not have may have arrived before or after the member's scan.
            if writes.iter().all(|written| handled.seen.includes(written.dot)) {
                self.check_digest(keyspace, &Registers::of(writes), report)?;
            }
        }
        Ok(())
    }

    fn check_digest(&mut self, keyspace: KeyspaceId, registers: &Registers, report: &MemberReport) -> Checked {
        let places = registers.live_places().filter(|place| place.key.keyspace() == keyspace);
        let values: BTreeSet<_> = places
            .flat_map(|place| registers.live_dots(place).into_iter().map(move |dot| (place.clone(), dot)))
            .collect();
        let other = self.0.iter().find(|(other, digest)| (**other == values) != (**digest == report.digest));
        require(NAME, other.is_none(), || format!("{report:?} stands for {values:?}, which contradicts {other:?}"))?;
        self.0.insert(values, report.digest);
        Ok(())
    }
}
