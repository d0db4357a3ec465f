//! Few keys that are written and deleted in turns, as queues and locks are: what was deleted must not come back,
//! whoever was away meanwhile.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// Keys that there are.
const KEYS: usize = 2;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 250;
/// How many of 1,000 writes replace what the client was shown last, and not what the node holds.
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
