//! The summary of floods: within a minute, only the first entries of a kind are written, and the others are counted.
//!
//! A *kind* is one action and outcome of one user, address and protocol. The counted entries of a kind are written as
//! one summary at the end of the minute, with the time, arguments and GTID of the last. The entries of further kinds
//! are counted without a user and an address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use polyarch_model::api::history::AuditEntry;

pub(super) const WINDOW: Duration = Duration::from_secs(60);

/// A limit on the entries of one file.
pub(super) struct FloodLimit {
    /// The most kinds with a user and an address. Further entries are counted without them.
    kinds_max: usize,
    /// The entries of each kind that are written, or `None` for all.
    written_max: Option<u32>,
    started: Option<Instant>,
    counts: BTreeMap<Kind, Count>,
}

/// What the entries of a summary have in common. Actions, outcomes and protocols are constants, so their number is bounded.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    action: String,
    outcome: String,
    user: Option<String>,
    address: Option<IpAddr>,
    via: Option<String>,
    has_gtid: bool,
}

#[derive(Default)]
struct Count {
    written: u32,
    /// The last entry that was not written, with the number of such entries.
    summary: Option<AuditEntry>,
}

impl FloodLimit {
    pub(super) fn new(kinds_max: usize, written_max: u32) -> Self {
        Self { kinds_max, written_max: Some(written_max), ..Self::none() }
    }

    pub(super) fn none() -> Self {
        Self { kinds_max: 0, written_max: None, started: None, counts: BTreeMap::new() }
    }

    /// Returns the entry if it is to be written, and otherwise counts it.
    pub(super) fn admit(&mut self, mut entry: AuditEntry, now: Instant) -> Option<AuditEntry> {
        let Some(mut written_max) = self.written_max else { return Some(entry) };
        self.started.get_or_insert(now);
        if self.counts.len() >= self.kinds_max && !self.counts.contains_key(&Kind::of(&entry)) {
            entry.user = None;
            entry.address = None;
            entry.detail = "from further clients".to_owned();
            written_max = 0;
        }
        let count = self.counts.entry(Kind::of(&entry)).or_default();
        if count.written < written_max {
            count.written += 1;
            return Some(entry);
        }
        entry.count += count.summary.as_ref().map_or(0, |summary| summary.count);
        count.summary = Some(entry);
        None
    }

    pub(super) fn is_counting(&self) -> bool {
        self.started.is_some()
    }

    /// The summaries of what was counted since the last call.
    pub(super) fn take_summaries(&mut self) -> Vec<AuditEntry> {
        self.counts.values_mut().filter_map(|count| count.summary.take()).collect()
    }

    /// Ends the window if its time is over, and then returns its summaries.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<AuditEntry> {
        if self.started.take_if(|started| now >= *started + WINDOW).is_none() {
            return Vec::new();
        }
        std::mem::take(&mut self.counts).into_values().filter_map(|count| count.summary).collect()
    }
}

impl Kind {
    fn of(entry: &AuditEntry) -> Self {
        Self {
            action: entry.action.clone(),
            outcome: entry.outcome.clone(),
            user: entry.user.clone(),
            address: entry.address,
            via: entry.via.clone(),
            has_gtid: entry.gtid.is_some(),
        }
    }
}
