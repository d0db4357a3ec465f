//! Shopping carts as in the Dynamo paper: a client reads, and replaces the values that it read, soon or much later. It
//! never replaces all values of the node, so the writes that can replace each value are known.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// The number of carts.
const CARTS: usize = 2;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 450;
/// How many of 1,000 writes are blind.
const BLIND_PERMILLE: u64 = 100;
/// How many of 1,000 writes use the newest context that the client has.
const FRESH_PERMILLE: u64 = 600;
/// How many of 1,000 writes delete.
const DELETES_PERMILLE: u64 = 150;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let key = Key::mv(format!("cart-{}", turn.rng.index(CARTS)));
    if turn.rng.chance(READS_PERMILLE) {
        return Asked::Get(key);
    }
    let remembered = turn.remembered(&key);
    let read = match turn.rng.chance(FRESH_PERMILLE) {
        true => remembered.last(),
        false => turn.rng.pick(&remembered),
    };
    match read.filter(|_| !turn.rng.chance(BLIND_PERMILLE)) {
        Some(read) => turn.put_or_delete(key, DELETES_PERMILLE, Over::Shown(*read)),
        None => turn.put_or_delete(key, 0, Over::Nothing),
    }
}
