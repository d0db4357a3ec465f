//! Lists, sorted sets and streams in the Redis scenarios: their commands, their model and their invariants.

use std::collections::BTreeMap;
use std::rc::Rc;

use polyarch_crdt::Dot;
use polyarch_redis::{Invocation, Part, Value};

use super::workload::{TTL_MS, expiring_key};
use crate::invariants::{Checked, require};
use crate::registers::{Seen, Written};
use crate::rng::Rng;

/// After every input, each index equals a scan of its collection.
pub const INDEXES_EQUAL_SCANS: &str = "indexes_equal_scans";
/// Every pushed element is popped or present, on the right side of those that its writer had.
pub const PUSHES_KEEP_THEIR_ORDER: &str = "pushes_keep_their_order";
/// Every added entry is in its stream, and is pending or new for the group.
pub const GROUPS_MISS_NO_ENTRY: &str = "groups_miss_no_entry";
/// Scores are numbers, and a sorted set is sorted by them.
pub const SCORES_ARE_SORTED: &str = "scores_are_sorted";

/// They never have a deadline.
pub(crate) const KEYS: [&str; 3] = ["list", "scores", "stream"];

/// The commands of one transaction. `serial` differs for each call.
pub(crate) fn commands(serial: u64, now_us: u64, rng: &mut Rng) -> Vec<Invocation> {
    let member = rng.below(3);
    let amount = ["0.1", "0.7", "-2.3", "1e17", "inf", "-inf"][rng.index(6)];
    let expiring = expiring_key(now_us);
    let ttl_ms = rng.between(TTL_MS);
    let text = match rng.below(14) {
        0 | 1 => format!("RPUSH list {serial}"),
        2 => format!("LPUSH list {serial}"),
        3 => "LPOP list".to_owned(),
        4 => "RPOP list".to_owned(),
        5 => format!("ZINCRBY scores {amount} {member}"),
        6 => format!("ZADD scores {amount} {member}"),
        7 => "ZPOPMIN scores".to_owned(),
        8 | 9 => "XGROUP CREATE stream group 0 MKSTREAM; XADD stream * field value".to_owned(),
        10 | 11 => format!("XREADGROUP GROUP group {member} COUNT 2 STREAMS stream >"),
        12 => format!("RPUSH {expiring} v; LTRIM {expiring} -2 -1; PEXPIRE {expiring} {ttl_ms} NX"),
        _ => format!("ZINCRBY {expiring} 1 {member}; ZCARD {expiring}; PEXPIRE {expiring} {ttl_ms} NX"),
    };
    text.split("; ").map(invocation).collect()
}

pub(crate) fn invocation(line: &str) -> Invocation {
    Invocation::new(line.split(' ').map(str::to_owned)).expect("the table has the command")
}

/// The pushes and the stream entries, by their write sets.
#[derive(Debug, Default)]
pub(crate) struct Queues(BTreeMap<Dot, Addition>);

#[derive(Debug)]
struct Addition {
    command: &'static str,
    value: Value,
    written: Rc<Written>,
    removed_by: Vec<Dot>,
}

impl Queues {
    /// Records a write set with the last command of its transaction.
    pub(crate) fn note(&mut self, last: Option<&Invocation>, written: &Rc<Written>) {
        let command = last.map_or("", |last| last.spec().name);
        for change in written.changes.iter().filter(|change| Part::of(&change.place.field) == Some(Part::Value)) {
            match (command, &change.put) {
                ("lpush" | "rpush" | "xadd", Some(value)) => {
                    let value = Value::Bulk(value.clone());
                    self.0
                        .insert(written.dot, Addition { command, value, written: written.clone(), removed_by: vec![] });
                }
                // One change removes one addition. Any other that it supersedes counts as lost.
                ("lpop" | "rpop" | "del", None) => {
                    if let Some(removed) = change.names.first().and_then(|dot| self.0.get_mut(dot)) {
                        removed.removed_by.push(written.dot);
                    }
                }
                _ => {}
            }
        }
    }

    /// `run` runs the commands of one transaction, which is then discarded.
    pub(crate) fn check(&self, server_id: u32, applied: &Seen, mut run: impl FnMut(Invocation) -> Value) -> Checked {
        let mut items = |line| match run(invocation(line)) {
            Value::Array(items) | Value::Pairs(items) => items,
            _ => Vec::new(),
        };
        let added = self.0.values().filter(|one| applied.includes(one.written.dot));
        let live = added.filter(|one| !one.removed_by.iter().any(|dot| applied.includes(*dot)));
        let (entries, pushes): (Vec<_>, Vec<_>) = live.partition(|one| one.command == "xadd");

        let list = items("LRANGE list 0 -1");
        require(PUSHES_KEEP_THEIR_ORDER, has_in_order(&list, &pushes), || {
            format!("node {server_id} has the list {list:?} after {pushes:?}")
        })?;

        items("XREADGROUP GROUP group checker STREAMS stream >");
        let delivered = items("XPENDING stream group - + 100000").len();
        require(GROUPS_MISS_NO_ENTRY, delivered == entries.len(), || {
            format!("node {server_id} delivers {delivered} of {} entries", entries.len())
        })?;

        let members = items("ZRANGE scores 0 -1 WITHSCORES");
        let score = |pair: &[Value]| if let [_, Value::Double(score)] = pair { score.get() } else { f64::NAN };
        let scores = [f64::NEG_INFINITY].into_iter().chain(members.chunks(2).map(score));
        require(SCORES_ARE_SORTED, scores.is_sorted(), || format!("node {server_id} has the scores {members:?}"))
    }
}

fn has_in_order(list: &[Value], pushes: &[&Addition]) -> bool {
    let found: Vec<_> = list.iter().filter_map(|value| pushes.iter().find(|push| push.value == *value)).collect();
    let is_beyond = |push: &Addition, command, other: &Addition| {
        push.command == command && push.written.saw.includes(other.written.dot)
    };
    let is_ordered = found.iter().enumerate().all(|(rank, right)| {
        found[..rank].iter().all(|left| !is_beyond(left, "rpush", right) && !is_beyond(right, "lpush", left))
    });
    is_ordered && list.len() == pushes.len() && found.len() == pushes.len()
}
