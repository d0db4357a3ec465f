//! Sessions write a chain of keys in order, each on another node, and read them in reverse order. A session that sees
//! an effect must see its cause.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// Keys of the chain.
const LINKS: u64 = 3;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 500;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(1_000);
    let link = turn.step % LINKS;
    match turn.rng.chance(READS_PERMILLE) {
        true => Asked::Get(Key::mv(format!("chain-{}", LINKS - 1 - link))),
        false => turn.put_or_delete(Key::mv(format!("chain-{link}")), 0, Over::Held),
    }
}
