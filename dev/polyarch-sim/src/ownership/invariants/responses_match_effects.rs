//! An acknowledged write has the GTID that the response names, and a rejected write has no effect.
//!
//! The replication invariants then check that an acknowledged GTID is never lost.

use polyarch_crdt::Dot;
use polyarch_model::api::Refusal;

use crate::invariants::{Checked, require};
use crate::ownership::model::{End, Model};

/// The invariant's name.
pub const NAME: &str = "responses_match_effects";

/// Whether an error guarantees that this attempt wrote nothing.
pub fn rules_out_effect(refusal: &Refusal) -> bool {
    !matches!(refusal, Refusal::OutcomeUnknown { .. } | Refusal::StorageFailed(_) | Refusal::Unreplicated { .. })
}

/// Checks an acknowledgement as it leaves.
pub fn check_acknowledged(model: &Model, write: usize, gtid: Option<Dot>) -> Checked {
    let is_effect = model.effects.iter().rev().any(|effect| effect.write == write && Some(effect.dot()) == gtid);
    require(NAME, is_effect, || format!("write {write} is acknowledged with {gtid:?}, which does not have its value"))
}

/// Checks the end of a run.
pub fn check(end: &End<'_>) -> Checked {
    end.model.effects.iter().try_for_each(|effect| {
        require(NAME, end.model.writes[effect.write].possible_effects > 0, || {
            format!("write {} was rejected, and took effect as {}", effect.write, effect.dot())
        })
    })
}
