//! A node that starts without write sets of its own server which other nodes have reports the loss, and later reports
//! their recovery. It reports each exactly when it has happened.
//!
//! Source: a restored MySQL server silently skips its own later writes because of their server id.

use std::collections::{BTreeMap, BTreeSet};

use polyarch_crdt::{Dot, Origin};
use polyarch_model::api::event::LostEpoch;

use super::{Checked, Violation};
use crate::registers::Seen;

/// The invariant's name.
pub const NAME: &str = "lost_own_is_told";

/// The reports of one process, and the write sets of its own server that it received.
#[derive(Debug, Default)]
pub struct Reported {
    /// The reported extent of the loss in each epoch.
    lost: BTreeMap<Origin, LostEpoch>,
    /// The server's own write sets that arrived from other nodes.
    came: BTreeSet<Dot>,
    /// The server's own write sets that arrived from the salvage.
    was_salvaged: BTreeSet<Dot>,
    /// The write sets that arrived since the process's outputs were last read. Its next report may predate them.
    unheard: Vec<Dot>,
    /// A loss was reported, and its recovery was not yet.
    is_open: bool,
}

impl Reported {
    /// Records that a write set of an earlier process of this server arrived from another node.
    pub fn came(&mut self, dot: Dot) {
        self.came.insert(dot);
        self.unheard.push(dot);
    }

    /// Records that all outputs of the process so far have been read.
    pub fn note_outputs_read(&mut self) {
        for dot in std::mem::take(&mut self.unheard) {
            // Further write sets of an epoch that was already reported cause no new report.
            if let Some(lost) = self.lost.get_mut(&dot.origin).filter(|lost| dot.seq > lost.peer_has) {
                lost.peer_has = dot.seq;
                self.is_open = true;
            }
        }
    }

    /// Records that such a write set was in the salvage, which needs no report.
    pub fn salvaged(&mut self, dot: Dot) {
        self.was_salvaged.insert(dot);
    }

    /// Checks a report of lost write sets. `is_written` is true for a write set that exists, and `was_set_back` if the
    /// node's disk was ever replaced by an older one.
    pub fn lost(
        &mut self,
        server_id: u32,
        epochs: &[LostEpoch],
        was_set_back: bool,
        is_written: impl Fn(Dot) -> bool,
    ) -> Checked {
        let violation = |what: String| Err(Violation::new(NAME, format!("node {server_id} says it had lost {what}")));
        if !was_set_back {
            return violation(format!("{epochs:?}, and kept its disk"));
        }
        for epoch in epochs {
            let last = Dot::new(epoch.origin, epoch.peer_has);
            if epoch.origin.server_id != server_id || epoch.had >= epoch.peer_has || !is_written(last) {
                return violation(format!("{epoch:?}, which cannot be"));
            }
            if self.lost.insert(epoch.origin, *epoch).is_some() {
                return violation(format!("{epoch:?}, and said so before"));
            }
        }
        self.is_open = true;
        Ok(())
    }

    /// Checks a report that all lost write sets are recovered.
    pub fn regained(&mut self, server_id: u32, write_sets: u64, durable: &Seen) -> Checked {
        let violation = |what: String| Err(Violation::new(NAME, format!("node {server_id} says all is back, {what}")));
        self.is_open = false;
        if self.lost.is_empty() {
            return violation("and nothing was missing".to_owned());
        }
        let missing = self.lost.values().find(|lost| durable.seq(lost.origin) < lost.peer_has);
        if let Some(missing) = missing {
            return violation(format!("and of {missing:?} it has synced {}", durable.seq(missing.origin)));
        }
        let came = self.came.len() + self.was_salvaged.len();
        if write_sets > came as u64 {
            return violation(format!("{write_sets} of them, and {came} came"));
        }
        Ok(())
    }

    /// Checks at the end that each loss and each recovery was reported. `is_gone` is true for an epoch with write sets
    /// that no node has any more, which a member may have advertised.
    pub fn check_end(&self, server_id: u32, is_gone: impl Fn(Origin) -> bool) -> Checked {
        if self.is_open && !self.lost.keys().any(|origin| is_gone(*origin)) {
            let what = format!("in the end node {server_id} still says that it lost {:?}", self.lost);
            return Err(Violation::new(NAME, what));
        }
        match self.came.iter().find(|dot| !self.lost.contains_key(&dot.origin)) {
            None => Ok(()),
            Some(dot) => {
                let what = format!("{dot} came back to node {server_id}, which never said that it had lost any of it");
                Err(Violation::new(NAME, what))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_need_not_cover_write_sets_that_arrived_before_it_was_read() {
        let origin = Origin::new(3, 7);
        let durable = |seq| {
            let mut seen = Seen::default();
            seen.add(Dot::new(origin, seq));
            seen
        };
        let mut reported = Reported::default();
        (1..=2).for_each(|seq| reported.came(Dot::new(origin, seq)));
        reported.lost(3, &[LostEpoch { origin, had: 0, peer_has: 2 }], true, |_| true).unwrap();
        reported.note_outputs_read();

        // The recovery was complete, and another write set arrived before that report was read.
        reported.came(Dot::new(origin, 3));
        reported.regained(3, 2, &durable(2)).unwrap();
        reported.note_outputs_read();
        assert!(reported.check_end(3, |_| false).is_err(), "the third is not yet told to be back");
        reported.regained(3, 3, &durable(2)).unwrap_err();
        reported.regained(3, 3, &durable(3)).unwrap();
        reported.check_end(3, |_| false).unwrap();
    }
}
