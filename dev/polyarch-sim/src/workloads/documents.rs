//! Documents in which each client changes some fields and leaves the others. The checkers treat each field as a
//! separate key, as the promises do.

use super::Turn;
use crate::client_history::{Asked, Change, Key, Over};

/// The number of documents.
const DOCUMENTS: usize = 2;
/// Their fields.
const FIELDS: [&str; 4] = ["/name", "/title", "/address/city", "/address/street"];
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 300;
/// How many of 1,000 changes remove the field.
const REMOVALS_PERMILLE: u64 = 200;
/// How many of 1,000 changes replace the values of some read instead of the node's values.
const SHOWN_PERMILLE: u64 = 500;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    let document = format!("profile-{}", turn.rng.index(DOCUMENTS));
    let first = turn.rng.index(FIELDS.len());
    if turn.rng.chance(READS_PERMILLE) {
        return Asked::Get(Key::field(document, FIELDS[first]));
    }
    let changed = turn.rng.between((1, FIELDS.len() as u64 - 1)) as usize;
    let fields = FIELDS.iter().cycle().skip(first).take(changed);
    let changes = fields.map(|field| {
        let key = Key::field(&*document, field);
        let remembered = turn.remembered(&key);
        let read = turn.rng.pick(&remembered).copied().filter(|_| turn.rng.chance(SHOWN_PERMILLE));
        // Fields are stored as JSON text.
        let put = (!turn.rng.chance(REMOVALS_PERMILLE)).then(|| format!("\"{}\"", turn.value()));
        Change { key, put, over: read.map_or(Over::Held, Over::Shown) }
    });
    Asked::Write(changes.collect())
}
