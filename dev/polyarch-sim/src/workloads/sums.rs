//! Transfers between accounts. Each batch puts a number into every account, and the numbers sum to zero. Clients read
//! the accounts in a cycle, so that the first is read again after the last.

use super::Turn;
use crate::client_history::{Asked, Change, Key, Over};

/// The accounts.
pub const ACCOUNTS: [&str; 3] = ["account-0", "account-1", "account-2"];
/// How many of 1,000 requests read.
const READS_PERMILLE: u64 = 700;
/// The maximum amount of a transfer.
const AMOUNT_MAX: u64 = 99;

pub(super) fn next(turn: &mut Turn<'_>) -> Asked {
    turn.may_move(turn.scenario.switch_permille);
    if turn.rng.chance(READS_PERMILLE) {
        return Asked::Get(Key::mv(ACCOUNTS[turn.step as usize % ACCOUNTS.len()]));
    }
    let (one, two) = (1 + turn.rng.below(AMOUNT_MAX) as i64, 1 + turn.rng.below(AMOUNT_MAX) as i64);
    let amounts = [one, two, -one - two];
    let changes = ACCOUNTS.iter().zip(amounts).map(|(account, amount)| Change {
        key: Key::mv(*account),
        put: Some(format!("{}:{amount}", turn.value())),
        over: Over::Held,
    });
    Asked::Write(changes.collect())
}

/// The number that a value puts on an account.
pub fn amount(value: &str) -> Option<i64> {
    value.split_once(':')?.1.parse().ok()
}
