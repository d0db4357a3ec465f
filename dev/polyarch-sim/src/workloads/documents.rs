//! Profiles, of which everybody changes some fields and leaves the others as they are. To judges each field is a key of
//! its own, for that is what is promised.

use super::Turn;
use crate::client_history::{Asked, Change, Key, Over};

/// Documents that there are.
const DOCUMENTS: usize = 2;
/// Their fields.
const FIELDS: [&str; 4] = ["/name", "/title", "/address/city", "/address/street"];
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 300;
/// How many of 1,000 changes remove the field.
const REMOVALS_PERMILLE: u64 = 200;
/// How many of 1,000 changes replace what some read had shown, and not what the node holds.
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
        // JSON text, as fields are kept.
        let put = (!turn.rng.chance(REMOVALS_PERMILLE)).then(|| format!("\"{}\"", turn.value()));
        Change { key, put, over: read.map_or(Over::Held, Over::Shown) }
    });
    Asked::Write(changes.collect())
}
