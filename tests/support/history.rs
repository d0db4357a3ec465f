//! The history of client writes, and the contents that it implies, computed outside the nodes.
//!
//! The check uses only two promises: an acknowledged write is not lost, and it stays visible until a write's context
//! names it. A write without an acknowledgement may or may not have taken effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use polyarch_client::{Client, Dot};

/// All requests and their outcomes.
#[derive(Default)]
pub(crate) struct WriteHistory {
    acked: Vec<Write>,
    unknown: Vec<Write>,
    /// How long each acknowledged write took.
    pub(crate) took: Vec<Duration>,
    /// The number of writes that the node or the client library reported as having no effect.
    pub(crate) refused: u64,
    /// The number of successful reads.
    pub(crate) reads: u64,
}

/// One write to one key of an `mv` keyspace, with a context or with none.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) key: String,
    /// Unique in the test; `None` deletes.
    pub(crate) value: Option<String>,
    /// The siblings that its context was read with.
    pub(crate) shown: Vec<Dot>,
    /// The GTID, if the write was acknowledged and changed anything.
    pub(crate) gtid: Option<Dot>,
    /// When it was acknowledged.
    pub(crate) acked_at: Option<Instant>,
}

impl WriteHistory {
    /// Records an acknowledged write.
    pub(crate) fn acked(&mut self, write: Write) {
        self.acked.push(Write { acked_at: Some(Instant::now()), ..write });
    }

    /// Removes and returns the acknowledged writes that are missing from `applied`, the last GTID of each origin. Later
    /// checks ignore them.
    pub(crate) fn take_lost(&mut self, applied: &[Dot]) -> Vec<Write> {
        let is_lost = |gtid: Dot| !applied.iter().any(|last| last.origin == gtid.origin && gtid.seq <= last.seq);
        self.acked.extract_if(.., |write| write.gtid.is_some_and(is_lost)).collect()
    }

    /// Records a write with an unknown outcome.
    pub(crate) fn unknown(&mut self, write: Write) {
        self.unknown.push(write);
    }

    pub(crate) fn merge(&mut self, other: WriteHistory) {
        self.acked.extend(other.acked);
        self.unknown.extend(other.unknown);
        self.took.extend(other.took);
        self.refused += other.refused;
        self.reads += other.reads;
    }

    /// The acknowledged writes.
    pub(crate) fn all_acked(&self) -> &[Write] {
        &self.acked
    }

    pub(crate) fn acked_len(&self) -> usize {
        self.acked.len()
    }

    pub(crate) fn unknown_len(&self) -> usize {
        self.unknown.len()
    }

    /// Reads a keyspace, compares it with the history, and describes each violation.
    pub(crate) async fn violations(&self, client: &Client, keyspace: &str) -> Vec<String> {
        let mut shown: BTreeMap<String, BTreeMap<Dot, String>> = BTreeMap::new();
        let mut scan = client.scan(keyspace, "");
        while let Some((key, record)) = scan.next().await.expect("the node answers") {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("tests write text");
            let siblings = record.siblings().iter().map(|s| (s.dot, text(&s.value)));
            shown.insert(text(&key), siblings.collect());
        }
        self.compare(&shown)
    }

    /// Like `violations`, for contents that were already read: the siblings of each key, by GTID.
    pub(crate) fn compare(&self, shown: &BTreeMap<String, BTreeMap<Dot, String>>) -> Vec<String> {
        let mut violations = Vec::new();
        let nothing = BTreeMap::new();
        let (surely_gone, perhaps_gone) = (named(&self.acked), named(&self.unknown));
        let mut expected: BTreeMap<Dot, &Write> = BTreeMap::new();
        for write in &self.acked {
            let (Some(gtid), Some(value)) = (write.gtid, &write.value) else { continue };
            if let Some(other) = expected.insert(gtid, write) {
                violations.push(format!("{gtid} was given to two writes: {other:?} and {write:?}"));
            }
            let place = (write.key.as_str(), gtid);
            match shown.get(&write.key).unwrap_or(&nothing).get(&gtid) {
                Some(_) if surely_gone.contains(&place) => {
                    violations.push(format!("{write:?} was replaced and is back"));
                }
                Some(found) if found != value => violations.push(format!("{write:?} is shown as {found:?}")),
                Some(_) => {}
                None if surely_gone.contains(&place) || perhaps_gone.contains(&place) => {}
                None => violations.push(format!("{write:?} was acknowledged, and is lost")),
            }
        }
        let perhaps: BTreeSet<(&String, &String)> =
            self.unknown.iter().filter_map(|w| Some((&w.key, w.value.as_ref()?))).collect();
        for (key, siblings) in shown {
            for (gtid, value) in siblings {
                let is_known = expected.contains_key(gtid) || perhaps.contains(&(key, value));
                if !is_known {
                    violations.push(format!("{key} shows {value:?} of {gtid}, which nobody wrote"));
                }
            }
        }
        violations
    }
}

/// The values that these writes superseded.
fn named(writes: &[Write]) -> BTreeSet<(&str, Dot)> {
    writes.iter().flat_map(|write| write.shown.iter().map(|gtid| (write.key.as_str(), *gtid))).collect()
}
