//! Counters that are incremented on any node.

use super::Turn;
use crate::client_history::{Asked, Key};

/// The number of counters.
const COUNTERS: usize = 2;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 300;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let key = Key::counter(format!("visits-{}", turn.rng.index(COUNTERS)));
    match turn.rng.chance(READS_PERMILLE) {
        true => Asked::Get(key),
        false => Asked::Increment(key),
    }
}
