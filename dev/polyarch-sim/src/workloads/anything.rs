//! Arbitrary requests on a few keys that all clients of this workload share.

use super::Turn;
use crate::client_history::{Asked, Change, Key, Over};
use crate::scenario::{Action, Choice};

/// How many of 1,000 changes of a batch delete.
const DELETES_IN_BATCH_PERMILLE: u64 = 200;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    let action = turn.rng.weighted(&turn.scenario.actions);
    turn.may_move(turn.scenario.switch_permille);
    match action {
        Action::Get => Asked::Get(draw_key(turn)),
        Action::Put => changes(turn, 1, 0),
        Action::Delete => changes(turn, 1, 1_000),
        Action::Batch => {
            let len = turn.rng.between((2, 4));
            changes(turn, len, DELETES_IN_BATCH_PERMILLE)
        }
    }
}

fn draw_key(turn: &mut Turn<'_>) -> Key {
    let keyspace = [Key::lww, Key::mv][turn.rng.index(2)];
    keyspace(format!("k{}", turn.rng.index(turn.scenario.keys)))
}

fn changes(turn: &mut Turn<'_>, len: u64, delete_permille: u64) -> Asked {
    let mut changes = Vec::<Change>::new();
    for _ in 0..len {
        let key = draw_key(turn);
        if changes.iter().any(|other| other.key == key) {
            continue;
        }
        let over = draw_over(turn, &key);
        let put = (!turn.rng.chance(delete_permille)).then(|| turn.value());
        changes.push(Change { key, put, over });
    }
    Asked::Write(changes)
}

fn draw_over(turn: &mut Turn<'_>, key: &Key) -> Over {
    let own = turn.remembered(key);
    let read = match turn.rng.weighted(&turn.scenario.choices) {
        Choice::Nothing => return Over::Nothing,
        Choice::Held => None,
        Choice::Fresh => own.last().copied(),
        Choice::Stale => turn.rng.pick(&own).copied(),
        Choice::Foreign => {
            let recent_reads = turn.recent_reads(key).to_vec();
            turn.rng.pick(&recent_reads).copied()
        }
    };
    read.map_or(Over::Held, Over::Shown)
}
