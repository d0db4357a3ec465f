//! Settings in an `lww` keyspace, which all clients overwrite. One of them is never deleted.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 300;
/// How many of 1,000 writes of a key delete it.
const DELETES_PERMILLE: [u64; 2] = [0, 250];
/// How many of 1,000 writes pass on the context of the client's read.
const SHOWN_PERMILLE: u64 = 300;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let which = turn.rng.index(DELETES_PERMILLE.len());
    let key = Key::lww(format!("last-{which}"));
    if turn.rng.chance(READS_PERMILLE) {
        return Asked::Get(key);
    }
    let shown = turn.remembered(&key).last().copied().filter(|_| turn.rng.chance(SHOWN_PERMILLE));
    turn.put_or_delete(key, DELETES_PERMILLE[which], shown.map_or(Over::Held, Over::Shown))
}
