//! A few keys that are alternately written and deleted, like queues and locks. A deleted value must not reappear,
//! whichever node was offline.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// The number of keys.
const KEYS: usize = 2;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 250;
/// How many of 1,000 writes replace the values of the client's last read instead of the node's values.
const SHOWN_PERMILLE: u64 = 400;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let key = Key::mv(format!("churn-{}", turn.rng.index(KEYS)));
    if turn.rng.chance(READS_PERMILLE) {
        return Asked::Get(key);
    }
    let shown = turn.remembered(&key).last().copied().filter(|_| turn.rng.chance(SHOWN_PERMILLE));
    turn.put_or_delete(key, 500, shown.map_or(Over::Held, Over::Shown))
}
