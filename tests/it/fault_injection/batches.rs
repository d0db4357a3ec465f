//! Batches over a group of keys whose numbers sum to zero. They must be atomic on every node at all times.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Instant, UNIX_EPOCH};

use polyarch_client::{Client, Dot, Hlc, Origin, Record};

use crate::fault_injection::checks::Held;
use crate::fault_injection::roaming::RoamingSession;
use crate::fault_injection::tally::{Outcome, Tally};
use crate::support::writers::Rng;

const GROUPS: u64 = 5;
const KEYS: u64 = 3;
/// Half of the lead up to which a node follows the timestamps that it receives.
const SKEW_MS_MAX: u64 = 500;

/// The value that determines the winner in an `lww` keyspace.
pub(crate) type Stamp = (Hlc, Origin);

/// A batch that was sent.
#[derive(Debug, Clone)]
struct Sent {
    group: u64,
    id: String,
    gtid: Option<Dot>,
    stamp: Option<Stamp>,
}

/// Writes batches on one node, alternating between an `mv` and an `lww` keyspace.
pub(crate) struct Batches {
    name: String,
    client: Client,
    rng: Rng,
    count: u64,
    /// The batches to the `lww` keyspace that were acknowledged, and those with an unknown outcome.
    acked: Vec<Sent>,
    unknown: Vec<Sent>,
    gtids: Vec<Dot>,
}

impl Batches {
    pub(crate) fn new(name: String, client: Client, seed: u64) -> Self {
        let (acked, unknown, gtids) = (Vec::new(), Vec::new(), Vec::new());
        Self { name, client, rng: Rng(seed), count: 0, acked, unknown, gtids }
    }

    pub(crate) fn gtids(&self) -> impl Iterator<Item = Dot> {
        self.gtids.iter().copied()
    }

    pub(crate) async fn step(&mut self, tally: &Tally) {
        self.count += 1;
        let (group, is_lww) = (self.rng.below(GROUPS), self.rng.below(2) == 0);
        let id = format!("{}#{}@{}", self.name, self.count, UNIX_EPOCH.elapsed().unwrap().as_millis());
        let keyspace = if is_lww { "sums" } else { "pairs" };
        // After a delete, the next winner may have an older timestamp, so nothing is deleted in the `lww` keyspace.
        let deletes = !is_lww && self.rng.below(5) == 0;
        let mut batch = self.client.batch();
        let mut left = 0;
        for at in 0..KEYS {
            let number = match at + 1 == KEYS {
                true => -left,
                false => self.rng.below(1_000) as i64 - 500,
            };
            left += number;
            batch = match deletes {
                true => batch.delete(keyspace, key(group, at)),
                false => batch.put(keyspace, key(group, at), format!("{id} {number}")),
            };
        }
        let begun = Instant::now();
        let mut sent = Sent { group, id, gtid: None, stamp: None };
        match tally.outcome(batch.commit().await, begun.elapsed()) {
            Outcome::Acked(written) => {
                sent.gtid = written.dot;
                sent.stamp = written.hlc.zip(written.dot.map(|gtid| gtid.origin));
                self.gtids.extend(written.dot);
                self.acked.extend(is_lww.then_some(sent));
            }
            Outcome::Unknown => self.unknown.extend(is_lww.then_some(sent)),
            Outcome::Refused => {}
        }
    }
}

/// Reads the keys of a group in sequence. A batch that is visible in one key must be visible in the others.
pub(crate) struct SumReader {
    at: RoamingSession,
}

impl SumReader {
    pub(crate) fn new(at: RoamingSession) -> Self {
        Self { at }
    }

    pub(crate) async fn step(&mut self, tally: &Tally) {
        let group = self.at.below(GROUPS);
        let mut seen: Option<Stamp> = None;
        for at in 0..KEYS {
            let Ok(record) = self.at.anywhere().get("sums", key(group, at)).await else { return };
            tally.read();
            let stamp = record.as_ref().and_then(stamp);
            let first = record.as_ref().and_then(|record| record.siblings().first());
            let skew = first.map_or(Ordering::Equal, |one| skew_of(&String::from_utf8_lossy(&one.value), one.hlc));
            if stamp < seen && skew.is_ge() {
                tally.violation(format!("a session that saw {seen:?} of group {group} is shown {record:?}"));
            }
            seen = if skew.is_gt() { seen } else { stamp };
        }
    }
}

