//! Sets, as an application keeps them in siblings: each value joins those that are there, and nobody replaces any.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// Sets that there are.
const SETS: usize = 3;
/// How many of 1,000 requests look at one.
const READS_PERMILLE: u64 = 250;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let key = Key::mv(format!("set-{}", turn.rng.index(SETS)));
    match turn.rng.chance(READS_PERMILLE) {
        true => Asked::Get(key),
        false => turn.put_or_delete(key, 0, Over::Nothing),
    }
}
