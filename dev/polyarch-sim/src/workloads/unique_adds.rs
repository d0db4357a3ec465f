//! Sets that an application stores as siblings. Each write adds a sibling, and none is ever replaced.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// The number of sets.
const SETS: usize = 3;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 250;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let key = Key::mv(format!("set-{}", turn.rng.index(SETS)));
    match turn.rng.chance(READS_PERMILLE) {
        true => Asked::Get(key),
        false => turn.put_or_delete(key, 0, Over::Nothing),
    }
}