fn stamp(record: &Record) -> Option<Stamp> {
    record.siblings().first().map(|sibling| (sibling.hlc, sibling.dot.origin))
}

/// Compares the timestamp of a batch with the time at which it was sent. A write has a lower timestamp than the value
/// that it replaces only if its own is behind, or the other is ahead.
fn skew_of(value: &str, hlc: Hlc) -> Ordering {
    let sent_ms: u64 = value.split(['@', ' ']).nth(1).unwrap().parse().unwrap();
    if hlc.millis().abs_diff(sent_ms) <= SKEW_MS_MAX { Ordering::Equal } else { hlc.millis().cmp(&sent_ms) }
}

fn key(group: u64, at: u64) -> String {
    format!("group-{group}.{at}")
}

/// The winners of the last check. Each has its timestamp and its [skew](skew_of).
#[derive(Default)]
pub(crate) struct Winners(BTreeMap<u64, (Stamp, Ordering)>);

impl Winners {
    /// Describes each violation in the contents that all nodes agree on.
    pub(crate) fn check(
        &mut self,
        pairs: &Held,
        sums: &Held,
        writers: &mut [Batches],
        lost: &BTreeSet<Dot>,
    ) -> Vec<String> {
        let mut violations = [check_atomicity(pairs), check_atomicity(sums)].concat();
        for group in 0..GROUPS {
            let of_group = |sent: &&Sent| sent.group == group && sent.gtid.is_none_or(|gtid| !lost.contains(&gtid));
            let acked = writers.iter().flat_map(|writer| &writer.acked).filter(of_group);
            let stamps = acked.filter_map(|sent| Some((sent.stamp?, skew_of(&sent.id, sent.stamp?.0))));
            let stamps: Vec<_> = stamps.chain(self.0.get(&group).copied()).collect();
            let greatest = stamps.iter().map(|(stamp, _)| *stamp).max();
            let shown = sums.get(&key(group, 0)).and_then(|siblings| siblings.iter().next());
            let Some((gtid, sibling)) = shown else {
                violations.extend(greatest.map(|stamp| format!("group {group} shows nothing after {stamp:?}")));
                continue;
            };
            let winner = (sibling.hlc, gtid.origin);
            let mut unknown = writers.iter().flat_map(|writer| &writer.unknown).filter(of_group);
            let is_unknown = unknown.any(|sent| sibling.value.split(' ').next() == Some(sent.id.as_str()));
            let skew = skew_of(&sibling.value, sibling.hlc);
            let was_behind = skew.is_lt() || stamps.iter().any(|(_, skew)| skew.is_lt());
            let is_outdated = !was_behind && stamps.iter().any(|(stamp, skew)| winner < *stamp && skew.is_eq());
            if is_outdated || (Some(winner) > greatest && !is_unknown) {
                violations.push(format!("group {group} shows {sibling:?} of {gtid} after {greatest:?}"));
            }
            self.0.insert(group, (winner, skew));
        }
        for writer in writers {
            writer.acked.clear();
            writer.gtids.clear();
        }
        violations
    }
}

/// Describes each violation of atomicity: all keys of a group must have the same batches, and each batch must sum to
/// zero.
fn check_atomicity(held: &Held) -> Vec<String> {
    let mut violations = Vec::new();
    let nothing = BTreeMap::new();
    for group in 0..GROUPS {
        let keys: Vec<_> = (0..KEYS).map(|at| held.get(&key(group, at)).unwrap_or(&nothing)).collect();
        if keys.windows(2).any(|pair| !pair[0].keys().eq(pair[1].keys())) {
            violations.push(format!("group {group} shows parts of batches: {keys:?}"));
            continue;
        }
        for gtid in keys[0].keys() {
            let parts = keys.iter().map(|siblings| siblings[gtid].value.split_once(' ').unwrap_or_default());
            let ids: BTreeSet<&str> = parts.clone().map(|(id, _)| id).collect();
            let sum: i64 = parts.map(|(_, number)| number.parse().unwrap_or(i64::MAX / 8)).sum();
            if ids.len() != 1 || sum != 0 {
                violations.push(format!("the batch of {gtid} in group {group} has {ids:?}, sum {sum}"));
            }
        }
    }
    violations
}
