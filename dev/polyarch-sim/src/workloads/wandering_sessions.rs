//! A session that uses another node for each request, as behind a load balancer, and has its own keys. It must always
//! read its last write.

use super::Turn;
use crate::client_history::{Asked, Key, Over};

/// Keys of each session.
const KEYS: usize = 2;
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 500;
/// How many of 1,000 writes delete.
const DELETES_PERMILLE: u64 = 300;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(1_000);
    let key = Key::mv(format!("own-{}-{}", turn.client, turn.rng.index(KEYS)));
    match turn.rng.chance(READS_PERMILLE) {
        true => Asked::Get(key),
        false => turn.put_or_delete(key, DELETES_PERMILLE, Over::Held),
    }
}
