//! The clients' commands.
//!
//! A *permanent* key has one type and never a deadline, so the model knows its exact value. An *expiring* key has any
//! type, and every transaction that can create it also gives it a deadline.

use bytes::Bytes;
use polyarch_redis::{Command, ExpireIf, Expiry, Operation};

use crate::rng::Rng;

pub(crate) const COUNTERS: [&str; 2] = ["counter-1", "counter-2"];
pub(crate) const HASH: &str = "hash";
pub(crate) const SET: &str = "set";
pub(crate) const PERMANENT: [&str; 4] = [COUNTERS[0], COUNTERS[1], HASH, SET];
pub(crate) const EXPIRING: [&str; 4] = ["", "e", "e\0", "ee"];
/// The hash fields and set members.
pub(crate) const ELEMENTS: [&str; 2] = ["", "a"];
pub(crate) const TTL_MS: (u64, u64) = (20, 1_000);
/// Clients use one expiring key for this long, so that the others can be swept.
const TURN_US: u64 = 1_500_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Increment,
    Set,
    IncrementField,
    SetField,
    RemoveField,
    AddMember,
    RemoveMember,
    Delete,
    Expire,
}

pub(crate) const STEPS: [(Step, u64); 9] = [
    (Step::Increment, 10),
    (Step::Set, 2),
    (Step::IncrementField, 6),
    (Step::SetField, 2),
    (Step::RemoveField, 2),
    (Step::AddMember, 2),
    (Step::RemoveMember, 2),
    (Step::Delete, 4),
    (Step::Expire, 2),
];

/// The commands of a step, which must run in one transaction.
pub(crate) fn commands(step: Step, now_us: u64, rng: &mut Rng) -> Vec<Command> {
    let expiring = expiring_key(now_us);
    let (number, expiry) = (rng.below(200) as i64 - 50, Expiry::In(rng.between(TTL_MS) as i64));
    let (value, element) = (Bytes::from(number.to_string()), pick(&ELEMENTS, rng));
    let (keys, operation): (&[&'static str], _) = match step {
        Step::Increment => (&COUNTERS, Operation::Increment(number)),
        Step::Set => (&COUNTERS, Operation::Set { value, expiry: None, if_exists: None, returns_old: false }),
        Step::IncrementField => (&[HASH], Operation::IncrementField(element, number)),
        Step::SetField => (&[HASH], Operation::SetFields(vec![(element, value)])),
        Step::RemoveField => (&[HASH], Operation::RemoveFields(vec![element])),
        Step::AddMember => (&[SET], Operation::AddMembers(vec![element])),
        Step::RemoveMember => (&[SET], Operation::RemoveMembers(vec![element])),
        Step::Delete => return vec![Command::Delete(vec![pick(&[PERMANENT, [expiring; 4]].concat(), rng)])],
        Step::Expire => {
            return vec![Command::Key(Bytes::from(expiring), Operation::Expire(expiry, ExpireIf::default()))];
        }
    };
    if rng.chance(600) {
        return vec![Command::Key(pick(keys, rng), operation)];
    }
    let (key, if_none) = (Bytes::from(expiring), ExpireIf { has_deadline: Some(false), is_later: None });
    vec![Command::Key(key.clone(), operation), Command::Key(key, Operation::Expire(expiry, if_none))]
}

pub(crate) fn expiring_key(now_us: u64) -> &'static str {
    EXPIRING[(now_us / TURN_US) as usize % EXPIRING.len()]
}

fn pick(names: &[&'static str], rng: &mut Rng) -> Bytes {
    names[rng.index(names.len())].into()
}
